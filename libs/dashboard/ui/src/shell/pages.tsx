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
import { ReadinessPage } from "../pages/Readiness";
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

/** The pages of the sidebar, each with the key that opens it. */
export const PAGES: (Page & { key: string })[] = [
  { key: "1", path: "", name: "Mesh", View: MeshPage },
  { key: "2", path: "services", name: "Services", View: ServicesPage },
  { key: "3", path: "graph", name: "Graph", View: GraphPage },
  { key: "4", path: "failover", name: "Failover", View: FailoverPage },
  { key: "r", path: "readiness", name: "Readiness", View: ReadinessPage },
  { key: "5", path: "trust", name: "Trust", View: TrustPage },
  { key: "6", path: "federation", name: "Federation", View: FederationPage },
  { key: "7", path: "config", name: "Configuration", View: ConfigPage },
  { key: "8", path: "trace", name: "Trace", View: TracePage },
  { key: "9", path: "rollouts", name: "Rollouts", View: RolloutsPage },
  { key: "0", path: "traffic", name: "Traffic", View: TrafficPage },
];

const NoPage = () => <NotFound what="such page" />;

export function pageAt(path: string): Page {
  const cluster = /^clusters\/(\w[\w.-]*)$/.exec(path)?.[1];
  const service = /^services\/(\w[\w.-]*\/[\w*][\w.-]*)$/.exec(path)?.[1];
  if (cluster) return { path, name: cluster, View: ClusterPage };
  if (service) return { path, name: service, View: ServicePage };
  return PAGES.find((page) => page.path === path) ?? { path, name: "Not found", View: NoPage };
}
