// Generated from libs/dashboard/schema.json by `npm run build`. Do not edit.

/**
 * The effect of a fault.
 */
export type FaultLevel =
  /**
   * The object is rejected.
   */
  | "error"
  /**
   * The object is accepted.
   */
  | "warning";
/**
 * Whether an object is in force, worst first.
 */
export type ConfigState =
  /**
   * It is invalid. Its last valid version, if any, is in force.
   */
  | "rejected"
  /**
   * It is valid, and does not have its full effect.
   */
  | "waiting"
  /**
   * It has no faults.
   */
  | "in force";
/**
 * What an event is about.
 */
export type EventKind =
  /**
   * The health of a cluster or a link.
   */
  | "health"
  /**
   * The requests of a service have moved, or have nowhere to go.
   */
  | "failover"
  /**
   * A drain, an evacuation, a pin or a drill.
   */
  | "operation"
  /**
   * A policy was created, edited or deleted.
   */
  | "policy"
  /**
   * A new version of a service runs.
   */
  | "deploy"
  /**
   * A root certificate has changed.
   */
  | "trust"
  /**
   * A member or a join token.
   */
  | "federation"
  /**
   * Configuration is rejected.
   */
  | "config";
/**
 * A severity, lowest first.
 */
export type Level =
  /**
   * All is well.
   */
  | "ok"
  /**
   * A normal change.
   */
  | "info"
  /**
   * Planned work, or a recovery.
   */
  | "notice"
  /**
   * Something has failed, and requests are served.
   */
  | "warning"
  /**
   * Requests are lost.
   */
  | "critical";
/**
 * What moves traffic.
 */
export type ActivityKind =
  /**
   * The mesh itself, after a failure.
   */
  | "failover"
  /**
   * A drain of a cluster.
   */
  | "drain"
  /**
   * A drain of one service in a cluster.
   */
  | "evacuate"
  /**
   * A pin of a service to a cluster.
   */
  | "pin"
  /**
   * A simulated failure of a cluster.
   */
  | "drill";
/**
 * The role of a member in Raft.
 */
export type MemberRole =
  /**
   * It orders the changes.
   */
  | "leader"
  /**
   * It votes.
   */
  | "voter"
  /**
   * It gets the log and does not vote.
   */
  | "learner";
/**
 * What makes a request good.
 */
export type ObjectiveKind =
  /**
   * It does not fail.
   */
  | "availability"
  /**
   * It is answered in time.
   */
  | "latency";
/**
 * The state of an objective.
 */
export type ObjectiveState =
  /**
   * The error budget lasts.
   */
  | "ok"
  /**
   * The error budget is used too fast.
   */
  | "burning"
  /**
   * There were no requests.
   */
  | "unknown";
/**
 * The state of a service, worst first.
 */
export type ServiceState =
  /**
   * Some clients have no cluster for it, or most requests fail.
   */
  | "failing"
  /**
   * More than 5 % of its requests fail, or its pods decline requests.
   */
  | "degraded"
  /**
   * Requests have left a cluster because of a failure.
   */
  | "failed over"
  /**
   * Requests return to a cluster.
   */
  | "recovering"
  /**
   * An operation moves requests off a cluster.
   */
  | "draining"
  /**
   * No cluster that has it reports.
   */
  | "unknown"
  /**
   * Requests go where its policy prefers.
   */
  | "healthy";
/**
 * What operators have done to a cluster.
 */
export type AdminState =
  /**
   * Nothing.
   */
  | "active"
  /**
   * Its traffic is being moved.
   */
  | "draining"
  /**
   * Its traffic has been moved, by a drain or a drill.
   */
  | "drained";
/**
 * The health of a cluster.
 */
export type Health =
  /**
   * Its path and its heartbeats hold.
   */
  | "healthy"
  /**
   * It is back, and traffic returns gradually.
   */
  | "recovering"
  /**
   * It serves requests without its control plane or its federation member.
   */
  | "degraded"
  /**
   * The observer has no path to it, but it is not known to be down.
   */
  | "unreachable"
  /**
   * No cluster hears it.
   */
  | "down"
  /**
   * It has not been seen yet.
   */
  | "unknown";
/**
 * The state of a link.
 */
export type LinkState =
  /**
   * A tunnel is up.
   */
  | "up"
  /**
   * No tunnel answers.
   */
  | "lost"
  /**
   * Its cluster does not report.
   */
  | "unknown";
/**
 * Whether a cluster serves a public name.
 */
export type PublicNameState =
  /**
   * Its ingress names itself, in at least some answers.
   */
  | "serving"
  /**
   * A drain or a drill has moved all of its visitors.
   */
  | "drained"
  /**
   * Its ingress cannot serve the host.
   */
  | "failing"
  /**
   * It is down, or none of its ingresses answers for the name.
   */
  | "silent"
  /**
   * Its control plane does not report. Its ingress may well serve.
   */
  | "unknown";
/**
 * The kind of a problem. Causes come before their consequences.
 */
export type ProblemKind =
  /**
   * The gateways of a cluster have new addresses, which no other cluster knows.
   */
  | "addressChanged"
  /**
   * The disk of a control plane or a federation member is full.
   */
  | "diskFull"
  /**
   * The other clusters have gone on without a cluster.
   */
  | "takenOver"
  /**
   * A federation member has lost its state, although its cluster belongs to a mesh.
   */
  | "lostMesh"
  /**
   * A cluster cannot start or join the mesh that its configuration names.
   */
  | "joinFailing"
  /**
   * A copy of a cluster runs beside it.
   */
  | "copied"
  /**
   * The clock of a cluster differs from the others.
   */
  | "wrongClock"
  /**
   * The certificate authority of a cluster has expired.
   */
  | "authorityExpired"
  /**
   * The certificates of a cluster have a root that the mesh does not know.
   */
  | "reinstalled"
  /**
   * No gateway of a cluster is connected to its control plane.
   */
  | "noGateway"
  /**
   * A cluster serves without its control plane or its federation member.
   */
  | "degraded"
  /**
   * No tunnel to a cluster answers.
   */
  | "noPath"
  /**
   * Clients need a service of another cluster, but neither cluster has an address, and none gives them transit.
   */
  | "needsTransit"
  /**
   * A control plane has been silent for so long that the certificates of its cluster run out.
   */
  | "certificatesExpiring"
  /**
   * Clients or servers do not read their streams.
   */
  | "stalledStreams"
  /**
   * A link comes and goes.
   */
  | "flapping"
  /**
   * The tunnels of a cluster arrive, but its published address does not answer.
   */
  | "cannotDial"
  /**
   * UDP does not pass, in one direction or both.
   */
  | "udpBlocked"
  /**
   * UDP carries far less than TCP.
   */
  | "udpThrottled"
  /**
   * TCP does not pass.
   */
  | "tcpBlocked"
  /**
   * A link drops large packets without saying so.
   */
  | "largePacketsLost"
  /**
   * A third cluster carries the link.
   */
  | "transit"
  /**
   * A link loses packets.
   */
  | "packetLoss"
  /**
   * The round trip of a link is far above what it was.
   */
  | "roundTripRose"
  /**
   * A link is full.
   */
  | "congested"
  /**
   * A federation member is not connected, is excluded, or does not follow the log.
   */
  | "notReplicating"
  /**
   * The states of two federation members have differed for some time.
   */
  | "diverged"
  /**
   * The federation cannot commit changes.
   */
  | "noQuorum"
  /**
   * No cluster serves a single-active service: its switchover is unfinished, or its active cluster is lost.
   */
  | "noActiveCluster"
  /**
   * A single-active service may have two primaries: several clusters have ready endpoints, or were active at once.
   */
  | "twoPrimaries"
  /**
   * A cluster may accept connections to a single-active service while it is a standby.
   */
  | "standbyOpen"
  /**
   * Requests or connections keep going to a cluster that the constraints of their service rule out.
   */
  | "residencyBroken"
  /**
   * Requests have moved to a cluster that lacks a guard of their service.
   */
  | "unprotected"
  /**
   * A policy that protects something is invalid, so it does not apply as written.
   */
  | "policyRejected"
  /**
   * A cluster cannot use the certificate authority or a revocation list in `cacerts`, or such a list has expired.
   */
  | "authorityRefused"
  /**
   * A proxy cannot load or run something that should restrict requests.
   */
  | "guardFailing"
  /**
   * A certificate of an ingress is missing, is not valid now, or does not cover its host.
   */
  | "publicCertificateInvalid"
  /**
   * No listed cluster serves a public name.
   */
  | "publicNameUnserved"
  /**
   * A listed cluster does not answer for a public zone, cannot serve one of its hosts, or has other values.
   */
  | "publicNameDegraded"
  /**
   * A program keeps crashing, or a job has failed.
   */
  | "programFailing"
  /**
   * An application has stopped answering, or its answers come after their callers have given up.
   */
  | "hanging"
  /**
   * More requests wait for an application than it works on, so its sidecars decline some.
   */
  | "overloaded"
  /**
   * A cluster answers requests for a service with errors, or sidecars decline requests because of errors.
   */
  | "errors"
  /**
   * The proxies of a service deny a caller.
   */
  | "denied"
  /**
   * An application answers a caller with 4xx.
   */
  | "rejected"
  /**
   * Requests cannot spill to a cluster, because it denies or rejects them.
   */
  | "spillRefused"
  /**
   * A service answers far more slowly than before, or than in other clusters.
   */
  | "slow"
  /**
   * Requests have left a cluster because its endpoints are unready, fail or are slow.
   */
  | "unhealthy"
  /**
   * The requests of a caller keep failing, and no other problem names their service.
   */
  | "requestsFail"
  /**
   * The mesh has ended open connections.
   */
  | "connectionsReset"
  /**
   * Clusters export one service with different ports.
   */
  | "portsDiffer"
  /**
   * TCP carries a link, and the kernel of a gateway lacks BBR.
   */
  | "noBbr"
  /**
   * A gateway is short of CPU time, and a heavy link of it has no lanes.
   */
  | "gatewayBusy"
  /**
   * The certificate authority of a cluster expires within 30 days, and is in the last quarter of its life.
   */
  | "authorityExpiring"
  /**
   * A certificate of an ingress is in the last sixth of its life.
   */
  | "publicCertificateExpiring"
  /**
   * One of several clusters has the only vote.
   */
  | "singleVoter"
  /**
   * A gateway waits to stop until another cluster reaches its successor.
   */
  | "gatewayLeaving"
  /**
   * After a failover, a standby would fail requests that succeed today.
   */
  | "standbyFails"
  /**
   * After a failover, a standby would admit requests that are refused today.
   */
  | "standbyUnprotected"
  /**
   * A kind of a later release.
   */
  | "other";
