// The address of the page. It is in the fragment, and has every choice made on the page, so that it can be shared.
import { signal } from "@preact/signals";

type Query = Record<string, string | null>;

function read(): { path: string; query: URLSearchParams } {
  const [path = "", ...query] = location.hash.replace(/^#\/?/, "").split("?");
  return { path: path.replace(/\/$/, ""), query: new URLSearchParams(query.join("?")) };
}

export const route = signal(read());
addEventListener("hashchange", () => (route.value = read()));

export const parameter = (name: string) => route.value.query.get(name);

/** A path with those parameters that have a value. */
export function withQuery(path: string, query: Query): string {
  const search = new URLSearchParams(Object.entries(query).flatMap(([name, value]) => (value ? [[name, value]] : [])));
  return search.size ? `${path}?${search.toString().replace(/%(2F|3A|40)/g, decodeURIComponent)}` : path;
}

export const href = (path: string, query: Query = {}) => `#/${withQuery(path, query)}`;

/** The current address with some parameters changed. */
export const hrefWith = (query: Query) =>
  href(route.value.path, { ...Object.fromEntries(route.value.query), ...query });

/** Changes parameters without a new entry in the browser's history. */
export function replaceQuery(query: Query): void {
  history.replaceState(null, "", hrefWith(query));
  route.value = read();
}
