// The waves of a rollout, and the order in which rollouts are shown.
import type { Rollout, RolloutCluster, RolloutWait } from "../api/types";

export interface Wave {
  /** Its number, from 1; `null` for the clusters that have no annotation. */
  number: number | null;
  clusters: RolloutCluster[];
}

/** Control has sorted the clusters by wave. */
export function wavesOf({ clusters }: Rollout): Wave[] {
  const numbers = [...new Set(clusters.map(({ wave }) => wave))];
  return numbers.map((number) => ({ number, clusters: clusters.filter(({ wave }) => wave === number) }));
}

export const isRolledBack = ({ state }: RolloutCluster) => state === "failed" || state === "aborted";

/** Returns each cluster that waiting alone will not get past, once. */
export function stuckOn({ clusters }: Rollout): RolloutWait[] {
  const stuck = clusters.flatMap(({ waits_for }) => waits_for).filter(({ stuck }) => stuck);
  return stuck.filter((wait, index) => stuck.findIndex(({ cluster }) => cluster === wait.cluster) === index);
}

export type Progress = "stopped" | "running" | "done";

export function progressOf(rollout: Rollout): Progress {
  if (rollout.clusters.some(isRolledBack) || stuckOn(rollout).length > 0) return "stopped";
  const isOpen = ({ state }: RolloutCluster) => state !== "succeeded" && state !== "unknown";
  return rollout.clusters.some(isOpen) ? "running" : "done";
}

const ORDER: Progress[] = ["stopped", "running", "done"];

/** Puts the rollouts that need a person first, and those that have ended last. */
export function byUrgency(rollouts: Rollout[]): Rollout[] {
  const rank = (rollout: Rollout) => ORDER.indexOf(progressOf(rollout));
  return [...rollouts].sort((one, other) => rank(one) - rank(other));
}