/**
 * What an operation does.
 */
export type OperationKind =
  /**
   * Moves all traffic off a cluster.
   */
  | "drain"
  /**
   * Moves one service off a cluster.
   */
  | "evacuate"
  /**
   * Sends all requests for a service to one cluster.
   */
  | "pin"
  /**
   * Drains a cluster at once, and stops if requests fail.
   */
  | "drill";
/**
 * The state of a program, worst first.
 */
export type ProgramState =
  /**
   * It has ended with an error, and is not started again.
   */
  | "failed"
  /**
   * It ends with an error soon after each start, or its sidecar does.
   */
  | "crashing"
  /**
   * A user has killed it.
   */
  | "stopped"
  /**
   * It is about to start, or waits for the programs that it depends on.
   */
  | "starting"
  /**
   * It runs.
   */
  | "running"
  /**
   * It has done its work.
   */
  | "completed"
  /**
   * Its cluster does not report, or this is a state of a later release.
   */
  | "unknown";
/**
 * The state of a scenario, of a service in it, or of a finding. The worst comes first.
 */
export type ReadinessState =
  /**
   * Requests that succeed today would fail.
   */
  | "loss"
  /**
   * Requests that are refused today would pass.
   */
  | "unprotected"
  /**
   * Something is not known.
   */
  | "unchecked"
  /**
   * There is a loss, which its owner has accepted.
   */
  | "accepted"
  /**
   * It is ready, with a remark such as a difference that may be intended.
   */
  | "notice"
  /**
   * It is ready.
   */
  | "ready";
/**
 * What a forecast rests on. The worst comes first.
 */
export type Grade =
  /**
   * Requests would fail, or would pass without a protection that they have today.
   */
  | "fails"
  /**
   * Nothing shows that the standby would serve the requests.
   */
  | "unknown"
  /**
   * The configuration would admit the calls, and no measurement speaks against it.
   */
  | "checked"
  /**
   * The standby has lately served the real calls.
   */
  | "proven";
/**
 * How far a revision has come in a cluster.
 */
export type RolloutState =
  /**
   * Its controller has not begun.
   */
  | "pending"
  /**
   * Its controller waits for permission.
   */
  | "waiting"
  /**
   * Its controller moves traffic to it.
   */
  | "progressing"
  /**
   * It was promoted.
   */
  | "succeeded"
  /**
   * It was rolled back.
   */
  | "failed"
  /**
   * It was rolled back because it has failed in another cluster.
   */
  | "aborted"
  /**
   * The cluster publishes no revision.
   */
  | "unknown";
/**
 * The kind of a step.
 */
export type HopKind =
  /**
   * The proxy of the client.
   */
  | "client"
  /**
   * The lookup of the service's name.
   */
  | "name"
  /**
   * The priorities of clusters, or a rate limit.
   */
  | "decision"
  /**
   * The route that matched.
   */
  | "route"
  /**
   * A connection through the gateways is opened, or taken from the pool.
   */
  | "gateway"
  /**
   * One way between two clusters, estimated as half the round trip of the tunnel.
   */
  | "link"
  /**
   * The endpoint with its proxy.
   */
  | "server"
  /**
   * The response, or the reason why there is none.
   */
  | "answer";
/**
 * What a certificate of a trust bundle does.
 */
export type RootRole =
  /**
   * It signs new certificates.
   */
  | "signing"
  /**
   * It signs once the other clusters have had time to accept it.
   */
  | "announced"
  /**
   * It is trusted until the certificates that it signed have expired.
   */
  | "retiring";

/**
 * The body of each route.
 */
export interface Api {
  cancellation: Cancellation;
  config: ConfigObject[];
  error: ApiError;
  events: Event[];
  failover: Failover;
  federation: Federation;
  graph: Graph;
  mesh: Mesh;
  operation_cancelled: OperationCancelled;
  operation_request: OperationRequest;
  operation_started: OperationStarted;
  programs: Program[];
  readiness: Readiness;
  rollouts: Rollout[];
  service: ServiceDetail;
  services: Service[];
  session: Session;
  simulate: SimulationPage;
  token_revoked: TokenRevoked;
  trace: Trace;
  trace_request: TraceRequest;
  traffic: Costs;
  trust: Trust;
}
/**
 * The optional body of a cancellation.
 */
export interface Cancellation {
  /**
   * The reason, for the history.
   */
  reason?: string | null;
}
/**
 * An object of the configuration of a cluster.
 */
export interface ConfigObject {
  /**
   * When control saw it change.
   */
  changed_ms: number | null;
  /**
   * The cluster that has it.
   */
  cluster: string;
  /**
   * The lines around its first fault.
   */
  excerpt: Excerpt | null;
  /**
   * Its faults.
   */
  faults: Fault[];
  /**
   * Its kind; `File` if no object can be read.
   */
  kind: string;
  /**
   * When control first saw the version that is in force instead.
   */
  last_good_ms: number | null;
  /**
   * `namespace/name`, or the name of the file.
   */
  name: string;
  /**
   * What is in force instead.
   */
  note: string | null;
  /**
   * Its file, or its name at the API server.
   */
  source: string;
  /**
   * Whether it is in force.
   */
  state: ConfigState;
}
/**
 * Lines of a source.
 */
