// The last answer of each GET. It is asked for again while a component shows it, unless the stream has delivered it.
import { signal, type Signal } from "@preact/signals";
import { useLayoutEffect } from "preact/hooks";
import { request, type Failure } from "./client";

const REFRESH_MS = 2000;
/** Answers that no component shows are dropped beyond this number. */
const MAX_ENTRIES = 32;

/** After a failure, `data` is still the last good answer. `received` is by the browser's clock. */
export interface Answer<T> {
  data?: T;
  received?: number;
  failure?: Failure;
}

interface Entry {
  answer: Signal<Answer<unknown>>;
  users: number;
  refreshMs: number;
  checked: number;
  loading: boolean;
}

const entries = new Map<string, Entry>();

export const paused = signal(false);

function entryOf(path: string): Entry {
  const entry = entries.get(path) ?? {
    answer: signal({}),
    users: 0,
    refreshMs: REFRESH_MS,
    checked: -Infinity,
    loading: false,
  };
  entries.set(path, entry);
  return entry;
}

export const answerOf = <T>(path: string) => entryOf(path).answer.value as Answer<T>;

const isFrozen = (entry: Entry) => paused.peek() && entry.answer.peek().data !== undefined;

export function store(path: string, data: unknown): void {
  const entry = entryOf(path);
  if (isFrozen(entry)) return;
  entry.checked = performance.now();
  entry.answer.value = { data, received: Date.now() };
}

async function load(path: string, entry: Entry): Promise<void> {
  if (entry.loading || isFrozen(entry) || performance.now() - entry.checked < entry.refreshMs) return;
  const before = entry.answer.peek();
  entry.loading = true;
  const { data, failure } = await request("GET", path);
  entry.loading = false;
  entry.checked = performance.now();
  // The stream has delivered a newer answer meanwhile.
  if (entry.answer.peek() !== before) return;
  if (failure) entry.answer.value = failure.status === 404 ? { failure } : { ...before, failure };
  else store(path, data);
}

/** Asks again for the answers that are shown and due. */
export function refresh(): void {
  for (const [path, entry] of entries) {
    if (entry.users > 0) void load(path, entry);
    else if (entries.size > MAX_ENTRIES) entries.delete(path);
  }
}

/** Makes all answers due, because the mesh has changed. */
export function invalidate(): void {
  for (const entry of entries.values()) entry.checked = -Infinity;
  refresh();
}

export function useAnswer<T>(path: string, refreshMs = REFRESH_MS): Answer<T> {
  useLayoutEffect(() => {
    const entry = entryOf(path);
    entry.users++;
    entry.refreshMs = refreshMs;
    void load(path, entry);
    return () => entry.users--;
  }, [path, refreshMs]);
  return answerOf(path);
}
