// All services, the affected ones first.
import { useApi } from "../api/routes";
import type { Mesh, Program, Service } from "../api/types";
import { Filter, filterText, Note, Title } from "../components/Layout";
import { Loaded } from "../components/Loaded";
import { ServiceLink } from "../components/Names";
import { SelectedPrograms } from "../components/Programs";
import { FAILED, latency, REQUESTS } from "../components/Signals";
import { State, wordOf } from "../components/State";
import { Table, type Column } from "../components/Table";
import { number, percent, plural, rate } from "../model/format";
import { bySeverity, isBurning, serviceState } from "../model/mesh";
import { HIGH_LOAD, max, ratio } from "../model/numbers";
import { matching } from "../model/search";
import { burnRate } from "./service/Objectives";

/** With more clusters, one column counts them. */
const MAX_CLUSTER_COLUMNS = 5;

const load = (service: Service) => ratio(service.rps, service.capacity_rps);
const highestBurn = (service: Service) =>
  max(service.objectives.flatMap((objective) => objective.burn_rates.map((burn) => burn.rate)));

const COLUMNS: Column<Service>[] = [
  { title: "Service", cell: (row) => <ServiceLink name={row.service} /> },
  {
    title: "State",
    cell: (row) => (
      <>
        <State state={serviceState(row)} />
        <small>{row.note}</small>
      </>
    ),
  },
  REQUESTS,
  FAILED,
  latency("p50"),
  latency("p90"),
  latency("p99"),
];

/** Columns that are shown if some service has a value. */
const DECLARED: Column<Service>[] = [
  {
    title: "Load",
    numeric: true,
    optional: true,
    sortBy: load,
    cell: (row) => <span class={(load(row) ?? 0) > HIGH_LOAD ? "alarm" : ""}>{percent(load(row), 0)}</span>,
  },
  {
    title: "Burn rate",
    numeric: true,
    sortBy: highestBurn,
    cell: (row) =>
      row.objectives.length > 0 && <span class={isBurning(row) ? "alarm" : ""}>{burnRate(highestBurn(row))}</span>,
  },
];

function clusterColumns({ clusters }: Mesh): Column<Service>[] {
  if (clusters.length > MAX_CLUSTER_COLUMNS) {
    const cell = (row: Service) =>
      `${Object.values(row.clusters).filter((part) => part.healthy).length} of ${Object.keys(row.clusters).length}`;
    return [{ title: "Healthy clusters", numeric: true, optional: true, cell }];
  }
  return clusters.map(({ name, health }) => ({
    title: name,
    numeric: true,
    optional: true,
    cell: ({ clusters: { [name]: here } }) =>
      here &&
      (health === "down" ? (
        <State state="down" />
      ) : (
        <>
          {rate(here.rps)}
          {here.healthy !== here.total && (
            <small>
              {number(here.healthy)}/{here.total} healthy
            </small>
          )}
        </>
      )),
  }));
}

function summary(services: Service[]): string {
  const affected = services.filter((service) => serviceState(service) !== "healthy").length;
  if (services.length === 0)
    return "No services yet. Deploy a workload in the mesh with a Service, and it appears here.";
  return `${affected || "None"} of ${plural(services.length, "service")} ${affected > 1 ? "are" : "is"} affected.`;
}

const programText = (program: Program) => [program.name, program.service, program.state, program.cluster].join(" ");

export function ServicesPage({ mesh }: { mesh: Mesh }) {
  const text = (row: Service) => [row.service, wordOf(serviceState(row)), ...Object.keys(row.clusters)].join(" ");
  return (
    <Loaded answer={useApi("services")} title="Services">
      {(services) => (
        <>
          <Title title="Services">
            <p>{summary(services)}</p>
            <Filter placeholder="name, cluster or state" />
          </Title>
          <div class="panel">
            <Table
              label="Services"
              columns={[
                ...COLUMNS,
                ...DECLARED.filter((column) => services.some((row) => column.sortBy?.(row) != null)),
                ...clusterColumns(mesh),
              ]}
              rows={bySeverity(matching(services, filterText(), text))}
              rowKey={(row) => row.service}
              empty="No service matches."
            />
            <Note>Requests of the last seconds, as their clients saw them.</Note>
          </div>
          <SelectedPrograms select={(all) => matching(all, filterText(), programText)} />
        </>
      )}
    </Loaded>
  );
}