export interface Excerpt {
  /**
   * The number of the first line.
   */
  from: number;
  /**
   * The lines.
   */
  text: string;
}
/**
 * A fault of an object.
 */
export interface Fault {
  /**
   * The path of its field.
   */
  field: string;
  /**
   * What to do; empty if the reason says it.
   */
  fix: string;
  /**
   * Its effect.
   */
  level: FaultLevel;
  /**
   * Its line, from 1.
   */
  line: number | null;
  /**
   * What is wrong.
   */
  reason: string;
}
/**
 * The body of a response with a status of 400 or above.
 */
export interface ApiError {
  /**
   * What failed, and why.
   */
  error: string;
  /**
   * What to do; empty if `error` says it.
   */
  remedy: string;
}
/**
 * Something that happened in the mesh.
 */
export interface Event {
  /**
   * When it began.
   */
  at_ms: number;
  /**
   * Who did it.
   */
  by: string | null;
  /**
   * The cluster that it concerns.
   */
  cluster: string | null;
  /**
   * What it is about.
   */
  kind: EventKind;
  /**
   * Its severity; never `ok`.
   */
  level: Level;
  /**
   * A short label for plots; `null` if plots leave it out.
   */
  mark: string | null;
  /**
   * The service that it concerns.
   */
  service: string | null;
  /**
   * What happened.
   */
  text: string;
  /**
   * When it ended. Absent for a moment; `null` while it goes on.
   */
  until_ms?: number | null;
  /**
   * The reason.
   */
  why: string;
}
/**
 * What is in force.
 */
export interface Failover {
  /**
   * The failovers and operations.
   */
  activities: Activity[];
  /**
   * The FailoverPolicies of all clusters.
   */
  policies: Policy[];
}
/**
 * A failover or an operation.
 */
export interface Activity {
  /**
   * Who started it.
   */
  by: string | null;
  /**
   * The cluster that traffic leaves or, for a pin, goes to.
   */
  cluster: string;
  /**
   * More about it.
   */
  detail: string;
  /**
   * When all traffic has moved.
   */
  done_ms: number | null;
  /**
   * When it expires.
   */
  ends_ms: number | null;
  /**
   * The name of the operation, or `failover-` and the cluster.
   */
  id: string;
  /**
   * Its kind.
   */
  kind: ActivityKind;
  /**
   * True if the operation is not in the federation's log yet.
   */
  local: boolean;
  /**
   * The number of services whose requests move.
   */
  moved_services: number;
  /**
   * What ends it.
   */
  next: string;
  /**
   * The cluster in which the operation was started, and can be cancelled.
   */
  origin: string | null;
  /**
   * How far it is, 0 to 1.
   */
  progress: number;
  /**
   * The reason that they gave.
   */
  reason: string;
  /**
   * The service; `null` for all.
   */
  service: string | null;
  /**
   * When it began.
   */
  since_ms: number;
  /**
   * The services that cannot move.
   */
  stuck: Stuck[];
  /**
   * What is done.
   */
  title: string;
  /**
   * The clusters that take them.
   */
  to: string[];
  /**
   * The zone of the cluster that is drained; `null` for the whole cluster.
   */
  zone: string | null;
}
/**
 * A service that cannot move.
 */
export interface Stuck {
  /**
   * `namespace/name`.
   */
  service: string;
  /**
   * The reason.
   */
  why: string;
}
/**
 * A FailoverPolicy in words.
 */
export interface Policy {
  /**
   * The cluster that has the object.
   */
  cluster: string;
  /**
   * How traffic returns.
   */
  failback: string;
  /**
   * Its triggers.
   */
  leaves_when: string;
  /**
   * Its limits.
   */
  limits: string;
  /**
   * `namespace/name`.
   */
  name: string;
  /**
   * Its tiers.
   */
  priorities: string[];
  /**
   * The services to which it applies in some cluster.
   */
  services: string[];
  /**
   * `in force`, or `unused` if it applies to no service.
   */
  state: string;
  /**
   * Where requests go that a pod declines, and what happens if all pods do.
   */
  when_declined: string;
  /**
   * What happens without a healthy endpoint.
   */
  when_nothing: string;
}
/**
 * The federation, as the member of the answering cluster knows it.
 */
export interface Federation {
  /**
   * The last changes, newest first.
   */
  changes: Change[];
  /**
   * The cluster of the Raft leader.
   */
  leader: string | null;
  /**
   * The members.
   */
  members: Member[];
  /**
   * The votes.
   */
  quorum: Quorum;
  /**
   * The highest log index that a member has applied.
   */
  revision: number;
  /**
   * The Raft term.
   */
  term: number;
  /**
   * The join tokens that can still be used.
   */
  tokens: Token[];
}
/**
 * A change of members, operators or tokens.
 */
export interface Change {
  /**
   * When it was applied.
   */
  at_ms: number;
  /**
   * Who made it.
   */
  by: string;
  /**
   * The cluster that it concerns.
   */
  cluster: string;
  /**
   * Its number in the history of these changes.
   */
  revision: number;
  /**
   * What changed.
   */
  text: string;
}
/**
 * A member of the federation.
 */
export interface Member {
  /**
   * The address at which other members reach it.
   */
  address: string;
  /**
   * The last log index that it has. Its lag is the distance to `revision`.
   */
  applied: number | null;
  /**
   * Its cluster.
   */
  cluster: string;
  /**
   * True if the answering member has a session with it, or is this member.
   *
   * @default false
   */
  connected: boolean;
  /**
   * The last contact.
   */
  heard_ms: number | null;
  /**
   * True if the cluster is an operator of the mesh.
   */
  operator: boolean;
  /**
   * Why it does not replicate, if the answering member knows a reason.
   *
   * @default null
   */
  problem: string | null;
  /**
   * Its role.
   */
  role: MemberRole;
  /**
   * The release of its cluster.
   */
  version: string;
}
/**
 * The votes of the federation.
 */
export interface Quorum {
  /**
   * The votes that a change needs.
   */
  needed: number;
  /**
   * True if changes can be committed.
   */
  reached: boolean;
  /**
   * The members that vote.
   */
  voters: number;
}
/**
 * A join token, without its secret.
 */
export interface Token {
  /**
   * When it expires.
   */
  expires_ms: number;
  /**
   * The cluster that may join with it.
   */
  for_cluster: string | null;
  /**
   * Its id.
   */
  id: string;
  /**
   * The cluster that issued it.
   */
  issued_by: string;
  /**
   * When it was issued.
   */
  issued_ms: number | null;
}
/**
 * Who calls whom.
 */
export interface Graph {
  /**
   * The calls.
   */
  edges: Call[];
  /**
   * As `GET services`.
   */
  services: Service[];
}
/**
 * The requests and the TCP connections of one client to one service.
 */
export interface Call {
  /**
   * Requests a second by the cluster of the client.
   */
  clients: {
    [k: string]: number;
  };
  /**
   * The requests that leave their cluster.
   */
  crossing: Crossing[];
  /**
   * What happens on its TCP connections. It is `null` if there are none, or if their proxies run a release up to 0.5.
   *
   * @default null
   */
  exchanges: Exchanges | null;
  /**
   * Those without a response, with a 5xx or with an equivalent gRPC status.
   */
  failed_rps: number | null;
  /**
   * The client's service. For a workload without one it is `namespace/service account`, which is not among the
   * services. `other` stands for the clients beyond the limit of a summary.
   */
  from: string;
  /**
   * The median latency.
   */
  p50_ms: number | null;
  /**
   * The 90th percentile.
   */
  p90_ms: number | null;
  /**
   * The 99th percentile.
   */
  p99_ms: number | null;
  /**
   * All requests.
   */
  rps: number | null;
  /**
   * True if all of them are TCP connections.
   */
  tcp: boolean;
  /**
   * The service that is called.
   */
  to: string;
}
/**
 * Requests from one cluster to another.
 */
