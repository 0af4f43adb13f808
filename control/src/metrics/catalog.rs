//! The names, labels and meanings of the metrics of the control plane.

use isthmus_runtime::metrics::metric_catalog;

metric_catalog! {
    /// Problems in the current configuration; `isthmus config` lists them.
    FAULTS: IntGauge = "isthmus_control_faults";
    /// How many times faster than allowed the mesh spends an error budget, over `5m`, `30m`, `1h` or `6h`. It is 0
    /// without requests. At most 500 services are named.
    SLO_BURN_RATE: GaugeVec = "isthmus_slo_burn_rate" { service, objective, window };
    /// Pages of questions about failover readiness that were sent to other clusters: `answered` or `failed`. It stands
    /// still while nothing changes.
    READINESS_QUESTIONS: IntCounterVec = "isthmus_control_readiness_questions_total" { outcome };
    /// 1 while the local federation member accepts statements.
    MEMBER_UP: IntGauge = "isthmus_control_member_up";
    /// Connected proxies and gateways.
    CLIENTS: IntGauge = "isthmus_control_clients";
    /// Resources that proxies or gateways rejected.
    REFUSALS: IntCounter = "isthmus_control_refusals_total";
    /// Rejected registrations of workloads.
    REGISTRATIONS_REFUSED: IntCounter = "isthmus_control_registrations_refused_total";
    /// Compiled resources in force.
    RESOURCES: IntGauge = "isthmus_control_resources";
    /// Compiled resources that changed.
    RESOURCE_CHANGES: IntCounter = "isthmus_control_resource_changes_total";
    /// Duration of a compilation.
    COMPILE_SECONDS: Histogram = "isthmus_control_compile_seconds";
    /// 1 for the current health of a remote cluster: `Alive`, `Returning`, `MemberDown`, `Blind`, `CutOff`, `Dead` or
    /// `Unknown`.
    CLUSTER_HEALTH: GaugeVec = "isthmus_control_cluster_health" { cluster, standing };
    /// Changes of the health of remote clusters, by the new state.
    DECISIONS: IntCounterVec = "isthmus_control_decisions_total" { standing };
    /// The part of its normal traffic that a cluster may get.
    CLUSTER_SHARE_RATIO: GaugeVec = "isthmus_control_cluster_share_ratio" { cluster };
    /// Time since the last heartbeat of a cluster.
    HEARTBEAT_AGE_SECONDS: GaugeVec = "isthmus_control_heartbeat_age_seconds" { cluster };
    /// Services with endpoints that are `normal`, `failed_over` or `unavailable`.
    SERVICES: GaugeVec = "isthmus_control_services" { state };
    /// The part of a service's requests that leaves its first tier with endpoints, also by spilling. Only while above 0,
    /// for at most 500 services.
    FAILOVER_RATIO: GaugeVec = "isthmus_control_failover_ratio" { service };
    /// Requests that other clusters would send to an exported service, even without endpoints. Only the 500 highest.
    DEMAND_REQUESTS_PER_SECOND: GaugeVec = "isthmus_control_demand_requests_per_second" { service };
    /// Operations that apply to this cluster: `drain`, `drainZone`, `evacuate`, `pin` or `drill`.
    OPERATIONS: GaugeVec = "isthmus_control_operations" { operation };
    /// 1 for each machine that is off or asleep, and has no address, no vote and no exports.
    CLUSTER_OFFLINE: GaugeVec = "isthmus_control_cluster_offline" { cluster };
    /// 1 for each problem of the mesh that `isthmus status` would name, with the `level` `notice` or `warning`. All
    /// clusters report the whole mesh. At most 500 are named.
    PROBLEMS: GaugeVec = "isthmus_control_problems" { kind, level, cluster, service };
    /// Heartbeats of remote clusters, through a `member` or `tunnel`.
    LEASES_HEARD: IntCounterVec = "isthmus_control_leases_heard_total" { way };
    /// Published statements, by the member's answer: `taken`, `refused` or `higher-epoch`.
    STATEMENTS_SAID: IntCounterVec = "isthmus_control_statements_said_total" { outcome };
    /// Statements of remote clusters: `applied`, `old`, `forged`, `malformed` or `too-many`. A dropped extension also
    /// counts as `invalid-extension`.
    STATEMENTS_HEARD: IntCounterVec = "isthmus_control_statements_heard_total" { outcome };
    /// Admission reviews of `inject` or `validate`. `refused` means that a requested sidecar cannot work.
    WEBHOOK_REVIEWS: IntCounterVec = "isthmus_control_webhook_reviews_total" { webhook, outcome };
    /// Time to answer an admission review.
    WEBHOOK_SECONDS: Histogram = "isthmus_control_webhook_seconds";
}
