// The matrix of failover readiness: its order, its filter, and the cell that an address means.
import type { Readiness, ReadinessFinding, ReadinessScenario, ReadinessState, ServiceReadiness } from "../api/types";
import { duration, listed, plural } from "./format";
import { matching } from "./search";

export const REGION_PREFIX = "region:";
const WORST_FIRST: (ReadinessState | undefined)[] = [
  "loss",
  "unprotected",
  "unchecked",
  "accepted",
  "notice",
  "ready",
  undefined,
];

/** A cell of the matrix, or without a service a whole column. */
export interface Selection {
  scenario: ReadinessScenario;
  service: string | null;
}

export const isRegion = ({ name }: ReadinessScenario) => name.startsWith(REGION_PREFIX);
export const placeOf = (scenario: string) => scenario.replace(REGION_PREFIX, "");
/** A drill does not start into such a finding unless it is forced. */
export const isObstacle = ({ state }: { state: ReadinessState }) => state === "loss" || state === "unprotected";

const rank = (state: ReadinessState | undefined) => WORST_FIRST.indexOf(state);

/** Items of equal rank keep their order. */
function sortedBy<T>(items: T[], rankOf: (item: T) => number): T[] {
  return items
    .map((item) => ({ item, rank: rankOf(item) }))
    .sort((a, b) => a.rank - b.rank)
    .map(({ item }) => item);
}

export const worstFirst = (scenarios: ReadinessScenario[]) => sortedBy(scenarios, ({ state }) => rank(state));

/** An address that names no scenario means the worst one for its service, or else for the mesh. */
export function select(
  { scenarios, services }: Readiness,
  lost: string | null,
  service: string | null,
): Selection | undefined {
  const row = services.find((row) => row.service === service);
  const scenario =
    scenarios.find(({ name }) => name === lost) ??
    sortedBy(scenarios, ({ name, state }) => rank(row ? row.cells[name] : state))[0];
  return scenario && { scenario, service };
}

/** The rows and columns that have a cell with all words of the filter, the worst first. */
export function matrix(
  services: ServiceReadiness[],
  scenarios: ReadinessScenario[],
  filter: string,
  wordOf: (state: ReadinessState) => string,
) {
  const shown = new Set<ReadinessScenario>();
  const rows: ServiceReadiness[] = [];
  for (const row of services) {
    const found = matching(scenarios, filter, ({ name, clusters }) => {
      const state = row.cells[name];
      return [row.service, placeOf(name), ...clusters, state && wordOf(state)].join(" ");
    });
    for (const scenario of found) shown.add(scenario);
    if (found.length > 0) rows.push(row);
  }
  const columns = worstFirst(scenarios.filter((scenario) => shown.has(scenario)));
  return { columns, rows: sortedBy(rows, ({ cells }) => Math.min(...columns.map(({ name }) => rank(cells[name])))) };
}

/** A finding without a service may affect any service. */
export const findingsOf = (findings: ReadinessFinding[], service: string | null) =>
  findings.filter((finding) => !service || !finding.service || finding.service === service);

/** A young mesh has not seen its rare calls yet, so the sentence says how far back the calls go. */
export function coverage({ at_ms, checked_calls, calls_since_ms }: Readiness): string {
  const period = calls_since_ms ? ` of the last ${duration(at_ms - calls_since_ms)}` : "";
  return `The clusters have checked ${plural(checked_calls, "call")}${period}.`;
}

/** Says which of these regions or clusters can be lost. What was not checked does not count as ready. */
export function verdict(scenarios: ReadinessScenario[]): string {
  const names = (some: ReadinessScenario[]) => listed(some.map(({ name }) => placeOf(name)));
  const noun = scenarios.some(isRegion) ? "region" : "cluster";
  const harmful = scenarios.filter(isObstacle);
  const unchecked = scenarios.filter(({ state }) => state === "unchecked");
  const doubts = [
    harmful.length > 0 &&
      `${harmful.length} of ${plural(scenarios.length, noun)} cannot be lost safely: ${names(harmful)}.`,
    unchecked.length > 0 && `The loss of ${names(unchecked)} could not be fully checked.`,
  ].filter((text) => text !== false);
  const exception = scenarios.some(({ state }) => state === "accepted") ? ", with the losses that were accepted" : "";
  return doubts.join(" ") || `Any one ${noun} can be lost${exception}.`;
}
