//! The released inputs of the reconciler, which travel as one kind of its messages.
//!
//! Control itself no longer sends `ListRows`, `Observe`, `StartOperation`, `RecordStore`, `StoredRecords`,
//! `ListSwitchovers` and `SwitchOver`.

use std::sync::Arc;

use isthmus_api::{SwitchoverRequest, SwitchoverRow};
use isthmus_mesh::{
    model::istio,
    name::{ClusterName, SpiffeId},
    rollout::ServiceReport,
    statement::{Content, single_active::Record},
};
use isthmus_runtime::metrics::Gauges;
use isthmus_wire::{
    federation::{FederationStatus, SignedStatement},
    feed::Report,
};
use serde::{Deserialize, Serialize};
use tokio::sync::{oneshot, watch};

use super::settings::ResolvedAddresses;
use crate::{
    api::{
        CancelRequest, Cancelled, LargeTable, PublisherStatus, Rows, Scenario, ServiceForecast, SkipRequest, Skipped,
        StartRequest, Started,
    },
    clients::Role,
    failover::{
        self, ActiveState,
        single_active::store::{StoreRequest, StoreResponse},
    },
    health,
    objects::SourceSnapshot,
    registry::RegisteredWorkload,
    remote_clusters::RemoteClusters,
    rollouts::SavedRollouts,
};

/// An input of the reconciler. Requests carry the channel for their response.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "most inputs are reports, so a box would only add an allocation")]
pub enum Input {
    /// The objects in force have changed.
    Sources(SourceSnapshot),
    /// The addresses of host names in the configuration have changed.
    ResolvedAddresses(ResolvedAddresses),
    /// The trusted roots of the local trust domain have changed: DER in base64.
    CaRoots(Vec<String>),
    /// The revocation lists of the cluster have changed. They are DER in base64.
    RevocationLists(Vec<String>),
    /// The roots of the Istio that runs beside the mesh have changed.
    IstioRoots(istio::Roots),
    /// A client of the feed has connected.
    ClientConnected {
        /// The stream.
        stream: u64,
        /// Proxy or gateway.
        role: Role,
        /// Its name.
        name: String,
        /// Its verified identity.
        identity: SpiffeId,
        /// For an ambient pod, the name of its node proxy.
        served_by: Option<String>,
    },
    /// An update was sent to a client.
    UpdateSent {
        /// The stream.
        stream: u64,
        /// The nonce of the update.
        nonce: u64,
        /// The version of the snapshot that the client has after it.
        version: u64,
        /// The keys of its resources.
        keys: Vec<String>,
    },
    /// A client has responded to an update.
    UpdateAcked {
        /// The stream.
        stream: u64,
        /// The nonce of the update.
        nonce: u64,
        /// The key of each rejected resource, with the reason.
        refusals: Vec<(String, String)>,
    },
    /// A sidecar registers its workload.
    Register {
        /// The stream.
        stream: u64,
        /// The workload, checked against the identity of its client.
        workload: Box<RegisteredWorkload>,
        /// Receives the reason if the registration is rejected.
        reply: oneshot::Sender<Result<(), String>>,
    },
    /// The stream of an ambient pod withdraws its registration.
    Unregister {
        /// The stream.
        stream: u64,
    },
    /// The sidecar with this name has ended for good.
    ForgetProxy(String),
    /// A registration was rejected before it reached the reconciler.
    RegistrationRejected {
        /// The stream.
        stream: u64,
        /// The reason.
        reason: String,
    },
    /// A client has sent a report.
    Report {
        /// The stream.
        stream: u64,
        /// Proxy or gateway.
        role: Role,
        /// The report.
        report: Report,
    },
    /// A client has disconnected.
    ClientDisconnected {
        /// The stream.
        stream: u64,
    },
    /// The published state of the other clusters has changed.
    RemoteClusters(Arc<RemoteClusters>),
    /// What the federation holds under this cluster's name. The response comes once the contents to publish include it.
    OwnStatements(Vec<Content>, oneshot::Sender<()>),
    /// A verified heartbeat arrived through the federation member.
    Heartbeat(SignedStatement),
    /// The heartbeat of this cluster, which gateways send through their tunnels.
    LocalHeartbeat(SignedStatement),
    /// The status of the federation has changed.
    FederationStatus(FederationStatus),
    /// The stream with the statements of other clusters has ended. The next one sends the status of the federation.
    WatchClosed,
    /// The status of the publisher has changed.
    PublisherStatus(PublisherStatus),
    /// The state of another replica arrived after a start; `None`: no other replica has one.
    PeerState(Option<Box<ReplicaState>>),
    /// The active replica has sent the state that it keeps for the cluster.
    ActiveState(Box<ActiveState>),
    /// Another replica requests the state of this one.
    ExportState(oneshot::Sender<ReplicaState>),
    /// A request for the gauges of a scrape.
    ReadGauges(oneshot::Sender<Gauges>),
    /// A request for all rows.
    ListRows(oneshot::Sender<Rows>),
    /// A request for the small tables, and at most one large table.
    ListTables(Option<LargeTable>, oneshot::Sender<Rows>),
    /// A request for the dashboard's view of this cluster.
    #[cfg_attr(clippy, expect(deprecated, reason = "a released variant keeps its type, and only `compat` handles it"))]
    Observe(oneshot::Sender<Option<super::Observation>>),
    /// A request for the operators of this cluster.
    ListOperators(oneshot::Sender<Vec<ClusterName>>),
    /// An operator starts an operation.
    StartOperation(StartRequest, oneshot::Sender<Result<Started, String>>),
    /// An operator cancels the operation of this name.
    CancelOperation(String, CancelRequest, oneshot::Sender<Result<Cancelled, String>>),
    /// A request to wait until the local operation of this name, or its end, is in the federation's log.
    AwaitCommit(String, oneshot::Sender<()>),
    /// A request for the rollouts of all services.
    ListRollouts(oneshot::Sender<Vec<Arc<ServiceReport>>>),
    /// An operator lets rollouts go on without a cluster.
    SkipInRollouts(SkipRequest, oneshot::Sender<Result<Vec<Skipped>, String>>),
    /// A program's own task that stores the records of single-active services has started, and takes its requests from
    /// this channel.
    RecordStore(watch::Sender<StoreRequest>),
    /// A response of that task.
    StoredRecords(StoreResponse),
    /// A request for the single-active services.
    ListSwitchovers(oneshot::Sender<Vec<SwitchoverRow>>),
    /// An operator takes a step of a switchover.
    SwitchOver(SwitchoverRequest, oneshot::Sender<Result<Record, String>>),
    /// A request to predict traffic in a scenario.
    Simulate(Scenario, oneshot::Sender<Vec<ServiceForecast>>),
}

/// The state that a replica loads from another one if it starts without its own.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ReplicaState {
    /// The health of other clusters.
    #[serde(rename = "decisions")]
    pub health: health::SavedState,
    /// Operations, shares, limits and history.
    pub failover: failover::SavedFailover,
    /// What other clusters publish. The federation member may be restarting too, and cannot send it then.
    #[serde(default)]
    #[serde(rename = "world")]
    pub remote_clusters: Option<Arc<RemoteClusters>>,
    /// The revisions, soak times and skips of rollouts.
    #[serde(default)]
    pub rollouts: Arc<SavedRollouts>,
}
