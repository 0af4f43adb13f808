// The mesh in one table: clusters are the columns, and the requests between them and the services are the rows.
import { useState } from "preact/hooks";
import type { Answer } from "../../api/cache";
import type { Link, Mesh, Service, Traffic } from "../../api/types";
import { Bar } from "../../components/Bar";
import { Note, Scroller } from "../../components/Layout";
import { Loaded } from "../../components/Loaded";
import { ServiceLink } from "../../components/Names";
import { Sign } from "../../components/State";
import { byColumns, columnsOf, servedIn, type ClusterGroup } from "../../model/columns";
import { millis, number, percent, rate } from "../../model/format";
import { bySeverity, isSilent, serviceState } from "../../model/mesh";
import { failedRatio, isFailing, max, ratio, sum } from "../../model/numbers";
import { hrefWith, parameter } from "../../state/route";
import { ColumnHeader } from "./ColumnHeader";
import { Links } from "./Links";

const MAX_SERVICES = 40;

const Topic = ({ title, hint, columns }: { title: string; hint: string; columns: ClusterGroup[] }) => (
  <tr role="row" class="topic">
    <th role="rowheader" scope="rowgroup" colSpan={columns.length + 1}>
      {title} <small>{hint}</small>
    </th>
  </tr>
);

function TrafficCell({
  pairs,
  links,
  silent,
  local,
}: {
  pairs: Traffic[];
  links: Link[];
  silent: boolean;
  local: boolean;
}) {
  const total = {
    rps: silent ? null : (sum(pairs.map((pair) => pair.rps)) ?? 0),
    failed_rps: sum(pairs.map((pair) => pair.failed_rps)),
  };
  const before = sum(pairs.map((pair) => pair.before_rps));
  const cut = !local && links.length > 0 && links.every((link) => link.state === "lost");
  return (
    <td role="cell" class={silent || cut ? "silent" : !total.rps ? "idle" : local ? "" : "cross"}>
      <span class="number">{rate(total.rps)}</span>{" "}
      {total.rps ? (
        <small class={isFailing(total) ? "alarm" : ""}>
          {percent(failedRatio(total))}, {millis(max(pairs.map((pair) => pair.p99_ms)))}
        </small>
      ) : (
        <small>{before ? `was ${rate(before)}` : cut && "no path"}</small>
      )}
    </td>
  );
}

function TrafficRows({ mesh, columns }: { mesh: Mesh; columns: ClusterGroup[] }) {
  const [traffic, links] = [byColumns(mesh.traffic, columns), byColumns(mesh.links, columns)];
  return (
    <tbody role="rowgroup">
      <Topic
        title="Requests between clusters"
        hint={`per second, failed, ${columns.length < mesh.clusters.length ? "highest " : ""}p99`}
        columns={columns}
      />
      {columns.map(({ name, clusters }, from) => (
        <tr role="row">
          <th role="rowheader" scope="row">
            from {name}
          </th>
          {columns.map((_, to) => (
            <TrafficCell
              pairs={traffic(from, to)}
              links={links(from, to)}
              silent={clusters.every(isSilent)}
              local={from === to}
            />
          ))}
        </tr>
      ))}
    </tbody>
  );
}

function ServiceRow({ service, columns }: { service: Service; columns: ClusterGroup[] }) {
  const state = serviceState(service);
  const parts = columns.map((column) => servedIn(service, column));
  const [total, before] = [sum(parts.map((part) => part?.rps)), sum(parts.map((part) => part?.before))];
  const cells = parts.map((part, index) => {
    const kind = columns[index]?.clusters.every(isSilent) ? "silent" : part?.rps ? "" : "idle";
    if (!part) return <td role="cell" class={kind} aria-label="does not run here" />;
    const note =
      part.only && columns.length > 1 ? "only here" : part.healthy === 0 && kind !== "silent" && "none healthy";
    return (
      <td role="cell" class={kind}>
        <div class="served">
          <span class="number">{rate(part.rps)}</span>
          <Bar value={ratio(part.rps, total)} before={ratio(part.before, before)} />
          {note && <em>{note}</em>}
        </div>
      </td>
    );
  });
  return (
    <tr role="row" class={state === "healthy" ? "" : "affected"}>
      <th role="rowheader" scope="row">
        {state !== "healthy" && <Sign state={state} />}
        <ServiceLink name={service.service} />
      </th>
      {cells}
    </tr>
  );
}

function Remainder({ count }: { count: number }) {
  if (count === 0)
    return <Note>No services yet. Deploy a workload in the mesh with a Service, and it appears here.</Note>;
  return count > MAX_SERVICES ? (
    <Note>
      The first {MAX_SERVICES}, affected ones first. <a href="#/services">All {number(count)} services</a>
    </Note>
  ) : null;
}

export function Matrix({ mesh, services }: { mesh: Mesh; services: Answer<Service[]> }) {
  const region = parameter("region");
  const columns = columnsOf(mesh.clusters, region);
  const [pointed, setPointed] = useState(mesh.observer);
  const selected = columns.findIndex(({ clusters }) => clusters.some(({ name }) => name === pointed));
  const shown = bySeverity(services.data ?? []).slice(0, MAX_SERVICES);
  return (
    <div class="panel">
      {region && <a href={hrefWith({ region: null })}>Show {region} as one column</a>}
      <Scroller label="Clusters">
        <div class={columns.length > 4 ? "sheet dense" : "sheet"} style={{ "--n": columns.length }}>
          <Links mesh={mesh} columns={columns} selected={Math.max(0, selected)} />
          <table
            role="table"
            class="matrix"
            aria-label="Clusters, the requests between them, and the services they serve"
          >
            <thead role="rowgroup">
              <tr role="row">
                <th role="columnheader" class="corner">
                  Served in
                </th>
                {columns.map((column) => (
                  <ColumnHeader column={column} mesh={mesh} select={() => setPointed(column.clusters[0]?.name ?? "")} />
                ))}
              </tr>
            </thead>
            <TrafficRows mesh={mesh} columns={columns} />
            <tbody role="rowgroup">
              <Topic
                title="Services, and the clusters that serve them"
                hint={`share of its requests${mesh.activities.length ? "; dashed: before" : ""}`}
                columns={columns}
              />
              {shown.map((service) => (
                <ServiceRow key={service.service} service={service} columns={columns} />
              ))}
            </tbody>
          </table>
        </div>
      </Scroller>
      <Loaded answer={services} rows={6}>
        {(all) => <Remainder count={all.length} />}
      </Loaded>
    </div>
  );
}