export interface Crossing {
  /**
   * The cluster of the clients.
   */
  from: string;
  /**
   * The requests.
   */
  rps: number;
  /**
   * The cluster of the servers.
   */
  to: string;
}
/**
 * The exchanges on TCP connections. An exchange begins with the client's first bytes after the server's last ones, and the
 * server's next bytes answer it. One that is not answered is no failure, because some protocols never answer.
 */
export interface Exchanges {
  /**
   * The exchanges a second whose connection ends after the client has waited for 250 ms or more.
   */
  abandoned_per_second: number;
  /**
   * The connections that leave their cluster.
   */
  crossing: ExchangeCrossing[];
  /**
   * The open connections, including idle ones.
   */
  open_connections: number;
  /**
   * The median time to the first byte of an answer.
   */
  p50_ms: number | null;
  /**
   * The 90th percentile.
   */
  p90_ms: number | null;
  /**
   * The 99th percentile.
   */
  p99_ms: number | null;
  /**
   * The exchanges that begin in a second.
   */
  per_second: number;
  /**
   * Those of them whose client has waited for 250 ms or more, and still waits.
   */
  waiting_connections: number;
}
/**
 * TCP connections from one cluster to another.
 */
export interface ExchangeCrossing {
  /**
   * The cluster of the clients.
   */
  from: string;
  /**
   * The open connections.
   */
  open_connections: number;
  /**
   * The exchanges that begin in a second.
   */
  per_second: number;
  /**
   * The cluster of the servers.
   */
  to: string;
}
/**
 * A service in all clusters.
 */
export interface Service {
  /**
   * The declared capacity of its healthy endpoints.
   */
  capacity_rps: number | null;
  /**
   * The clusters that have it.
   */
  clusters: {
    [k: string]: ServiceInCluster;
  };
  /**
   * `all`, `none`, or names of clusters with commas between them.
   */
  exported_to: string;
  /**
   * Those without a response, with a 5xx or with an equivalent gRPC status.
   */
  failed_rps: number | null;
  /**
   * The state in words; empty if there is nothing to say.
   */
  note: string;
  /**
   * Its service level objectives.
   */
  objectives: Objective[];
  /**
   * The median latency.
   */
  p50_ms: number | null;
  /**
   * The 90th percentile.
   */
  p90_ms: number | null;
  /**
   * The 99th percentile.
   */
  p99_ms: number | null;
  /**
   * Its FailoverPolicy, as `namespace/name`; `null` for the default.
   */
  policy: string | null;
  /**
   * All requests.
   */
  rps: number | null;
  /**
   * `namespace/name`.
   */
  service: string;
  /**
   * Its state.
   */
  state: ServiceState;
}
/**
 * A service in one cluster.
 */
export interface ServiceInCluster {
  /**
   * The same before the current failover or operation.
   */
  before_rps: number | null;
  /**
   * The declared capacity of the healthy endpoints.
   */
  capacity_rps: number | null;
  /**
   * The endpoints that may get requests.
   */
  healthy: number | null;
  /**
   * The requests served there.
   */
  rps: number | null;
  /**
   * All endpoints, as last known.
   */
  total: number;
}
/**
 * A service level objective.
 */
export interface Objective {
  /**
   * How fast the error budget is used.
   */
  burn_rates: BurnRate[];
  /**
   * What makes a request good.
   */
  kind: ObjectiveKind;
  /**
   * Its name.
   */
  name: string;
  /**
   * Its state.
   */
  state: ObjectiveState;
  /**
   * The part of requests that must be good.
   */
  target_ratio: number;
  /**
   * The latency up to which a request is good.
   */
  threshold_ms: number | null;
}
/**
 * How fast an error budget is used.
 */
export interface BurnRate {
  /**
   * The part of bad requests, divided by the part that the objective allows.
   */
  rate: number | null;
  /**
   * The period that is measured.
   */
  window_ms: number;
}
/**
 * The state of the whole mesh.
 */
export interface Mesh {
  /**
   * The failovers and operations in force.
   */
  activities: Activity[];
  /**
   * When it answers.
   */
  at_ms: number;
  /**
   * What needs a person soon.
   */
  attention: Attention[];
  /**
   * All clusters, west to east as far as the names of their regions tell.
   */
  clusters: Cluster[];
  /**
   * The links, once for each direction.
   */
  links: Link[];
  /**
   * The mesh's domain.
   */
  mesh: string;
  /**
   * The cluster that answers.
   */
  observer: string;
  /**
   * The machines among them that are off or asleep, and that no other cluster depends on. Their health is `unknown`.
   */
  offline?: string[];
  /**
   * The zones that ingresses serve, that of the answering cluster first.
   */
  public_zones?: PublicZone[];
  /**
   * False if the federation cannot commit changes. Traffic goes on.
   */
  quorum: boolean;
  /**
   * The situation in words.
   */
  summary: Situation;
  /**
   * The requests of all clusters that report.
   */
  totals: Totals;
  /**
   * Requests by the cluster of the client and of the server. Pairs without any are left out.
   */
  traffic: Traffic[];
}
/**
 * Something that needs a person.
 */
export interface Attention {
  /**
   * When it is due.
   */
  at_ms: number | null;
  /**
   * Its severity.
   */
  level: Level;
  /**
   * The page with the details: `config`, `trust`, `federation` or `services`.
   */
  page: string;
  /**
   * What it is.
   */
  text: string;
}
/**
 * A cluster.
 */
export interface Cluster {
  /**
   * What operators have done to it.
   */
  admin: AdminState;
  /**
   * The same before the current failover or operation; `null` without one.
   */
  before_rps: number | null;
  /**
   * The declared capacity of its services. Those without one count as being as full as the others.
   */
  capacity_rps: number | null;
  /**
   * Its endpoints.
   */
  endpoints: EndpointCount;
  /**
   * Its gateways.
   */
  gateways: Gateway[];
  /**
   * Its health, from what all observers see.
   */
  health: Health;
  /**
   * Its name.
   */
  name: string;
  /**
   * Its sidecars and ambient pods.
   */
  proxies: ProxyCount;
  /**
   * Its region.
   */
  region: string;
  /**
   * When its last summary arrived.
   */
  reported_ms: number | null;
  /**
   * False if its summaries have stopped, or if its release sends none.
   */
  reporting: boolean;
  /**
   * The requests that it serves.
   */
  rps: number | null;
  /**
   * Its health as each other cluster sees it.
   */
  seen_by: Observation[];
  /**
   * Since when it has this health.
   */
  since_ms: number;
  /**
   * Its release; empty if it does not publish one.
   */
  version: string;
  /**
   * The part of its normal traffic that it may get, 0 to 1.
   */
  weight: number;
  /**
   * The reason for its health.
   */
  why: string;
  /**
   * The zones of its workloads.
   */
  zones: string[];
}
/**
 * The number of endpoints.
 */
export interface EndpointCount {
  /**
   * Those that may get requests.
   */
  healthy: number | null;
  /**
   * All of them, as last known.
   */
  total: number;
}
/**
 * A gateway, or an address of several.
 */
export interface Gateway {
  /**
   * The addresses of its cluster's gateways, with commas between them.
   */
  address: string;
  /**
   * Its name; empty if not known.
   */
  name: string;
}
/**
 * The number of sidecars and ambient pods.
 */
export interface ProxyCount {
  /**
   * Those that have accepted the current configuration.
   */
  in_sync: number | null;
  /**
   * All of them, as last known.
   */
  total: number;
}
/**
 * The health of a cluster as another one sees it.
 */
export interface Observation {
  /**
   * What it sees.
   */
  health: Health;
  /**
   * The other cluster.
   */
  observer: string;
  /**
   * The reason.
   */
  why: string;
}
/**
 * The tunnels from one cluster to another.
 */
