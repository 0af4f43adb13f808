// The head of a column: the state and the load of a cluster or a region.
import type { Cluster, Mesh } from "../../api/types";
import { Bar } from "../../components/Bar";
import { clusterHref } from "../../components/Names";
import { State, wordOf } from "../../components/State";
import { Ago, since } from "../../components/Time";
import type { ClusterGroup } from "../../model/columns";
import { listed, percent, rate } from "../../model/format";
import { groupBy } from "../../model/groups";
import { isSilent } from "../../model/mesh";
import { clusterState } from "../../state/clusters";
import { HIGH_LOAD, ratio, sum } from "../../model/numbers";
import { hrefWith } from "../../state/route";

function ClusterSummary({ cluster, mesh }: { cluster: Cluster; mesh: Mesh }) {
  const state = clusterState(cluster);
  const reachedBy = cluster.seen_by
    .filter((seen) => ["healthy", "recovering", "degraded"].includes(seen.health))
    .map((seen) => seen.observer);
  const age = cluster.health === "healthy" ? "" : `, ${since(cluster.since_ms)}`;
  return (
    <>
      <a class="name" href={clusterHref(cluster.name)}>
        {cluster.name}
      </a>
      {cluster.region !== cluster.name && <small>{cluster.region}</small>}
      <State state={state}>{state === "unreachable" ? `No path from ${mesh.observer}` : wordOf(state) + age}</State>
      {state === "unreachable" && reachedBy.length > 0 && <small>reached by {listed(reachedBy, 2)}</small>}
      {isSilent(cluster) && (
        <small>
          {cluster.reported_ms === null ? (
            "has not reported"
          ) : (
            <>
              last report <Ago ms={cluster.reported_ms} />
            </>
          )}
        </small>
      )}
    </>
  );
}

function RegionSummary({ name, clusters }: ClusterGroup) {
  return (
    <>
      <a class="name" href={hrefWith({ region: name })}>
        {name}
      </a>
      <small>{clusters.length} clusters</small>
      {[...groupBy(clusters, clusterState)].map(([state, members]) => (
        <State state={state}>
          {members.length} {state}
        </State>
      ))}
    </>
  );
}

function Load({ clusters }: ClusterGroup) {
  const total = (key: "rps" | "before_rps" | "capacity_rps") => sum(clusters.map((cluster) => cluster[key]));
  const [rps, before, capacity] = [total("rps"), total("before_rps"), total("capacity_rps")];
  const load = ratio(rps, capacity);
  if (!rps && before) return <span class="load">was {rate(before)}</span>;
  return (
    <span class="load">
      {rate(rps)}
      {load !== null && (
        <>
          <Bar value={load} before={ratio(before, capacity)} kind={load > HIGH_LOAD ? "high" : ""} />
          <small>{percent(load, 0)} of capacity</small>
        </>
      )}
    </span>
  );
}

export function ColumnHeader({ column, mesh, select }: { column: ClusterGroup; mesh: Mesh; select: () => void }) {
  const [first, second] = column.clusters;
  const down = column.clusters.some((cluster) => cluster.health === "down");
  return (
    <th
      role="columnheader"
      scope="col"
      class={`${column.clusters.every(isSilent) ? "silent" : ""} ${down ? "down" : ""}`}
      onPointerEnter={select}
      onFocusIn={select}
    >
      {first && !second ? <ClusterSummary cluster={first} mesh={mesh} /> : <RegionSummary {...column} />}
      <Load {...column} />
    </th>
  );
}
