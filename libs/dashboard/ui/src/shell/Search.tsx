// Finds a service, a cluster or a page. What is in trouble comes first.
import { useState } from "preact/hooks";
import { useApi } from "../api/routes";
import { CloseButton, Dialog } from "../components/Dialog";
import { Note } from "../components/Layout";
import { clusterHref, serviceHref } from "../components/Names";
import { State } from "../components/State";
import { bySeverity, serviceState } from "../model/mesh";
import { clusterState } from "../state/clusters";
import { matching } from "../model/search";
import { closeDialog } from "../state/overlay";
import { href } from "../state/route";
import { PAGES } from "./pages";

const MAX_RESULTS = 9;

function useTargets() {
  const all = [
    ...(useApi("mesh").data?.clusters ?? []).map(
      (cluster) => ({ name: cluster.name, address: clusterHref(cluster.name), state: clusterState(cluster) }) as const,
    ),
    ...bySeverity(useApi("services").data ?? []).map(
      (row) => ({ name: row.service, address: serviceHref(row.service), state: serviceState(row) }) as const,
    ),
  ];
  const pages = PAGES.map(({ name, path }) => ({ name, address: href(path), state: null }));
  return [
    ...all.filter(({ state }) => state !== "healthy"),
    ...pages,
    ...all.filter(({ state }) => state === "healthy"),
  ];
}

function onKeyDown(event: KeyboardEvent & { currentTarget: HTMLElement }): void {
  const stops = [...event.currentTarget.querySelectorAll<HTMLElement>("input, a")];
  const at = stops.findIndex((stop) => stop === event.target);
  if (event.key === "ArrowDown") stops[(at + 1) % stops.length]?.focus();
  else if (event.key === "ArrowUp") stops.at(at - 1)?.focus();
  else if (event.key === "Enter" && at === 0) stops[1]?.click();
  else return;
  event.preventDefault();
}

export function Search() {
  const [query, setQuery] = useState("");
  const found = matching(useTargets(), query, ({ name, state }) => `${name} ${state ?? "page"}`).slice(0, MAX_RESULTS);
  return (
    <Dialog title="Search">
      <div class="search-results" onKeyDown={onKeyDown}>
        <input
          aria-label="Service, cluster or page"
          placeholder="Service, cluster or page"
          autocomplete="off"
          value={query}
          onInput={(event) => setQuery(event.currentTarget.value)}
        />
        <ul>
          {found.map(({ name, address, state }) => (
            <li key={address}>
              <a href={address} onClick={closeDialog}>
                {name} <small>{state ? <State state={state} /> : "page"}</small>
              </a>
            </li>
          ))}
        </ul>
        {found.length === 0 && <Note>Nothing matches.</Note>}
      </div>
      <CloseButton />
    </Dialog>
  );
}