export interface Link {
  /**
   * The bytes of connections in this direction.
   */
  bytes_per_second: number | null;
  /**
   * What is wrong with it, the most harmful first.
   *
   * @default []
   */
  findings: LinkFinding[];
  /**
   * The cluster that measures.
   */
  from: string;
  /**
   * Lost packets.
   */
  loss_ratio: number | null;
  /**
   * The round trip.
   */
  rtt_ms: number | null;
  /**
   * Since when it has this state.
   */
  since_ms: number | null;
  /**
   * The state.
   */
  state: LinkState;
  /**
   * The other one.
   */
  to: string;
  /**
   * What carries new connections: `quic`, `tcp`, `transit`, or empty without a tunnel.
   */
  transport: string;
  /**
   * Why the transport is not QUIC; empty if it is.
   *
   * @default ""
   */
  transport_reason: string;
  /**
   * Since when it has this transport.
   *
   * @default null
   */
  transport_since_ms: number | null;
  /**
   * The cluster that gives transit.
   *
   * @default null
   */
  via: string | null;
}
/**
 * What a cluster finds wrong with its link to another one, also while the link is up.
 */
export interface LinkFinding {
  /**
   * The name of a kind of problem. Later releases may add more.
   */
  kind: string;
  /**
   * A sentence that names the other cluster.
   */
  message: string;
}
/**
 * A zone that is delegated to the ingresses of some clusters.
 */
export interface PublicZone {
  /**
   * One for each listed cluster.
   */
  name_servers: NameServer[];
  /**
   * Its names.
   */
  names: PublicName[];
  /**
   * How long resolvers may keep an answer.
   */
  ttl_ms: number;
  /**
   * Its name, without a final dot.
   */
  zone: string;
}
/**
 * The ingress of a listed cluster.
 */
export interface NameServer {
  /**
   * The addresses that visitors get for it, or the name of its load balancer. It is empty if the cluster has published none.
   */
  addresses: string[];
  /**
   * The cluster.
   */
  cluster: string;
  /**
   * The name in its NS record.
   */
  name: string;
}
/**
 * A name in a public zone.
 */
export interface PublicName {
  /**
   * What each listed cluster does with it.
   */
  clusters: PublicNameCluster[];
  /**
   * The host whose health decides.
   */
  host: string;
  /**
   * The whole name.
   */
  name: string;
}
/**
 * One listed cluster, for one name.
 */
export interface PublicNameCluster {
  /**
   * The cluster.
   */
  cluster: string;
  /**
   * Why it does not serve all of its visitors; else empty.
   */
  reason: string;
  /**
   * The part of its own answers that name it, while it serves.
   */
  share_ratio: number;
  /**
   * Whether it serves the name.
   */
  state: PublicNameState;
}
/**
 * The situation of the mesh in words.
 */
export interface Situation {
  /**
   * The consequences.
   */
  detail: string;
  /**
   * One or two short sentences.
   */
  headline: string;
  /**
   * The harm to requests; never `info`.
   */
  level: Level;
  /**
   * The causes, the most fundamental first; at most 20.
   *
   * @default []
   */
  problems: Problem[];
}
/**
 * One cause of trouble in the mesh.
 */
export interface Problem {
  /**
   * The services that may be the cause, the likeliest first, if the evidence does not decide between them.
   */
  candidates?: string[];
  /**
   * The service at the end of the chain of calls, if this problem only follows from the fault of that service. It is
   * listed under the problem of that service. Releases up to 0.5 send neither this nor the next two fields.
   */
  caused_by?: string | null;
  /**
   * The calls from the most affected entry to this problem's service, which is the last hop. Only a cause that harms
   * other services has a chain.
   */
  chain?: ChainHop[];
  /**
   * The cluster that it concerns. For a link, that is the far end.
   */
  cluster: string | null;
  /**
   * Its kind.
   */
  kind: ProblemKind;
  /**
   * Its severity: `notice` or `warning`.
   */
  level: Level;
  /**
   * The pods that decline requests, if it is one pod, or up to three among more. Releases up to 0.3 send neither this
   * nor the next two fields.
   *
   * @default []
   */
  pods: string[];
  /**
   * What to do; may be empty.
   */
  remedy: string;
  /**
   * The clusters that see it; empty if that does not matter.
   */
  seen_from: string[];
  /**
   * The service that it concerns.
   */
  service: string | null;
  /**
   * Since when the answering control plane has seen it.
   */
  since_ms: number;
  /**
   * The part of the declined clients' requests that each other cluster has taken over, 0 to 1.
   *
   * @default {}
   */
  spilled: {
    [k: string]: number;
  };
  /**
   * What is wrong, in a sentence. If several clusters see it, the sentence is that of the first.
   */
  text: string;
  /**
   * The zone, if it has all pods that decline requests.
   *
   * @default null
   */
  zone: string | null;
}
/**
 * A service on the way from an entry of the application to the cause of a problem.
 */
export interface ChainHop {
  /**
   * What has changed in these calls, such as `45 % fail, usually 0 %`. Empty for the first hop.
   */
  change: string;
  /**
   * The cluster in which it runs.
   */
  cluster: string;
  /**
   * How the previous hop calls it: `http`, `grpc` or `tcp`. Empty for the first hop, and if it is not known.
   */
  protocol: string;
  /**
   * The service. The first hop may be a client that serves nothing, such as an ingress.
   */
  service: string;
}
/**
 * The requests of the whole mesh.
 */
export interface Totals {
  /**
   * Those without a response, with a 5xx or with an equivalent gRPC status.
   */
  failed_rps: number | null;
  /**
   * The median latency.
   */
  p50_ms: number | null;
  /**
   * The 90th percentile.
   */
  p90_ms: number | null;
  /**
   * The 99th percentile.
   */
  p99_ms: number | null;
  /**
   * All requests.
   */
  rps: number | null;
  /**
   * Their past values.
   */
  series: TotalSeries;
}
/**
 * Past values of the whole mesh, oldest first.
 */
export interface TotalSeries {
  /**
   * Failed requests.
   */
  failed_rps: (number | null)[];
  /**
   * The median latency.
   */
  p50_ms: (number | null)[];
  /**
   * The 90th percentile.
   */
  p90_ms: (number | null)[];
  /**
   * The 99th percentile.
   */
  p99_ms: (number | null)[];
  /**
   * All requests.
   */
  rps: (number | null)[];
  /**
   * The time of the first value.
   */
  start_ms: number;
  /**
   * The time between values.
   */
  step_ms: number;
}
/**
 * The requests from the clients in one cluster to the servers in one.
 */
export interface Traffic {
  /**
   * The requests before the current failover or operation.
   */
  before_rps: number | null;
  /**
   * Those without a response, with a 5xx or with an equivalent gRPC status.
   */
  failed_rps: number | null;
  /**
   * The cluster of the clients.
   */
  from: string;
  /**
   * The median latency.
   */
  p50_ms: number | null;
  /**
   * The 90th percentile.
   */
  p90_ms: number | null;
  /**
   * The 99th percentile.
   */
  p99_ms: number | null;
  /**
   * All requests.
   */
  rps: number | null;
  /**
   * The cluster of the servers.
   */
  to: string;
}
/**
 * An operation that was cancelled.
 */
export interface OperationCancelled {
  /**
   * The author in the history.
   */
  by: string;
  /**
   * The id of its activity.
   */
  id: string;
  /**
   * True if it has ended here, and its end is not in the federation's log yet.
   */
  local: boolean;
  /**
   * The clusters that may not know of its end yet.
   */
  still_active_in: string[];
}
/**
 * An operation to start. Its author is the user of the session.
 */
export interface OperationRequest {
  /**
   * The cluster.
   */
  cluster: string;
  /**
   * The time after which it ends by itself.
   */
  for_ms?: number | null;
  /**
   * What it does.
   */
  kind: OperationKind;
  /**
   * The time from full traffic to none, to drain or evacuate.
   */
  over_ms?: number | null;
  /**
   * The reason, for the history.
   */
  reason?: string | null;
  /**
   * `namespace/name`, to evacuate or pin.
   */
  service?: string | null;
}
/**
 * An operation that was started.
 */
