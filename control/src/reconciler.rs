//! The task that owns all inputs of control. It compiles them, versions the result, and decides every 500 ms. Inputs
//! change in bursts, so a change waits [`DEBOUNCE`] for others.
//!
//! After a start, nothing is published before the objects were read and the statements of other clusters are known:
//! from disk, from another replica or from the federation member. Otherwise proxies would drop all other clusters. The
//! wait ends after [`STARTUP_GRACE`]. On Kubernetes, where a new pod has an empty disk, it ends after
//! [`STARTUP_TIMEOUT`], and includes the sidecars of all ready pods. Control is ready before that, because member and
//! sidecars must connect first.
//!
//! If the other clusters are still unknown then, the snapshot is marked as partial, and clients keep what they have.

pub mod build_rows;
pub mod client_events;
mod compilation;
pub mod compiler;
mod dispatch;
mod federation_facts;
mod finding_log;
mod first_seen;
pub mod gauges;
mod handle;
mod ingresses;
mod inheritance;
mod input;
mod lost_state;
mod node_pods;
mod observation;
mod operations;
mod persist;
mod public_dns;
mod rehearsal_inputs;
mod remembered_calls;
mod replication;
mod reports;
mod rollouts;
mod settings;
mod single_active;
pub mod snapshot_cache;
mod steering;
mod zone_drains;

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use isthmus_config::compile::{self, AddressIndexes};
use isthmus_dashboard::summary::ReportedProblem;
use isthmus_kubernetes::Topology;
use isthmus_mesh::{name::ClusterName, statement::Heartbeat};
use isthmus_runtime::{disk, drain::Drain, readiness::Condition};
use isthmus_wire::federation::{FederationStatus, MemberRecord};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::{Instant, MissedTickBehavior},
};

pub(crate) use self::rehearsal_inputs::RehearsalInputs;
pub use self::{
    client_events::EventHub,
    handle::Handle,
    input::{Input, ReplicaState},
    observation::{Observation, Window},
    persist::StateFiles,
    settings::{LocalSettings, ResolvedAddresses},
};
use self::{
    compiler::{Compiled, Compiler, Contents},
    first_seen::FirstSeen,
    snapshot_cache::{Snapshot, SnapshotCache},
};
use crate::{
    api::PublisherStatus,
    clients::Clients,
    durable::Store,
    failover::{self, ActiveState, Failover},
    health::{self, HealthTracker, KnownAddresses},
    metrics::Metrics,
    objects::SourceSnapshot,
    registry::{Registry, pods},
    remote_clusters::RemoteClusters,
    rollouts::{Answers, Rollouts},
};

/// Changes within this time are compiled together.
pub const DEBOUNCE: Duration = Duration::from_millis(10);
/// The interval of decisions (docs/architecture/decisions.md, 26).
pub const TICK: Duration = Duration::from_millis(500);
/// How long control waits after its start for the statements of other clusters, before it publishes without them.
pub const STARTUP_GRACE: Duration = Duration::from_secs(2);
/// The same on Kubernetes, where the federation member may be replaced at the same time.
pub const STARTUP_TIMEOUT: Duration = Duration::from_secs(20);
/// The capacity of the queue of inputs.
pub const QUEUE_CAPACITY: usize = 1024;

/// The channels on which the reconciler publishes its results.
pub struct Outputs {
    /// For the streams of the feed.
    pub snapshots: watch::Sender<Option<Arc<Snapshot>>>,
    /// The statements of this cluster, for the publisher.
    pub contents: watch::Sender<Option<Arc<Contents>>>,
    /// The content of the next heartbeat, for the publisher.
    pub heartbeat: watch::Sender<Heartbeat>,
    /// For DNS and for the status of objects.
    pub compiled: watch::Sender<Option<Arc<Compiled>>>,
    /// For the other replicas; `None` if this one is not active.
    pub active_state: watch::Sender<Option<Arc<ActiveState>>>,
    /// Set once the objects were read, and the statements of other clusters are known or [`STARTUP_GRACE`] has passed.
    pub ready: Condition,
}

