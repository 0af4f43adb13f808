// Which object has a fault, on which line, and what is in force instead.
import { useApi } from "../api/routes";
import type { ConfigObject } from "../api/types";
import { Filter, filterText, Title } from "../components/Layout";
import { Loaded } from "../components/Loaded";
import { ClusterLink } from "../components/Names";
import { State } from "../components/State";
import { Table, useFirst, type Column } from "../components/Table";
import { Ago } from "../components/Time";
import { dateTime, plural, sentence } from "../model/format";
import { matching } from "../model/search";

const COLUMNS: Column<ConfigObject>[] = [
  { title: "Object", cell: (object) => object.name },
  { title: "Kind", cell: (object) => object.kind },
  { title: "Cluster", cell: (object) => <ClusterLink name={object.cluster} /> },
  { title: "State", cell: (object) => <State state={object.state} /> },
  { title: "Source", optional: true, cell: (object) => <code>{object.source}</code> },
  { title: "Changed", numeric: true, optional: true, cell: (object) => <Ago ms={object.changed_ms} /> },
];

const keyOf = ({ cluster, kind, name, source }: ConfigObject) => [cluster, kind, name, source].join(" ");
const hasFault = (object: ConfigObject) => object.faults.length > 0;

function Faults({ object }: { object: ConfigObject }) {
  const { excerpt, faults, changed_ms, last_good_ms } = object;
  return (
    <article class={`fault ${object.state === "rejected" ? "" : "waiting"}`}>
      <h2>
        <State state={object.state} /> {object.kind} {object.name}
      </h2>
      {faults.map(({ line, field, reason, fix }) => (
        <p>
          {line !== null && `Line ${line}: `}
          {field && (
            <>
              <code>{field}</code>:{" "}
            </>
          )}
          {reason}. <b>{sentence(fix)}</b>
        </p>
      ))}
      {excerpt && (
        <pre>
          {excerpt.text.split("\n").map((text, index) => (
            <span class={faults.some(({ line }) => line === excerpt.from + index) ? "here" : ""}>
              <i>{excerpt.from + index}</i>
              {text}
            </span>
          ))}
        </pre>
      )}
      <p class="meta">
        {object.source} in <ClusterLink name={object.cluster} />
        {changed_ms !== null && (
          <>
            , changed <Ago ms={changed_ms} />
          </>
        )}
        . {last_good_ms === null ? sentence(object.note) : `The version of ${dateTime(last_good_ms)} is in force.`}
      </p>
    </article>
  );
}

function Objects({ objects }: { objects: ConfigObject[] }) {
  const count = objects.filter(hasFault).length;
  const rows = matching(objects, filterText(), (object) => `${keyOf(object)} ${object.state}`);
  const [faulty, more] = useFirst(rows.filter(hasFault), 5);
  return (
    <>
      <Title title="Configuration">
        <p>{count ? `${plural(count, "object has", "objects have")} a fault.` : "No object has a fault."}</p>
        <Filter placeholder="kind, name, cluster or state" />
      </Title>
      {faulty.map((object) => (
        <Faults key={keyOf(object)} object={object} />
      ))}
      {more}
      <Table
        label="Objects"
        columns={COLUMNS}
        rows={rows}
        rowKey={keyOf}
        empty={
          objects.length
            ? "No object matches."
            : "No objects yet. Apply a ServiceExport to offer a service to other clusters."
        }
      />
    </>
  );
}

export function ConfigPage() {
  return (
    <Loaded answer={useApi("config")} title="Configuration">
      {(objects) => <Objects objects={objects} />}
    </Loaded>
  );
}
