// The routes of the API with the types of their answers.
import { computed } from "@preact/signals";
import { withQuery } from "../state/route";
import { answerOf, useAnswer } from "./cache";
import type { Api } from "./types";

export type Range = "hour" | "day" | "week";
export type Scenario = Partial<Record<"down" | "drained" | "pinned" | "service", string | null>>;

/** For answers that rarely change, or whose changes the stream delivers. */
const SLOW_MS = 20_000;
/** Clusters report their findings this often. */
const REPORT_MS = 5000;

export function useApi<
  Route extends
    "mesh" | "services" | "programs" | "graph" | "failover" | "rollouts" | "trust" | "federation" | "config",
>(route: Route) {
  return useAnswer<Api[Route]>(route);
}

export const useSession = () => useAnswer<Api["session"]>("session", SLOW_MS);
export const useEvents = () => useAnswer<Api["events"]>("events", SLOW_MS);
export const useReadiness = () => useAnswer<Api["readiness"]>("readiness", REPORT_MS);
export const useSimulation = (scenario: Scenario) => useAnswer<Api["simulate"]>(withQuery("simulate", scenario));
export const useTraffic = (query: Record<string, string | null>) =>
  useAnswer<Api["traffic"]>(withQuery("traffic", query));
export const useService = (service: string, range: Range) =>
  useAnswer<Api["service"]>(withQuery(`services/${service}`, { range }));

export function useMeshOver(range: Range) {
  return useAnswer<Api["mesh"]>(
    range === "hour" ? "mesh" : withQuery("mesh", { range }),
    range === "hour" ? undefined : SLOW_MS,
  );
}

export const meshProblems = computed(() => answerOf<Api["mesh"]>("mesh").data?.summary.problems ?? []);
export const offlineClusters = computed(() => answerOf<Api["mesh"]>("mesh").data?.offline ?? []);

/** The time by control's clock, which ages are measured against. The browser's clock may be wrong. */
export const meshTime = computed(() => answerOf<Api["mesh"]>("mesh").data?.at_ms ?? Date.now());
