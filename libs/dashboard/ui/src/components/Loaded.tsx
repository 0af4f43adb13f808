// An answer of the API in each of its states: loading, failed, old and current.
import type { ComponentChildren } from "preact";
import type { Answer } from "../api/cache";
import type { Failure } from "../api/client";
import { browserTime, isStale, STALE_MS } from "../api/live";
import { duration, sentence } from "../model/format";
import { Skeleton, Title } from "./Layout";
import { Message } from "./State";

export function FailureMessage({ failure }: { failure: Failure }) {
  return (
    <div role="alert">
      <Message state="critical">
        <b>{sentence(failure.error)}</b> {sentence(failure.remedy)}
      </Message>
    </div>
  );
}

/** The age of an answer that is older than the rest of the page. It takes no room, so nothing moves when it goes. */
function Age({ answer: { received = 0, failure } }: { answer: Answer<unknown> }) {
  const age = browserTime.value - received;
  if (isStale.value || age < (failure ? STALE_MS : 2 * STALE_MS)) return null;
  return (
    <p class="banner old floating">
      Part of this page is {duration(age)} old. {sentence(failure?.error ?? "")}
    </p>
  );
}

interface Props<T> {
  answer: Answer<T>;
  /** The page's title until there is an answer. */
  title?: string;
  rows?: number;
  children: (data: T) => ComponentChildren;
}

export function Loaded<T>({ answer, title, rows = 10, children }: Props<T>) {
  if (answer.data !== undefined)
    return (
      <>
        <Age answer={answer} />
        {children(answer.data)}
      </>
    );
  return (
    <>
      {title && <Title title={title} />}
      {answer.failure ? <FailureMessage failure={answer.failure} /> : <Skeleton rows={rows} />}
    </>
  );
}
