// Who calls whom, and which call fails.
import { useApi } from "../api/routes";
import type { Edge, Graph, Mesh } from "../api/types";
import { Choice, Choices, Filter, filterText, Note, Panel, Title } from "../components/Layout";
import { Loaded } from "../components/Loaded";
import { ServiceLink, serviceHref, ServiceName } from "../components/Names";
import { FAILED, latency, REQUESTS } from "../components/Signals";
import { Table, type Column } from "../components/Table";
import { listed, plural, rate } from "../model/format";
import { isFailing } from "../model/numbers";
import { matching } from "../model/search";
import { href, parameter } from "../state/route";
import { Diagram } from "./graph/Diagram";

/** More calls cannot be read in one drawing. The table has all. */
const MAX_DRAWN = 40;

const VIEWS = [
  { show: "all", name: "All calls", test: () => true },
  { show: "failing", name: "Failing", test: isFailing },
  { show: "crossing", name: "Between clusters", test: (edge: Edge) => edge.crossing.length > 0 },
] as const;

const COLUMNS: Column<Edge>[] = [
  {
    title: "Client",
    cell: (edge) => (
      <>
        <ServiceName name={edge.from} />
        <small>in {listed(Object.keys(edge.clients), 2)}</small>
      </>
    ),
  },
  {
    title: "Service",
    cell: (edge) => (
      <>
        <ServiceLink name={edge.to} />
        {edge.tcp && <small>TCP connections</small>}
      </>
    ),
  },
  REQUESTS,
  FAILED,
  latency("p50"),
  latency("p90"),
  latency("p99"),
  {
    title: "Between clusters",
    cell: (edge) =>
      listed(
        edge.crossing.map(({ from, to, rps }) => `${from} → ${to} ${rate(rps)}`),
        2,
      ),
  },
];

function summary(edges: Edge[]): string {
  const failing = edges.filter(isFailing).map((edge) => `${edge.from} to ${edge.to}`);
  if (edges.length === 0) return "No calls in the last seconds. Send a request through the mesh, and it appears here.";
  return failing.length
    ? `${plural(failing.length, "call fails", "calls fail")}: ${listed(failing, 2)}.`
    : `None of ${plural(edges.length, "call")} fails.`;
}

function Calls({ graph, mesh }: { graph: Graph; mesh: Mesh }) {
  const chosen = parameter("service");
  const view = VIEWS.find(({ show }) => show === parameter("show")) ?? VIEWS[0];
  const services = new Map(graph.services.map((service) => [service.service, service]));
  const magnitude = (edge: Edge) => Math.ceil(Math.log1p(edge.rps ?? 0));
  const edges = matching(graph.edges, filterText(), (edge) => `${edge.from} ${edge.to}`)
    .filter((edge) => (chosen ? edge.from === chosen || edge.to === chosen : view.test(edge)))
    .sort((a, b) => Number(isFailing(b)) - Number(isFailing(a)) || magnitude(b) - magnitude(a));
  return (
    <>
      <Title title="Service graph">
        <p>{summary(graph.edges)}</p>
        <div class="buttons">
          <Choices label="Show">
            {VIEWS.map(({ show, name }) => (
              <Choice href={href("graph", { show })} current={!chosen && show === view.show}>
                {name}
              </Choice>
            ))}
          </Choices>
          <Filter placeholder="name or namespace" />
        </div>
      </Title>
      {edges.length > 0 && (
        <div class="panel">
          {edges.length > MAX_DRAWN && (
            <Note>
              {MAX_DRAWN} of {plural(edges.length, "call")} are drawn, failing and busy ones first. Filter, or choose a
              service.
            </Note>
          )}
          <Diagram edges={edges.slice(0, MAX_DRAWN)} services={services} mesh={mesh} />
          <Note>
            Thicker: more requests. Double line: some go to another cluster. Dashed with ✕: over 1 % fail. The squares
            are {listed(mesh.clusters.map(({ name }) => name))}, filled where the service gets requests.
          </Note>
        </div>
      )}
      <Panel
        title={chosen ? `Calls of ${chosen}` : view.name}
        more={chosen && services.has(chosen) && <a href={serviceHref(chosen)}>Open the service</a>}
      >
        <Table
          label="Calls"
          columns={COLUMNS}
          rows={edges}
          rowKey={(edge) => `${edge.from} ${edge.to}`}
          empty="No call matches."
          limit={20}
        />
      </Panel>
    </>
  );
}

export function GraphPage({ mesh }: { mesh: Mesh }) {
  return (
    <Loaded answer={useApi("graph")} title="Service graph">
      {(graph) => <Calls graph={graph} mesh={mesh} />}
    </Loaded>
  );
}
