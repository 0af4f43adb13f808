// The columns of the mesh page. A column is a cluster or, in a large mesh, a region.
import type { Cluster, Service } from "../api/types";
import { groupBy } from "./groups";
import { sum } from "./numbers";

export const MAX_CLUSTER_COLUMNS = 8;

export interface ClusterGroup {
  name: string;
  clusters: Cluster[];
}

/** The region `open` has a column for each of its clusters. */
export function columnsOf(clusters: Cluster[], open: string | null): ClusterGroup[] {
  return [...groupBy(clusters, (cluster) => cluster.region)].flatMap(([region, members]) =>
    clusters.length > MAX_CLUSTER_COLUMNS && members.length > 1 && region && region !== open
      ? [{ name: region, clusters: members }]
      : members.map((cluster) => ({ name: cluster.name, clusters: [cluster] })),
  );
}

/** Indexes links or traffic by the numbers of the columns at their ends. */
export function byColumns<T extends { from: string; to: string }>(rows: T[], columns: ClusterGroup[]) {
  const column = new Map(columns.flatMap(({ clusters }, index) => clusters.map(({ name }) => [name, index] as const)));
  const groups = groupBy(rows, (row) => [column.get(row.from), column.get(row.to)].join());
  return (from: number, to: number) => groups.get([from, to].join()) ?? [];
}

/** What the clusters of a column serve of a service; null if none of them has it. */
export function servedIn(service: Service, column: ClusterGroup) {
  const parts = column.clusters.flatMap(({ name }) => service.clusters[name] ?? []);
  if (parts.length === 0) return null;
  return {
    rps: sum(parts.map((part) => part.rps)),
    before: sum(parts.map((part) => part.before_rps)),
    healthy: sum(parts.map((part) => part.healthy)),
    only: parts.length === Object.keys(service.clusters).length,
  };
}

/** Every pair of columns, with the lowest level at which its arc overlaps no other. */
export function arcLevels(count: number): { left: number; right: number; level: number }[] {
  const arcs: ReturnType<typeof arcLevels> = [];
  for (let span = 1; span < count; span++) {
    for (let left = 0, right = span; right < count; left++, right++) {
      let level = 0;
      while (arcs.some((arc) => arc.level === level && arc.left < right && left < arc.right)) level++;
      arcs.push({ left, right, level });
    }
  }
  return arcs;
}
