// Keeps the cache current: by the stream of server-sent events, and by asking for what the stream does not deliver.
import { computed, effect, signal } from "@preact/signals";
import { answerOf, invalidate, paused, refresh, store } from "./cache";
import { API } from "./client";
import type { Mesh } from "./types";

/** From this age on, the age replaces the word "Live". */
export const LATE_MS = 5000;
/** From this age on, a banner says that the data is old. */
export const STALE_MS = 15_000;
/** Other answers are large in a large mesh, so only the page that shows them asks for them. */
const TOPICS = ["mesh", "events"];
/** A hidden tab keeps its title current, and a failed stream is opened again, once in this many seconds. */
const SLOW_TICKS = 10;

export const browserTime = signal(Date.now());
export const meshAge = computed(() => browserTime.value - (answerOf("mesh").received ?? browserTime.value));
export const isStale = computed(() => paused.value || meshAge.value >= STALE_MS);
export const headline = computed(() => answerOf<Mesh>("mesh").data?.summary.headline ?? "");

let stream: EventSource | undefined;

/** A browser opens six connections to a host at most, so hidden tabs close their streams. */
function connect(): void {
  stream?.close();
  if (paused.value || document.hidden) return;
  stream = new EventSource(`${API}stream?topics=${TOPICS.join()}`);
  for (const topic of TOPICS)
    stream.addEventListener(topic, (event: MessageEvent<string>) => store(topic, JSON.parse(event.data)));
}

export function startUpdates(): void {
  let ticks = 0;
  let lastHeadline = "";
  effect(connect);
  document.addEventListener("visibilitychange", connect);
  headline.subscribe((text) => {
    if (lastHeadline) invalidate();
    lastHeadline = text;
  });
  setInterval(() => {
    const slowTick = ++ticks % SLOW_TICKS === 0;
    browserTime.value = Date.now();
    if (slowTick || !document.hidden) refresh();
    if (slowTick && stream?.readyState === EventSource.CLOSED) connect();
  }, 1000);
}
