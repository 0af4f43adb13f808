// What is in force, what would happen without a cluster, the policies, and the history.
import { Activities } from "../actions/Activities";
import { OperationButton } from "../actions/StartOperation";
import { useApi, useEvents, useSimulation } from "../api/routes";
import type { EventKind, Mesh, Policy } from "../api/types";
import { Events } from "../components/Events";
import { ForecastLoads, ForecastRoutes, ForecastSummary } from "../components/Forecast";
import { Choice, Choices, Note, Panel, Title } from "../components/Layout";
import { Loaded } from "../components/Loaded";
import { ServiceLink } from "../components/Names";
import { Table, type Column } from "../components/Table";
import { listed } from "../model/format";
import { href, parameter } from "../state/route";

const HISTORY_KINDS: EventKind[] = ["health", "failover", "operation", "policy"];
const MAX_SERVICES = 3;

function appliesTo({ services }: Policy) {
  if (services.length === 0) return "no service";
  return (
    <ul class="names">
      {services.slice(0, MAX_SERVICES).map((name) => (
        <li>
          <ServiceLink name={name} />
        </li>
      ))}
      {services.length > MAX_SERVICES && <li>and {services.length - MAX_SERVICES} more</li>}
    </ul>
  );
}

const POLICIES: Column<Policy>[] = [
  {
    title: "Policy",
    cell: (policy) => (
      <>
        {policy.name}
        <small>
          of {policy.cluster}, {policy.state}
        </small>
      </>
    ),
  },
  { title: "For", cell: appliesTo },
  {
    title: "Priorities",
    cell: (policy) => (
      <ol class="inline">
        {policy.priorities.map((tier) => (
          <li>{tier}</li>
        ))}
      </ol>
    ),
  },
  { title: "Leaves a cluster when", cell: (policy) => policy.leaves_when },
  { title: "Limits", cell: (policy) => policy.limits },
  { title: "On overload", cell: (policy) => policy.when_declined },
  { title: "Returns", cell: (policy) => policy.failback },
  { title: "If nothing is healthy", cell: (policy) => policy.when_nothing },
];

function Outcome({ event, cluster }: { event: "down" | "drained"; cluster: string }) {
  return (
    <Loaded answer={useSimulation({ [event]: cluster })} rows={6}>
      {(simulation) => (
        <>
          <ForecastSummary simulation={simulation} />
          <div class="outcome">
            <ForecastLoads clusters={simulation.clusters} />
            <ForecastRoutes rows={simulation.rows} />
          </div>
          <p class="buttons">
            <OperationButton kind="drill" clusters={cluster.split(",")}>
              Drill…
            </OperationButton>
            <OperationButton kind="drain" clusters={cluster.split(",")}>
              Drain…
            </OperationButton>
            <small>
              Clients in {cluster}{" "}
              {event === "down" ? "are not counted, because they fail with it" : "keep running and are counted"}.
            </small>
          </p>
        </>
      )}
    </Loaded>
  );
}

function WhatIf({ mesh }: { mesh: Mesh }) {
  const event = parameter("drained") ? "drained" : "down";
  const chosen = parameter(event);
  const link = (kind: string, cluster = chosen ?? mesh.observer) => href("failover", { [kind]: cluster });
  return (
    <section class="panel simulate">
      <h2>What if?</h2>
      <p class="buttons">
        If{" "}
        <Choices label="Cluster">
          {mesh.clusters
            .filter(({ name, health }) => health !== "down" || name === chosen)
            .map(({ name }) => (
              <Choice key={name} href={link(event, name)} current={name === chosen}>
                {name}
              </Choice>
            ))}
        </Choices>
        <Choices label="Event">
          <Choice href={link("down")} current={event === "down"}>
            goes down
          </Choice>
          <Choice href={link("drained")} current={event === "drained"}>
            is drained
          </Choice>
        </Choices>
      </p>
      {chosen ? (
        <Outcome event={event} cluster={chosen} />
      ) : (
        <Note>Choose a cluster. Nothing is changed: the answer comes from the current traffic and policies.</Note>
      )}
    </section>
  );
}

export function FailoverPage({ mesh }: { mesh: Mesh }) {
  const { activities } = mesh;
  return (
    <>
      <Title title="Failover">
        <p>
          {activities.length
            ? `In force: ${listed(activities.map(({ title }) => title))}.`
            : "Nothing is failed over, drained, pinned or drilled."}
        </p>
      </Title>
      {activities.length > 0 && (
        <Panel title="Happening now">
          <Activities activities={activities} mesh={mesh} />
        </Panel>
      )}
      <WhatIf mesh={mesh} />
      <Panel title="Policies">
        <Loaded answer={useApi("failover")} rows={2}>
          {({ policies }) => (
            <Table
              label="Policies"
              columns={POLICIES}
              rows={policies}
              rowKey={(policy) => `${policy.cluster} ${policy.name}`}
              limit={10}
              empty="There is no FailoverPolicy. Requests stay in their cluster while it is healthy, and then go to the nearest one."
            />
          )}
        </Loaded>
      </Panel>
      <Panel title="History">
        <Loaded answer={useEvents()}>
          {(events) => <Events events={events.filter((event) => HISTORY_KINDS.includes(event.kind))} limit={20} />}
        </Loaded>
      </Panel>
    </>
  );
}
