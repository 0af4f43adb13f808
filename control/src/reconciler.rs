//! The task that owns all inputs of control. It compiles them, versions the result, and decides every 500 ms. Inputs
//! change in bursts, so a change waits [`DEBOUNCE`] for others.
//!
//! Data runs one way. Other tasks put a `message` into the one queue, `dispatch` hands it to the part of the state that it
//! concerns, and the results leave on the watch channels of `outputs`. `task` connects the three.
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
mod compat;
mod compilation;
pub mod compiler;
mod dispatch;
mod federation_view;
mod finding_log;
mod first_seen;
pub mod gauges;
mod handle;
mod ingresses;
mod inheritance;
mod input;
#[doc(hidden)]
pub mod internal;
mod lost_state;
mod message;
mod node_pods;
mod observation;
mod operations;
mod outputs;
mod persist;
mod rehearsal_inputs;
mod remembered_calls;
mod replication;
mod reports;
mod rollouts;
mod schedule;
mod settings;
mod single_active;
pub mod snapshot_cache;
mod steering;
mod task;
#[cfg(test)]
mod tests;
mod zone_drains;

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use isthmus_kubernetes::Topology;
use isthmus_mesh::persistent_map::PersistentMap;
use isthmus_runtime::disk;
use tokio::time::Instant;

#[doc(hidden)]
#[allow(deprecated)]
pub use self::compat::{observation::Observation, wiring::Outputs};
pub(crate) use self::observation::{LocalObservation, LocalTrust, ObservationSource, Observations};
#[cfg(test)]
pub(crate) use self::outputs::Publications;
pub use self::{
    client_events::EventHub,
    handle::Handle,
    input::{Input, ReplicaState},
    observation::Window,
    persist::StateFiles,
    settings::{LocalSettings, ResolvedAddresses},
};
use self::{
    compiler::{Compiled, Compiler},
    federation_view::FederationView,
    first_seen::FirstSeen,
    ingresses::Ingresses,
    persist::StableAddresses,
    replication::Replication,
    schedule::Schedule,
    settings::EffectiveSettings,
    snapshot_cache::SnapshotCache,
    task::Setup,
};
pub(crate) use self::{
    message::{Message, Outcome},
    outputs::Findings,
    rehearsal_inputs::{RehearsalInputs, SharedBackends},
};
use crate::{
    clients::Clients,
    durable::Store,
    failover::{self, Failover},
    health::{self, HealthTracker, KnownAddresses},
    metrics::Metrics,
    objects::SourceSnapshot,
    registry::{Registry, pods},
    remote_clusters::RemoteClusters,
    rollouts::Rollouts,
};

/// Changes within this time are compiled together.
pub const DEBOUNCE: Duration = Duration::from_millis(10);
/// The interval of decisions (docs/architecture/decisions.md, 26).
pub const TICK: Duration = Duration::from_millis(500);
/// How long control waits after its start for the statements of other clusters, before it publishes without them.
pub const STARTUP_GRACE: Duration = Duration::from_secs(2);
/// The same on Kubernetes, where the federation member may be replaced at the same time.
pub const STARTUP_TIMEOUT: Duration = Duration::from_secs(20);
/// The capacity of the queue of messages.
pub const QUEUE_CAPACITY: usize = 1024;

/// The reconciler.
pub struct Reconciler {
    started_at: Instant,
    metrics: Metrics,
    state_files: StateFiles,
    replication: Replication,

    // What the sources have sent.
    settings: EffectiveSettings,
    sources: Option<SourceSnapshot>,
    federation: FederationView,
    registry: Registry,
    clients: Clients,
    /// The name of the gateway on each of their streams.
    gateway_streams: BTreeMap<u64, String>,

    // What is decided or remembered from that.
    health: HealthTracker,
    known_addresses: KnownAddresses,
    failover: Failover,
    active_clusters: Store<failover::single_active::store::ActiveClusters>,
    inherited: inheritance::InheritedPolicies,
    ingresses: Ingresses,
    rollouts: Rollouts,
    call_store: remembered_calls::CallStore,
    observed: observation::Observed,