export interface OperationStarted {
  /**
   * The clusters whose clients follow it.
   */
  applies_to: string[];
  /**
   * The author in the history.
   */
  by: string;
  /**
   * The id of its activity.
   */
  id: string;
  /**
   * True if it is in force here, and not in the federation's log yet.
   */
  local: boolean;
  /**
   * The clusters that do not have this one as an operator.
   */
  not_applied_to: string[];
  /**
   * Reasons why it has less effect than expected.
   */
  warnings: string[];
}
/**
 * One copy of a program of `isthmus run` or of a mesh file.
 */
export interface Program {
  /**
   * What its clients call, as `host:port`.
   *
   * @default []
   */
  addresses: string[];
  /**
   * Its cluster.
   *
   * @default ""
   */
  cluster: string;
  /**
   * How it has last ended, if it is crashing or has failed.
   *
   * @default null
   */
  failure: string | null;
  /**
   * Its unique name in its cluster.
   *
   * @default ""
   */
  name: string;
  /**
   * The service that it serves, as `namespace/name`; `null` if it has no ports.
   *
   * @default null
   */
  service: string | null;
  /**
   * Its state.
   *
   * @default "unknown"
   */
  state: ProgramState;
}
/**
 * What the loss of each cluster and of each region would do.
 */
export interface Readiness {
  /**
   * When it was computed.
   */
  at_ms: number;
  /**
   * Since when all clusters remember their calls; at most a week ago.
   */
  calls_since_ms: number | null;
  /**
   * The number of different calls of the last week that the clusters have checked.
   */
  checked_calls: number;
  /**
   * The columns of the matrix: the regions, and then the clusters, west to east.
   */
  scenarios: ReadinessScenario[];
  /**
   * The rows of the matrix: the services that are exported or have a finding, the worst first.
   */
  services: ServiceReadiness[];
}
/**
 * The loss of one cluster or region.
 */
export interface ReadinessScenario {
  /**
   * The clusters that are lost.
   */
  clusters: string[];
  /**
   * The findings, the worst first.
   */
  findings: ReadinessFinding[];
  /**
   * The worst grade among the services and the findings, apart from accepted losses. Releases up to 0.5 give none.
   *
   * @default null
   */
  grade: Grade | null;
  /**
   * The name of the cluster, or `region:NAME`.
   */
  name: string;
  /**
   * The number of further findings. The 20 worst of each service are listed.
   */
  omitted: number;
  /**
   * The worst state among the findings.
   */
  state: ReadinessState;
  /**
   * The grade of each service that the scenario affects, by `namespace/name`.
   *
   * @default {}
   */
  verdicts: {
    [k: string]: Verdict;
  };
}
/**
 * Something that a scenario would meet, or that could not be checked.
 */
export interface ReadinessFinding {
  /**
   * The reason with which the loss was accepted.
   */
  accepted: string | null;
  /**
   * The host of the call, with its port if that matters; may be empty.
   */
  call: string;
  /**
   * The workload that makes the call; may be empty.
   */
  caller: string;
  /**
   * The cluster that would get or send these requests, or that was not checked.
   */
  cluster: string | null;
  /**
   * Its cause, such as `noStandby`, `capacity` or `authorization`. Later releases may add causes.
   */
  kind: string;
  /**
   * The object that decides or is missing; may be empty.
   */
  object: string;
  /**
   * True in `GET readiness` if only a drain would meet it, because its callers would be down with their cluster.
   */
  only_if_drained: boolean;
  /**
   * What to do; may be empty.
   */
  remedy: string;
  /**
   * The cluster that has found it; `null` if it follows from the simulation alone.
   */
  reported_by: string | null;
  /**
   * The requests that would take this way, at the current rates; `null` if there are none now.
   */
  rps: number | null;
  /**
   * The service whose requests it affects; `null` if it may affect any.
   */
  service: string | null;
  /**
   * Its consequence; never `ready`.
   */
  state: ReadinessState;
  /**
   * What would happen, in a sentence without a full stop.
   */
  text: string;
}
/**
 * The grade of one service in one scenario.
 */
export interface Verdict {
  /**
   * Its grade.
   */
  grade: Grade;
  /**
   * True if it would fail or is unknown, and its owner has accepted that.
   */
  is_accepted: boolean;
  /**
   * The part of the week's peak load that the standby has served, 0 to 1; `null` unless it is proven.
   */
  peak_share: number | null;
  /**
   * When the standby last served the calls; `null` unless it is proven.
   */
  proven_at_ms: number | null;
  /**
   * What would give it a better grade; may be empty.
   */
  remedy: string;
  /**
   * Why it has this grade, in a sentence without a full stop.
   */
  text: string;
}
/**
 * A row of the matrix.
 */
export interface ServiceReadiness {
  /**
   * Its state by the name of the scenario. Scenarios that do not affect it are left out. The reasons are the findings
   * of the scenario that name this service, or no service.
   */
  cells: {
    [k: string]: ReadinessState;
  };
  /**
   * `namespace/name`.
   */
  service: string;
}
/**
 * The rollout of a service.
 */
export interface Rollout {
  /**
   * Its clusters, by wave and then by name.
   */
  clusters: RolloutCluster[];
  /**
   * `namespace/name`.
   */
  service: string;
}
/**
 * The rollout of a service in one cluster.
 */
export interface RolloutCluster {
  /**
   * The part of the requests that its canary gets.
   */
  canary_ratio: number | null;
  /**
   * The cluster.
   */
  cluster: string;
  /**
   * Why no release may start there, if that is so.
   */
  held: string | null;
  /**
   * False if this is only the last that is known of the cluster.
   */
  reachable: boolean;
  /**
   * Its current revision.
   */
  revision: string | null;
  /**
   * When it reached that state.
   */
  since_ms: number | null;
  /**
   * True if an operator has decided that a current revision does not wait for it.
   */
  skipped: boolean;
  /**
   * How far that revision has come.
   */
  state: RolloutState;
  /**
   * The clusters that hold its revision back.
   */
  waits_for: RolloutWait[];
  /**
   * Its wave, from 1.
   */
  wave: number | null;
}
/**
 * A cluster that holds a revision back.
 */
export interface RolloutWait {
  /**
   * The cluster.
   */
  cluster: string;
  /**
   * True if waiting alone will not end it: the cluster has failed the revision, cannot be reached, or publishes none.
   */
  stuck: boolean;
  /**
   * When the soak time ends.
   */
  until_ms: number | null;
  /**
   * Why it does.
   */
  why: string;
}
/**
 * A service with its past, its routes, its calls and its programs.
 */
export interface ServiceDetail {
  /**
   * What its clients call, as `host:port`. It is empty if no summary has the ports.
   *
   * @default []
   */
  addresses: string[];
  /**
   * The calls to it and from it.
   */
  calls: Edge[];
  /**
   * The declared capacity of its healthy endpoints.
   */
  capacity_rps: number | null;
  /**
   * The clusters that have it.
   */
  clusters: {
    [k: string]: ServiceInCluster;
  };
  /**
   * `all`, `none`, or names of clusters with commas between them.
   */
  exported_to: string;
  /**
   * Those without a response, with a 5xx or with an equivalent gRPC status.
   */
  failed_rps: number | null;
  /**
   * The state in words; empty if there is nothing to say.
   */
  note: string;
  /**
   * Its service level objectives.
   */
  objectives: Objective[];
  /**
   * The median latency.
   */
  p50_ms: number | null;
  /**
   * The 90th percentile.
   */
  p90_ms: number | null;
  /**
   * The 99th percentile.
   */
  p99_ms: number | null;
  /**
   * Its FailoverPolicy, as `namespace/name`; `null` for the default.
   */
  policy: string | null;
  /**
   * The programs that serve it. Pods are not listed.
   *
   * @default []
   */
  programs: Program[];
  /**
   * Where the requests of each cluster go.
   */
  routes: Route[];
  /**
   * All requests.
   */
  rps: number | null;
  /**
   * Its past.
   */
  series: ServiceSeries;
  /**
   * `namespace/name`.
   */
  service: string;
  /**
   * Its state.
   */
  state: ServiceState;
  /**
   * The calls to it and from it that use TCP, with their exchanges. `calls` has them too, without the exchanges.
   *
   * @default []
   */
  tcp_calls: Call[];
}
/**
 * The calls of one client to one service.
 */
