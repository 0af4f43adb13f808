// The order, the states and the colours of clusters and services, which are the same on all pages.
import type { Cluster, Link, Mesh, Service, ServiceState } from "../api/types";

const SERVICE_RANK: Record<ServiceState, number> = {
  failing: 0,
  degraded: 1,
  "failed over": 2,
  recovering: 3,
  draining: 4,
  unknown: 5,
  healthy: 7,
};
const BURNING_RANK = 6;
const CLUSTER_COLOURS = 8;

export const isBurning = (service: Service) => service.objectives.some((objective) => objective.state === "burning");

/** A burning objective shows only where nothing else is wrong. */
export const serviceState = (service: Service) =>
  service.state === "healthy" && isBurning(service) ? "burning" : service.state;

/** Affected services first, then busy ones. Rates count by their magnitude, so that noise does not reorder rows. */
export function bySeverity(services: Service[]): Service[] {
  const rank = (service: Service) => (serviceState(service) === "burning" ? BURNING_RANK : SERVICE_RANK[service.state]);
  const magnitude = (service: Service) => Math.ceil(Math.log1p(service.rps ?? 0));
  return services.toSorted(
    (a, b) => rank(a) - rank(b) || magnitude(b) - magnitude(a) || (a.service < b.service ? -1 : 1),
  );
}

/** These findings do no harm to the requests on a link. */
const NOTICES = ["noBbr", "gatewayBusy", "gatewayLeaving"];

/** A link with a finding carries requests, but not as it should. */
export const linkState = (link: Link) =>
  link.state === "up" && link.findings.some(({ kind }) => !NOTICES.includes(kind)) ? "degraded" : link.state;

export const isSilent = (cluster: Cluster) => cluster.health === "down" || !cluster.reporting;

export function inClusterOrder<T>(mesh: Mesh, rows: T[], clusterOf: (row: T) => string): T[] {
  const position = (row: T) => mesh.clusters.findIndex(({ name }) => name === clusterOf(row));
  return rows.toSorted((a, b) => position(a) - position(b));
}

export function clusterColour(mesh: Mesh, name: string | null): string {
  const index = mesh.clusters.findIndex((cluster) => cluster.name === name);
  return index < 0 ? "--ink-3" : `--c${(index % CLUSTER_COLOURS) + 1}`;
}