/// The reconciler.
pub struct Reconciler {
    /// The effective settings of the local cluster.
    settings: LocalSettings,
    /// The settings as configured.
    configured: compile::LocalCluster,
    /// The addresses of host names in the configuration.
    resolved_addresses: ResolvedAddresses,
    state_files: StateFiles,
    outputs: Outputs,
    link: handle::Link,
    calls: mpsc::Receiver<handle::Call>,
    metrics: Metrics,
    started_at: Instant,
    snapshot_cache: SnapshotCache,
    sources: Option<SourceSnapshot>,
    remote_clusters: Option<Arc<RemoteClusters>>,
    /// The join entries of the clusters that have ever rotated their federation key. They may name two keys.
    rotated_members: BTreeMap<ClusterName, MemberRecord>,
    registry: Registry,
    clients: Clients,
    health: HealthTracker,
    known_addresses: KnownAddresses,
    failover: Failover,
    active_clusters: Store<failover::single_active::store::ActiveClusters>,
    /// The store that a program has attached with [`Input::RecordStore`].
    record_store: Option<watch::Sender<failover::single_active::store::StoreRequest>>,
    inherited: inheritance::InheritedPolicies,
    ingresses: ingresses::Ingresses,
    public_dns: public_dns::PublicDns,
    unknown_groups: federation_facts::UnknownGroups,
    rollouts: Rollouts,
    rollout_answers: watch::Sender<Option<Answers>>,
    /// True if there may be other replicas.
    replicated: bool,
    /// True after a start without saved state, until the state of another replica arrived.
    awaits_peer_state: bool,
    first_seen: FirstSeen,
    compiler: Compiler,
    compiled: Arc<Compiled>,
    address_indexes: AddressIndexes,
    /// True if the indexes are on disk, or could not be written.
    address_indexes_saved: bool,
    /// What is wrong with the mesh's block in the cluster's DNS.
    pub(crate) dns_problem: Option<ReportedProblem>,
    publisher_status: PublisherStatus,
    federation_status: FederationStatus,
    /// True while the federation member sends this replica the statements of other clusters.
    is_watching: bool,
    /// The name of the gateway on each of their streams.
    gateway_streams: BTreeMap<u64, String>,
    compile_at: Option<Instant>,
    /// The duration of the last compilation. The next one waits as long, so that a burst of changes leaves time for
    /// decisions.
    compile_duration: Duration,
    /// Requests that wait until a local operation of this name is in the federation's log.
    commit_waiters: Vec<(String, oneshot::Sender<()>)>,
    observed: observation::Observed,
    call_store: remembered_calls::CallStore,
}

impl Reconciler {
    /// Creates a reconciler with the state of the previous run.
    ///
    /// # Errors
    /// Returns an error if a state file exists and cannot be read.
    pub fn open(
        settings: LocalSettings,
        state_files: StateFiles,
        outputs: Outputs,
        metrics: Metrics,
    ) -> Result<Self, disk::DiskError> {
        let registrations =
            disk::load_cache(state_files.registrations.path(), persist::DISK_VERSION)?.unwrap_or_default();
        let health: Option<health::SavedState> = disk::load_cache(state_files.health.path(), persist::DISK_VERSION)?;
        let address_indexes = state_files.load_address_indexes()?;
        let failover: Option<failover::SavedFailover> =
            disk::load_cache(state_files.failover.path(), persist::DISK_VERSION)?;
        let known_addresses = disk::load_cache(state_files.known_addresses.path(), persist::DISK_VERSION)?;
        let export_times = disk::load_cache(state_files.export_times.path(), persist::DISK_VERSION)?;
        let rollouts = disk::load_cache(state_files.rollouts.path(), persist::DISK_VERSION)?;
        let (call_sender, calls) = mpsc::channel(QUEUE_CAPACITY);
        Ok(Self {
            link: handle::Link { calls: call_sender, annex: watch::Sender::default() },
            calls,
            call_store: remembered_calls::CallStore::open_beside(&state_files.failover)?,
            known_addresses: KnownAddresses::from_saved(known_addresses.unwrap_or_default()),
            replicated: false,
            awaits_peer_state: health.is_none() && failover.is_none(),
            health: HealthTracker::from_saved(settings.cluster.clone(), health.unwrap_or_default()),
            failover: Failover::from_saved(settings.cluster.clone(), failover.unwrap_or_default()),
            rollouts: Rollouts::from_saved(settings.cluster.clone(), rollouts.unwrap_or_default()),
            active_clusters: Store::default(),
            record_store: None,
            inherited: Default::default(),
            ingresses: Default::default(),
            public_dns: Default::default(),
            unknown_groups: Default::default(),
            rollout_answers: watch::Sender::new(None),
            configured: settings.core.clone(),
            resolved_addresses: ResolvedAddresses::default(),
            settings,
            state_files,
            outputs,
            metrics,
            started_at: Instant::now(),
            snapshot_cache: SnapshotCache::default(),
            sources: None,
            remote_clusters: None,
            rotated_members: BTreeMap::new(),
            registry: Registry::from_saved(registrations, 0),
            clients: Clients::default(),
            first_seen: FirstSeen::from_saved(export_times.unwrap_or_default()),
            compiler: Compiler::default(),
            compiled: Arc::default(),
            address_indexes,
            address_indexes_saved: true,
            dns_problem: None,
            publisher_status: PublisherStatus::default(),
            federation_status: FederationStatus::default(),
            is_watching: false,
            gateway_streams: BTreeMap::new(),
            compile_at: None,
            compile_duration: Duration::ZERO,
            commit_waiters: vec![],
            observed: observation::Observed::default(),
        })
    }