    // The compilation and its results.
    schedule: Schedule,
    first_seen: FirstSeen,
    compiler: Compiler,
    compiled: Arc<Compiled>,
    /// The texts of the files at the last compilation.
    compiled_texts: PersistentMap<String, Arc<str>>,
    addresses: StableAddresses,
    snapshot_cache: SnapshotCache,
    outputs: outputs::Publications,
}

impl Reconciler {
    /// Reads the state of the previous run.
    fn load(setup: Setup, outputs: outputs::Publications) -> Result<Self, disk::DiskError> {
        let Setup { settings, public_dns, is_replicated, state_files, metrics } = setup;
        let registrations =
            disk::load_cache(state_files.registrations.path(), persist::DISK_VERSION)?.unwrap_or_default();
        let health: Option<health::SavedState> = disk::load_cache(state_files.health.path(), persist::DISK_VERSION)?;
        let addresses = StableAddresses::new(state_files.load_address_indexes()?);
        let failover: Option<failover::SavedFailover> =
            disk::load_cache(state_files.failover.path(), persist::DISK_VERSION)?;
        let known_addresses = disk::load_cache(state_files.known_addresses.path(), persist::DISK_VERSION)?;
        let export_times = disk::load_cache(state_files.export_times.path(), persist::DISK_VERSION)?;
        let rollouts = disk::load_cache(state_files.rollouts.path(), persist::DISK_VERSION)?;
        let cluster = settings.cluster.clone();
        Ok(Self {
            started_at: Instant::now(),
            metrics,
            replication: Replication { is_replicated, awaits_peer_state: health.is_none() && failover.is_none() },
            settings: EffectiveSettings::new(settings),
            sources: None,
            federation: FederationView::default(),
            registry: Registry::from_saved(registrations, 0),
            clients: Clients::default(),
            gateway_streams: BTreeMap::new(),
            health: HealthTracker::from_saved(cluster.clone(), health.unwrap_or_default()),
            known_addresses: KnownAddresses::from_saved(known_addresses.unwrap_or_default()),
            failover: Failover::from_saved(cluster.clone(), failover.unwrap_or_default()),
            active_clusters: Store::default(),
            inherited: inheritance::InheritedPolicies::default(),
            ingresses: Ingresses::new(public_dns),
            rollouts: Rollouts::from_saved(cluster, rollouts.unwrap_or_default()),
            call_store: remembered_calls::CallStore::open_beside(&state_files.failover)?,
            observed: observation::Observed::default(),
            schedule: Schedule::default(),
            first_seen: FirstSeen::from_saved(export_times.unwrap_or_default()),
            compiler: Compiler::default(),
            compiled: Arc::default(),
            compiled_texts: PersistentMap::default(),
            addresses,
            snapshot_cache: SnapshotCache::default(),
            state_files,
            outputs,
        })
    }

    /// Returns the milliseconds since the process started.
    fn now_ms(&self) -> u64 {
        u64::try_from(self.started_at.elapsed().as_millis()).unwrap_or(u64::MAX)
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
        self.call_store.tick(self.registry.endpoints());
        // The decisions of the previous run stay in force until the other clusters are known.
        let remote_clusters = self.federation.remote_clusters.clone();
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
            self.schedule.request();
        }
        if self.outputs.has_snapshot() {
            self.refresh_ingresses();
        }
        self.advance_ramps();
        if self.is_postponed_due() {
            self.schedule.request();
        }
        if self.advance_rollouts() {
            self.publish_contents();
        }
        self.persist();
        self.send_active_state();
    }

    /// Computes the effective settings again after a change of their sources.
    fn refresh_settings(&mut self) {
        self.settings.refresh(self.sources.as_ref().and_then(|sources| sources.topology.as_deref()));
        self.schedule.request();
    }

    /// Returns the workloads and gateways as Kubernetes has them; `None` without Kubernetes.
    fn topology(&self) -> Option<&Topology> {
        self.sources.as_ref()?.topology.as_deref()
    }

    /// Resets the versions of clusters that joined again with another key, because they start with lower ones.
    fn reset_rekeyed_clusters(&mut self, remote_clusters: &RemoteClusters) {
        let Some(previous) = &self.federation.remote_clusters else { return };
        for (name, membership) in &remote_clusters.memberships {
            // A cluster that was no member may have a version too: its ejection forgets that only at the next tick.
            if previous.memberships.get(name).is_none_or(|old| old.key != membership.key) {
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
