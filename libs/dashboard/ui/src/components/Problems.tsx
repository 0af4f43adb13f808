// The causes of what is wrong, each with who sees it, for how long, and what to do.
import type { Mesh, Problem, ProblemKind } from "../api/types";
import { listed } from "../model/format";
import { href } from "../state/route";
import { Panel, WithCommands } from "./Layout";
import { Linked } from "./Names";
import { Message } from "./State";
import { useFirst } from "./Table";
import { since } from "./Time";

const FORECASTS: ProblemKind[] = ["standbyFails", "standbyUnprotected"];

export function Problems({ problems, mesh }: { problems: Problem[]; mesh: Mesh }) {
  const [first, more] = useFirst(problems, 5);
  if (problems.length === 0) return null;
  return (
    <div class="problems">
      <Panel title="Problems">
        {first.map(({ kind, level, text, remedy, cluster, service, seen_from, since_ms }) => (
          <Message key={`${kind}/${cluster}/${service}`} state={level}>
            <Linked text={text} mesh={mesh} services={service ? [{ service }] : []} />{" "}
            <span class="seen">
              {seen_from.length > 0 && `seen from ${listed(seen_from)} `}for {since(since_ms)}
            </span>{" "}
            {FORECASTS.includes(kind) && <a href={href("readiness", { service })}>Show its readiness</a>}
            {remedy && (
              <small>
                <WithCommands text={remedy} />
              </small>
            )}
          </Message>
        ))}
        {more}
      </Panel>
    </div>
  );
}