export interface Edge {
  /**
   * Requests a second by the cluster of the client.
   */
  clients: {
    [k: string]: number;
  };
  /**
   * The requests that leave their cluster.
   */
  crossing: Crossing[];
  /**
   * Those without a response, with a 5xx or with an equivalent gRPC status.
   */
  failed_rps: number | null;
  /**
   * The client's service. For a workload without one it is `namespace/service account`, which is not among the
   * services. `other` stands for the clients beyond the limit of a summary.
   */
  from: string;
  /**
   * The median latency.
   */
  p50_ms: number | null;
  /**
   * The 90th percentile.
   */
  p90_ms: number | null;
  /**
   * The 99th percentile.
   */
  p99_ms: number | null;
  /**
   * All requests.
   */
  rps: number | null;
  /**
   * True if all of them are TCP connections.
   */
  tcp: boolean;
  /**
   * The service that is called.
   */
  to: string;
}
/**
 * Where the clients in one cluster send their requests for a service.
 */
export interface Route {
  /**
   * The cluster of the clients.
   */
  from: string;
  /**
   * What would change it; empty if nothing is wrong.
   */
  next: string;
  /**
   * The clusters that may be used, by priority.
   */
  places: Place[];
  /**
   * Why they go there.
   */
  reason: string;
  /**
   * Their requests.
   */
  rps: number | null;
}
/**
 * A cluster in a route.
 */
export interface Place {
  /**
   * Its name.
   */
  cluster: string;
  /**
   * The policy's limit on requests from all other clusters.
   */
  limit_rps: number | null;
  /**
   * The connections and long streams that are open there.
   *
   * @default 0
   */
  open_connections: number;
  /**
   * The 99th percentile of their latency.
   */
  p99_ms: number | null;
  /**
   * The number of its tier, from 1.
   */
  priority: number;
  /**
   * The requests that went there.
   */
  rps: number;
  /**
   * The part of the requests that goes there, 0 to 1.
   */
  share: number;
  /**
   * Those of them that another cluster had declined. `share` is before declines.
   *
   * @default 0
   */
  spilled_rps: number;
  /**
   * True if the clients have no path to it.
   */
  unreachable: boolean;
}
/**
 * Past values of a service, oldest first.
 */
export interface ServiceSeries {
  /**
   * Failed requests, with the refused ones.
   */
  failed_rps: (number | null)[];
  /**
   * The median latency.
   */
  p50_ms: (number | null)[];
  /**
   * The 90th percentile.
   */
  p90_ms: (number | null)[];
  /**
   * The 99th percentile.
   */
  p99_ms: (number | null)[];
  /**
   * Requests that no cluster could take.
   */
  refused_rps: (number | null)[];
  /**
   * Requests by the cluster that served them.
   */
  rps: {
    [k: string]: (number | null)[];
  };
  /**
   * The time of the first value.
   */
  start_ms: number;
  /**
   * The time between values.
   */
  step_ms: number;
}
/**
 * Who uses the page, and what that user may do.
 */
export interface Session {
  /**
   * The cluster that answers, in which operations are started and cancelled.
   */
  cluster: string;
  /**
   * The permission for each action.
   */
  permissions: Permissions;
  /**
   * The clusters in which a trace may start: this one, and those that have it as an operator.
   */
  trace_clusters: string[];
  /**
   * The proven name; `null` without a login.
   */
  user: string | null;
}
/**
 * The permission for each action.
 */
export interface Permissions {
  /**
   * To cancel an operation.
   */
  cancel: Permission;
  /**
   * To drain a cluster.
   */
  drain: Permission;
  /**
   * To start a drill.
   */
  drill: Permission;
  /**
   * To move one service off a cluster.
   */
  evacuate: Permission;
  /**
   * To pin a service to a cluster.
   */
  pin: Permission;
  /**
   * To revoke a join token.
   */
  revoke_token: Permission;
  /**
   * To send a traced request.
   */
  trace: Permission;
}
/**
 * Whether the user may do something.
 */
export interface Permission {
  /**
   * True if so.
   */
  allowed: boolean;
  /**
   * If not, what is missing.
   */
  missing: string | null;
}
/**
 * The answer of `GET simulate`: where requests would go, and what they would meet there.
 */
export interface SimulationPage {
  /**
   * The load of each cluster.
   */
  clusters: SimulatedCluster[];
  /**
   * As in the query.
   */
  down: string | null;
  /**
   * As in the query.
   */
  drained: string | null;
  /**
   * The direct and indirect clients of each service that would lose requests.
   */
  needed_by: {
    [k: string]: string[];
  };
  /**
   * Clusters whose clients ignore an operation that is started in the answering cluster, because it is not among
   * their operators. The simulation assumes that they follow it.
   */
  not_applied_to: string[];
  /**
   * The services that would get more requests in a cluster than their declared capacity there.
   */
  overloads: SimulatedOverload[];
  /**
   * As in the query.
   */
  pinned: string | null;
  /**
   * What they would meet.
   */
  readiness: ReadinessReport;
  /**
   * The routes that change, lose requests or stay in a drained cluster, also those without requests.
   */
  rows: SimulatedRoute[];
  /**
   * As in the query. With it, `clusters` has the loads and capacities of this service.
   */
  service: string | null;
  /**
   * Clusters that do not report. The requests of their clients are missing.
   */
  silent: string[];
  /**
   * The visitors that would use another ingress.
   */
  visitors: MovedVisitors[];
}
/**
 * The load of a cluster in a simulation.
 */
export interface SimulatedCluster {
  /**
   * The declared capacity of its services. Those without one count as being as full as the others.
   */
  capacity_rps: number | null;
  /**
   * Its name.
   */
  cluster: string;
  /**
   * The requests that it serves now.
   */
  now_rps: number | null;
  /**
   * Those that it would serve; `null` if it is down.
   */
  then_rps: number | null;
}
/**
 * A service above its capacity in a simulation.
 */
export interface SimulatedOverload {
  /**
   * Its declared capacity there.
   */
  capacity_rps: number;
  /**
   * The cluster.
   */
  cluster: string;
  /**
   * `namespace/name`.
   */
  service: string;
  /**
   * The requests that it would get there.
   */
  then_rps: number;
}
/**
 * What one scenario would meet.
 */
export interface ReadinessReport {
  /**
   * The findings, the worst first.
   */
  findings: ReadinessFinding[];
  /**
   * The worst grade among the services and the findings, apart from accepted losses. Releases up to 0.5 give none.
   *
   * @default null
   */
  grade: Grade | null;
  /**
   * The number of further findings. The 20 worst of each service are listed.
   */
  omitted: number;
  /**
   * The worst state among the findings.
   */
  state: ReadinessState;
  /**
   * The grade of each service that the scenario affects, by `namespace/name`.
   *
   * @default {}
   */
  verdicts: {
    [k: string]: Verdict;
  };
}
/**
 * The requests of one cluster to one service in a simulation.
 */
export interface SimulatedRoute {
  /**
   * The cluster of the clients.
   */
  from: string;
  /**
   * The part that each cluster serves now.
   */
  now: {
    [k: string]: number;
  };
  /**
   * The requests that would be refused.
   */
  refused_rps: number;
  /**
   * Their requests.
   */
  rps: number;
  /**
   * `namespace/name`.
   */
  service: string;
  /**
   * True if they stay in a drained cluster, because no other can serve them.
   */
  stays: boolean;
  /**
   * The part that each would serve; empty if the requests have nowhere to go.
   */
  then: {
    [k: string]: number;
  };
  /**
   * The requests that they would send. The calls of a service move with its requests.
   */
  then_rps: number;
}
/**
 * Where the visitors of an ingress would go.
 */
