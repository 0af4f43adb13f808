// The parts that pages are arranged with.
import type { ComponentChildren } from "preact";
import { parameter, replaceQuery } from "../state/route";

interface Parent {
  children?: ComponentChildren;
}

export function Title({ title, crumb, children }: Parent & { title: ComponentChildren; crumb?: ComponentChildren }) {
  return (
    <header class="title">
      {crumb && <p class="crumb">{crumb} /</p>}
      <h1>{title}</h1>
      {children}
    </header>
  );
}

export function Panel({ title, more, children }: Parent & { title: ComponentChildren; more?: ComponentChildren }) {
  return (
    <section class="panel">
      <header>
        <h2>{title}</h2>
        {more}
      </header>
      {children}
    </section>
  );
}

export const Note = ({ children }: Parent) => <p class="quiet">{children}</p>;

export const Fact = ({ name, children }: Parent & { name: ComponentChildren }) => (
  <div>
    <dt>{name}</dt>
    <dd>{children}</dd>
  </div>
);

export const Command = ({ text, children }: Parent & { text: string }) => (
  <p class="command">
    {children}
    <code>{text}</code>
  </p>
);

/** Control writes commands between backticks. */
export const WithCommands = ({ text }: { text: string }) => (
  <>{text.split("`").map((part, index) => (index % 2 ? <code>{part}</code> : part))}</>
);

/** Content that may be wider than the page. It can be scrolled with the keyboard. */
export const Scroller = ({ label, children }: Parent & { label: string }) => (
  <div class="scroller" role="group" aria-label={label} tabIndex={0}>
    {children}
  </div>
);

export const Choices = ({ label, children }: Parent & { label: string }) => (
  <span class="choices" role="group" aria-label={label}>
    {children}
  </span>
);

export function Choice({ href, current, children }: Parent & { href: string; current: boolean }) {
  return (
    <a class="choice" href={href} aria-current={current || undefined}>
      {children}
    </a>
  );
}

export const filterText = () => parameter("filter") ?? "";

export function Filter({ placeholder }: { placeholder: string }) {
  return (
    <label class="filter">
      Filter{" "}
      <input
        type="search"
        placeholder={placeholder}
        maxLength={200}
        value={filterText()}
        onInput={(event) => replaceQuery({ filter: event.currentTarget.value })}
      />
    </label>
  );
}

/** Grey lines in the place of rows that are being loaded. */
export function Skeleton({ rows }: { rows: number }) {
  return (
    <div class="skeleton" aria-busy="true">
      <span class="hidden">Loading</span>
      {Array.from({ length: rows }, () => (
        <i />
      ))}
    </div>
  );
}

export function NotFound({ what }: { what: string }) {
  return (
    <Title title={`There is no ${what}`}>
      <p>
        It may have been renamed or removed. <a href="#/">Show the mesh</a>
      </p>
    </Title>
  );
}
