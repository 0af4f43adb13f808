// The releases of Flagger and Argo Rollouts: for each service its waves from left to right, and who waits for whom.
import { useApi } from "../api/routes";
import type { Rollout, RolloutCluster, RolloutState, RolloutWait } from "../api/types";
import { Bar } from "../components/Bar";
import { Command, Filter, filterText, Note, Panel, Title } from "../components/Layout";
import { Loaded } from "../components/Loaded";
import { ClusterLink, ServiceLink } from "../components/Names";
import { Message, State, toneOf, type StateName } from "../components/State";
import { Ago, Due } from "../components/Time";
import { command, serviceArgument } from "../model/commands";
import { percent, plural, sentence } from "../model/format";
import { byUrgency, progressOf, stuckOn, wavesOf, type Wave } from "../model/waves";

/** Further rollouts are found with the filter. */
const MAX_SHOWN = 30;

const STATES: Record<RolloutState, [StateName, string]> = {
  pending: ["info", "Pending"],
  waiting: ["info", "Waiting"],
  progressing: ["recovering", "Progressing"],
  succeeded: ["ok", "Succeeded"],
  failed: ["critical", "Failed"],
  aborted: ["warning", "Aborted"],
  unknown: ["unknown", "No revision"],
};

const MAX_WAITS = 3;

function Waits({ waits }: { waits: RolloutWait[] }) {
  return (
    <ul class="waits">
      {waits.slice(0, MAX_WAITS).map(({ cluster, why, until_ms }) => (
        <li key={cluster}>
          Waits for <ClusterLink name={cluster} />
          <small>
            {until_ms == null ? (
              why.split("; ")[0]
            ) : (
              <>
                the soak time ends <Due ms={until_ms} />
              </>
            )}
          </small>
        </li>
      ))}
      {waits.length > MAX_WAITS && <li>and for {waits.length - MAX_WAITS} more</li>}
    </ul>
  );
}

function Card({ row }: { row: RolloutCluster }) {
  const [state, word] = STATES[row.state];
  const hasCanary = row.state === "progressing" || !!row.canary_ratio;
  const isHeldByItself = row.held && row.waits_for.length === 0 && row.state !== "succeeded";
  return (
    <li class={`release tone-${toneOf(state)}`}>
      <p class="heading">
        <ClusterLink name={row.cluster} />
        {row.revision && <code>{row.revision}</code>}
      </p>
      <p>
        <State state={state}>{word}</State>{" "}
        {row.since_ms != null && (
          <small>
            <Ago ms={row.since_ms} />
          </small>
        )}
      </p>
      {hasCanary && (
        <p class="progress">
          <Bar value={row.canary_ratio} kind="work" />
          <small>The canary gets {percent(row.canary_ratio, 0)}</small>
        </p>
      )}
      {!row.reachable && <State state="unreachable">Unreachable; last known state</State>}
      {row.skipped && <State state="notice">Skipped</State>}
      {row.waits_for.length > 0 && <Waits waits={row.waits_for} />}
      {isHeldByItself && <small>{sentence(row.held)}</small>}
    </li>
  );
}

function WaveColumn({ wave, follows }: { wave: Wave; follows: boolean }) {
  const isHeld = wave.clusters.some(({ waits_for }) => waits_for.length > 0);
  return (
    <li class={["wave", follows && "follows", isHeld && "held"].filter(Boolean).join(" ")}>
      <h3>{wave.number == null ? "In no wave" : `Wave ${wave.number}`}</h3>
      <ul>
        {wave.clusters.map((row) => (
          <Card key={row.cluster} row={row} />
        ))}
      </ul>
    </li>
  );
}

function RolloutPanel({ rollout }: { rollout: Rollout }) {
  const waves = wavesOf(rollout);
  return (
    <Panel title={<ServiceLink name={rollout.service} />}>
      <ol class="waves" aria-label={`Waves of ${rollout.service}`}>
        {waves.map((wave, index) => (
          <WaveColumn key={wave.number} wave={wave} follows={waves[index - 1]?.number != null} />
        ))}
      </ol>
      {stuckOn(rollout).map(({ cluster, why }) => (
        <div class="stuck" key={cluster}>
          <Message state="warning">{why.split("; ")[0]}.</Message>
          <Command text={command("rollout", "skip", cluster, "--service", serviceArgument(rollout.service))}>
            To go on without {cluster}:
          </Command>
        </div>
      ))}
    </Panel>
  );
}

function summary(rollouts: Rollout[]): string {
  const count = (progress: string) => rollouts.filter((rollout) => progressOf(rollout) === progress).length;
  return `${plural(rollouts.length, "service")}: ${count("running")} in progress, ${count("stopped")} stopped.`;
}

function Rollouts({ rollouts }: { rollouts: Rollout[] }) {
  const shown = byUrgency(rollouts.filter(({ service }) => service.includes(filterText().trim())));
  return (
    <>
      <Title title="Rollouts">
        <p class="rollouts">
          {rollouts.length > 0
            ? summary(rollouts)
            : "No service has a Canary of Flagger or a Rollout of Argo Rollouts. Their releases appear here."}
        </p>
      </Title>
      {(rollouts.length > 5 || filterText()) && <Filter placeholder="Service" />}
      {shown.slice(0, MAX_SHOWN).map((rollout) => (
        <RolloutPanel key={rollout.service} rollout={rollout} />
      ))}
      {shown.length > MAX_SHOWN && <Note>The filter finds {shown.length - MAX_SHOWN} more.</Note>}
    </>
  );
}

export function RolloutsPage() {
  return (
    <Loaded answer={useApi("rollouts")} title="Rollouts">
      {(rollouts) => <Rollouts rollouts={rollouts} />}
    </Loaded>
  );
}
