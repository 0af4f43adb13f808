// The pages and their addresses.
import type { VNode } from "preact";
import type { Mesh } from "../api/types";
import { NotFound } from "../components/Layout";
import { ClusterPage } from "../pages/Cluster";
import { ConfigPage } from "../pages/Config";
import { FailoverPage } from "../pages/Failover";
import { FederationPage } from "../pages/Federation";
import { GraphPage } from "../pages/Graph";
import { MeshPage } from "../pages/Mesh";
import { RolloutsPage } from "../pages/Rollouts";
import { ServicePage } from "../pages/Service";
import { ServicesPage } from "../pages/Services";
import { TracePage } from "../pages/Trace";
import { TrafficPage } from "../pages/Traffic";
import { TrustPage } from "../pages/Trust";

interface Page {
  path: string;
  name: string;
  View: (props: { mesh: Mesh; name: string }) => VNode;
}

/** The pages of the sidebar, in the order of their keys. */
export const PAGES: Page[] = [
  { path: "", name: "Mesh", View: MeshPage },
  { path: "services", name: "Services", View: ServicesPage },
  { path: "graph", name: "Graph", View: GraphPage },
  { path: "failover", name: "Failover", View: FailoverPage },
  { path: "trust", name: "Trust", View: TrustPage },
  { path: "federation", name: "Federation", View: FederationPage },
  { path: "config", name: "Configuration", View: ConfigPage },
  { path: "trace", name: "Trace", View: TracePage },
  { path: "rollouts", name: "Rollouts", View: RolloutsPage },
  { path: "traffic", name: "Traffic", View: TrafficPage },
];

const NoPage = () => <NotFound what="such page" />;

export function pageAt(path: string): Page {
  const cluster = /^clusters\/(\w[\w.-]*)$/.exec(path)?.[1];
  const service = /^services\/(\w[\w.-]*\/[\w*][\w.-]*)$/.exec(path)?.[1];
  if (cluster) return { path, name: cluster, View: ClusterPage };
  if (service) return { path, name: service, View: ServicePage };
  return PAGES.find((page) => page.path === path) ?? { path, name: "Not found", View: NoPage };
}
