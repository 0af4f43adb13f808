// The one word with which the pages describe a cluster.
import { offlineClusters } from "../api/routes";
import type { Cluster } from "../api/types";

/** Planned work shows only where nothing is wrong. */
export function clusterState(cluster: Cluster) {
  if (offlineClusters.value.includes(cluster.name)) return "offline";
  return cluster.health === "healthy" && cluster.admin !== "active" ? cluster.admin : cluster.health;
}