    /// Makes it one of several replicas: it may load its state from another one, and starts operations only while it is
    /// active.
    #[must_use]
    pub fn with_replicas(self) -> Self {
        Self { replicated: true, ..self }
    }

    /// Runs until the drain.
    pub async fn run(mut self, mut inputs: mpsc::Receiver<Input>, drain: Drain) {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let compile_at = self.compile_at;
            tokio::select! {
                () = drain.draining() => break,
                input = inputs.recv() => match input {
                    Some(input) => self.handle(input),
                    None => break,
                },
                Some(call) = self.calls.recv() => call(&mut self),
                _ = ticks.tick() => self.tick(),
                () = sleep_until(compile_at) => {
                    let Some(compiled) = self.compile_on_thread().await else { return };
                    self = compiled;
                }
                () = self.state_files.address_indexes.attempted(), if !self.address_indexes_saved => {
                    self.publish_addresses();
                }
            }
        }
        self.persist_before_stop();
        self.call_store.flush().await;
        self.state_files.attempted().await;
    }

    /// Compiles on another thread, so that the feed, the CA and the admin port keep answering. Inputs wait in their queue.
    /// `None`: the runtime shuts down.
    async fn compile_on_thread(mut self) -> Option<Self> {
        let compiling = tokio::task::spawn_blocking(move || {
            let began = Instant::now();
            self.compile();
            self.compile_duration = began.elapsed();
            self
        });
        match compiling.await {
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            result => result.ok(),
        }
    }

    /// Returns the milliseconds since the process started.
    fn now_ms(&self) -> u64 {
        u64::try_from(self.started_at.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    fn schedule_compile(&mut self) {
        let delay = DEBOUNCE.max(self.compile_duration);
        self.compile_at.get_or_insert_with(|| Instant::now() + delay);
    }

    /// Decides, and applies what has changed by time alone. Runs every [`TICK`].
    fn tick(&mut self) {
        let now = self.now_ms();
        self.update_readiness();
        let mut have_endpoints_changed = self.registry.tick(now);
        if let Some(topology) = self.sources.as_ref().and_then(|sources| sources.topology.clone()) {
            self.registry.prune(|registered| pods::find_pod(registered, &topology.workloads).is_some());
            have_endpoints_changed |=
                self.registry.prune_ambient(now, |registered| pods::is_ambient(registered, &topology.workloads));
        }
        self.clients.tick(now);
        self.call_store.tick();
        // The decisions of the previous run stay in force until the other clusters are known.
        let remote_clusters = self.remote_clusters.clone();
        let evaluation = remote_clusters.map(|remote| self.health.evaluate(&remote, now)).unwrap_or_default();
        evaluation.transitions.iter().for_each(|transition| self.record_transition(transition));
        self.refresh_operations();
        self.prepare_heartbeat();
        if evaluation.changed
            || have_endpoints_changed
            || self.failover.single_active.is_due(&self.health, now)
            || self.is_first_compile_due()
            || self.compiled.is_address_due(unix_ms())
        {
            self.schedule_compile();
        }
        self.advance_ramps();
        if self.is_postponed_due() {
            self.schedule_compile();
        }
        if self.advance_rollouts() {
            self.publish_contents();
        }
        self.persist();
        self.send_active_state();
    }

    /// Computes the effective settings again after a change of their sources.
    fn refresh_settings(&mut self) {
        self.settings.core = settings::effective_settings(&self.configured, &self.resolved_addresses, self.topology());
        self.schedule_compile();
    }

    /// Returns the workloads and gateways as Kubernetes has them; `None` without Kubernetes.
    fn topology(&self) -> Option<&Topology> {
        self.sources.as_ref()?.topology.as_deref()
    }

    /// Resets the versions of clusters that joined again with another key, because they start with lower ones.
    fn reset_rekeyed_clusters(&mut self, remote_clusters: &RemoteClusters) {
        let Some(previous) = &self.remote_clusters else { return };
        for (name, membership) in &remote_clusters.memberships {
            if previous.memberships.get(name).is_some_and(|old| old.key != membership.key) {
                self.health.reset_version(name);
            }
        }
    }
}

/// Waits until a time; forever without one.
pub(crate) async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}

/// Returns the wall clock in Unix milliseconds.
fn unix_ms() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX)
}