export interface MovedVisitors {
  /**
   * The cluster that is down or drained.
   */
  from: string;
  /**
   * The public host.
   */
  host: string;
  /**
   * Their requests.
   */
  rps: number;
  /**
   * The nearest cluster whose ingress can serve the host.
   */
  to: string;
}
/**
 * A join token that was revoked.
 */
export interface TokenRevoked {
  /**
   * The author in the history.
   */
  by: string;
  /**
   * Its id.
   */
  id: string;
}
/**
 * One request, as the proxy of its client measured it.
 */
export interface Trace {
  /**
   * As in the request.
   */
  from: string;
  /**
   * The steps in the order of their start.
   */
  hops: Hop[];
  /**
   * The HTTP status; `null` without a response.
   */
  status: number | null;
  /**
   * As in the request.
   */
  to: string;
  /**
   * Microseconds until the head of the response.
   */
  total_us: number;
  /**
   * The workload that sent it.
   */
  workload: string;
}
/**
 * One step of a request.
 */
export interface Hop {
  /**
   * Microseconds from the start of the request to the start of this step.
   */
  at_us: number;
  /**
   * Where it happens; `null` between clusters.
   */
  cluster: string | null;
  /**
   * More about it, or why it failed.
   */
  detail: string;
  /**
   * The SPIFFE ID.
   */
  identity: string | null;
  /**
   * Its kind.
   */
  kind: HopKind;
  /**
   * False if it failed.
   */
  ok: boolean;
  /**
   * Its name.
   */
  title: string;
  /**
   * Its own time in microseconds.
   */
  us: number;
}
/**
 * A GET that a proxy is to send in the name of its workload.
 */
export interface TraceRequest {
  /**
   * A service or a workload, as `namespace/name@cluster`.
   */
  from: string;
  /**
   * By default `/`.
   */
  path?: string | null;
  /**
   * By default the first port of the service.
   */
  port?: number | null;
  /**
   * A service, as `namespace/name`.
   */
  to: string;
}
/**
 * The bytes between clusters in about the last hour.
 */
export interface Costs {
  /**
   * The clusters whose callers are missing, because they do not report or run a release before 0.4.0.
   */
  missing: string[];
  /**
   * The number of further rows.
   */
  omitted: number;
  /**
   * What tunnels have sent besides the bytes of streams, whatever the question selects.
   */
  overhead: Usage;
  /**
   * The prices, if any is above 0.
   */
  prices: Prices | null;
  /**
   * The dearest first, and then the largest.
   */
  rows: CostRow[];
  /**
   * The sum of all rows, with the omitted ones.
   */
  total: Usage;
  /**
   * The longest time that a cluster has counted. A control plane begins anew when it starts.
   */
  window_ms: number;
}
/**
 * Bytes and their cost.
 */
export interface Usage {
  /**
   * Those that crossed zones between the caller and its gateway.
   */
  caller_cross_zone_bytes: number;
  /**
   * What these bytes cost.
   */
  cost: number | null;
  /**
   * Those of both that went to another region.
   */
  cross_region_bytes: number;
  /**
   * The part that crossed zones at least once, among the bytes of which that is known.
   */
  cross_zone_ratio: number | null;
  /**
   * Those that crossed zones between two gateways in one region.
   */
  link_cross_zone_bytes: number;
  /**
   * What 30 days cost at the same rate.
   */
  monthly_cost: number | null;
  /**
   * From services to callers.
   */
  received_bytes: number;
  /**
   * From callers to services.
   */
  sent_bytes: number;
  /**
   * Those that crossed zones between the remote gateway and the endpoint.
   */
  server_cross_zone_bytes: number;
}
/**
 * What the transfer of a gigabyte costs.
 */
export interface Prices {
  /**
   * From one region to another.
   *
   * @default 0
   */
  between_regions: number;
  /**
   * For each crossing between two zones of a region.
   *
   * @default 0
   */
  between_zones: number;
  /**
   * The unit of all amounts.
   *
   * @default "USD"
   */
  currency: string;
}
/**
 * The bytes of some calls. A name is `null` if the row sums over it, and `other` for calls beyond the limits.
 */
export interface CostRow {
  /**
   * The caller's `namespace/service account`.
   */
  caller: string | null;
  /**
   * The caller's cluster.
   */
  from: string | null;
  /**
   * The service that it calls.
   */
  service: string | null;
  /**
   * The cluster that serves it.
   */
  to: string | null;
  /**
   * Its bytes and their cost.
   */
  usage: Usage;
}
/**
 * Certificates, and who accepts them.
 */
export interface Trust {
  /**
   * Who accepts whom.
   */
  accepts: Acceptance[];
  /**
   * The trust domain of each cluster that has reported.
   */
  domains: TrustDomain[];
  /**
   * Other certificates that expire.
   */
  other: OtherCertificate[];
  /**
   * Recently refused connections, newest first.
   */
  refused: RefusedConnection[];
}
/**
 * Whether one cluster accepts the certificates of one.
 */
export interface Acceptance {
  /**
   * True if `by` trusts the signing certificate of `of`.
   */
  accepted: boolean | null;
  /**
   * The cluster that verifies.
   */
  by: string;
  /**
   * The cluster that signs.
   */
  of: string;
  /**
   * The number of services of `of` that clients in `by` may use.
   */
  services: number;
}
/**
 * The certificate authority of a cluster.
 */
export interface TrustDomain {
  /**
   * The cluster.
   */
  cluster: string;
  /**
   * The certificates of its sidecars and gateways.
   */
  leaves: Leaves;
  /**
   * The certificates of its trust bundle.
   */
  roots: Root[];
  /**
   * The rotation that is under way.
   */
  rotation: Rotation | null;
  /**
   * Its trust domain.
   */
  trust_domain: string;
}
/**
 * The certificates of connected sidecars and gateways.
 */
export interface Leaves {
  /**
   * Their number.
   */
  count: number;
  /**
   * The lifetime of a new one.
   */
  lifetime_ms: number;
  /**
   * When the first of them expires.
   */
  soonest_ms: number | null;
}
/**
 * A certificate of a trust bundle.
 */
export interface Root {
  /**
   * The first bytes of its SHA-256.
   */
  fingerprint: string;
  /**
   * The end of its validity.
   */
  not_after_ms: number;
  /**
   * The start of its validity.
   */
  not_before_ms: number;
  /**
   * What it does.
   */
  role: RootRole;
  /**
   * `own` or `cacerts`; empty if not known.
   */
  source: string;
}
/**
 * The replacement of a signing certificate.
 */
export interface Rotation {
  /**
   * The number of steps that are done.
   */
  done: number;
  /**
   * When the next step is due.
   */
  next_ms: number | null;
  /**
   * The last step that is done.
   */
  stage: string;
  /**
   * All steps.
   */
  steps: string[];
}
/**
 * A certificate outside of the trust bundles.
 */
export interface OtherCertificate {
  /**
   * What it is for.
   */
  name: string;
  /**
   * The end of its validity.
   */
  not_after_ms: number;
  /**
   * The start of its validity.
   */
  not_before_ms: number;
}
/**
 * Connections that were refused for the same reason.
 */
export interface RefusedConnection {
  /**
   * The service or gateway that refused them.
   */
  asked: string;
  /**
   * When the last one was refused.
   */
  at_ms: number;
  /**
   * The cluster that refused them.
   */
  cluster: string;
  /**
   * Their number.
   */
  count: number;
  /**
   * The client's identity or, without a proven one, its address.
   */
  peer: string;
  /**
   * The reason.
   */
  why: string;
}
