// The frame around the pages.
import { useEffect, useErrorBoundary, useLayoutEffect, useRef, useState } from "preact/hooks";
import { paused } from "../api/cache";
import { headline, isStale } from "../api/live";
import { useApi } from "../api/routes";
import type { Mesh } from "../api/types";
import { Title } from "../components/Layout";
import { Loaded } from "../components/Loaded";
import { Message } from "../components/State";
import { clockSeconds } from "../model/format";
import { dialog, toast } from "../state/overlay";
import { route } from "../state/route";
import { togglePause } from "./keys";
import { pageAt } from "./pages";
import { Sidebar } from "./Sidebar";

const ANNOUNCE_MS = 10_000;

/** Tells screen readers a changed headline, at most once in ten seconds. */
function Announcer() {
  const [said, setSaid] = useState({ text: "", at: -Infinity });
  const text = headline.value;
  useEffect(() => {
    if (text === said.text) return;
    const timer = setTimeout(
      () => setSaid({ text, at: performance.now() }),
      Math.max(0, said.at + ANNOUNCE_MS - performance.now()),
    );
    return () => clearTimeout(timer);
  }, [text, said]);
  return (
    <div role="status" class="hidden">
      {said.text}
    </div>
  );
}

function Banners({ mesh }: { mesh: Mesh }) {
  const { level, headline } = mesh.summary;
  return (
    <>
      {isStale.value && (
        <div class="banner old">
          <Message state="unknown">
            <b>This is how it was at {clockSeconds(mesh.at_ms)}.</b>{" "}
            {paused.value
              ? "Updates are paused."
              : `No update has come from ${mesh.observer} since. The dashboard of any other cluster shows the whole mesh too.`}
          </Message>
          {paused.value && <button onClick={togglePause}>Resume</button>}
        </div>
      )}
      {route.value.path !== "" && level !== "ok" && (
        <div class={`banner ${level}`}>
          <Message state={level}>
            <a href="#/">{headline}</a>
          </Message>
        </div>
      )}
      {!mesh.quorum && (
        <div class="banner warning">
          <Message state="warning">
            <a href="#/federation">No quorum.</a> Changes wait; traffic goes on.
          </Message>
        </div>
      )}
    </>
  );
}

/** An answer of a newer control may not fit a page that was loaded before the upgrade. */
function Page({ mesh, path }: { mesh: Mesh; path: string }) {
  const error: unknown = useErrorBoundary((cause) => console.error(cause))[0];
  const { View, name } = pageAt(path);
  if (!error) return <View mesh={mesh} name={name} />;
  return (
    <Title title="This page cannot be shown">
      <p>
        The mesh may have been upgraded. <button onClick={() => location.reload()}>Reload</button>
      </p>
    </Title>
  );
}

export function App() {
  const answer = useApi("mesh");
  const { path, name } = pageAt(route.value.path);
  const main = useRef<HTMLElement>(null);
  const lastPath = useRef(path);
  const title = `${(answer.data?.summary.level ?? "ok") === "ok" ? "" : "● "}${name} · Isthmus`;
  useEffect(() => {
    document.title = title;
  }, [title]);
  useLayoutEffect(() => {
    if (lastPath.current === path) return;
    lastPath.current = path;
    scrollTo(0, 0);
    main.current?.focus({ preventScroll: true });
  }, [path]);
  return (
    <>
      <button class="skip" onClick={() => main.current?.focus()}>
        Skip to content
      </button>
      <Sidebar mesh={answer.data} />
      <main ref={main} tabIndex={-1} class={isStale.value ? "stale" : ""}>
        <Loaded answer={answer} title={name}>
          {(mesh) => (
            <>
              <Banners mesh={mesh} />
              <Page key={path} mesh={mesh} path={path} />
            </>
          )}
        </Loaded>
      </main>
      {dialog.value}
      <div class="toast" role="status">
        {toast.value || null}
      </div>
      <Announcer />
    </>
  );
}
