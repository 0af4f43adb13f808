//! The gates of this workload for single-active services ([`isthmus_mesh::single_active`]). All workers share them.
//! Only the connections and requests of single-active services take their lock.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use arc_swap::ArcSwap;
use isthmus_mesh::{
    model::{Fences, Resource},
    name::{ClusterName, ServiceName},
    single_active::{Access, Gate, GateReport},
    statement::single_active::{Phase, Term},
};
use isthmus_runtime::feed::Upsert;
use isthmus_wire::feed::FenceReport;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::upstream::inner_protocol::InnerProtocol;

/// How long a client's connection or request waits for the end of a switchover, which includes the promotion of a database.
const MAX_HOLD: Duration = Duration::from_secs(60);
/// How long the serving side lets a connection wait. Its client may have learnt of the release first.
pub(crate) const MAX_OPENING: Duration = Duration::from_secs(5);

/// How long a connection that has failed waits for the news of a switchover.
const MAX_LAG: Duration = Duration::from_secs(1);

/// Counts a connection as open for as long as it exists.
pub(crate) type Pass = Arc<()>;

#[derive(Default)]
struct Entry {
    gate: Gate,
    pass: Pass,
    /// The ports at which this workload is an endpoint of the service.
    ports: BTreeSet<u16>,
    term: Term,
    /// When the term has last changed.
    changed_at: Option<Instant>,
    is_server: bool,
    is_switching: bool,
    /// True while the active cluster closes for a planned switchover.
    is_handing_over: bool,
    /// True while this cluster has taken over, and waits for the release.
    is_taking_over: bool,
}

#[derive(Default)]
pub(crate) struct Gates {
    staged: Mutex<Option<Fences>>,
    entries: Mutex<BTreeMap<ServiceName, Entry>>,
    /// The keys of `entries`.
    services: ArcSwap<BTreeSet<ServiceName>>,
    changes: watch::Sender<()>,
}

impl Gates {
    /// Takes note of an update of the feed.
    pub(crate) fn stage(&self, upserts: &[Upsert], removals: &[String]) {
        if removals.iter().any(|key| key == Fences::KEY) {
            *self.staged.lock() = Some(Fences::default());
        }
        for upsert in upserts {
            if let Resource::Fences(fences) = &upsert.resource {
                *self.staged.lock() = Some(fences.clone());
            }
        }
    }

    /// Puts the staged fences in force. `has_served` is false for the first configuration of the proxy.
    pub(crate) fn publish(&self, cluster: &ClusterName, proxy: &str, has_served: bool) {
        let Some(Fences { services }) = self.staged.lock().take() else { return };
        let mut entries = self.entries.lock();
        entries.retain(|service, _| services.contains_key(service));
        for (service, fence) in services {
            let gate = if has_served { Gate::of_new_policy(&fence, proxy) } else { Gate::default() };
            let entry = entries.entry(service).or_insert_with(|| Entry { gate, ..Entry::default() });
            entry.gate.follow(&fence, cluster, fastrand::u64(..));
            entry.ports = fence.ports.get(proxy).cloned().unwrap_or_default();
            if std::mem::replace(&mut entry.term, fence.record.term) != fence.record.term {
                entry.changed_at = Some(Instant::now());
            }
            entry.is_server = fence.servers.contains(proxy);
            entry.is_switching = fence.record.phase != Phase::Serving;
            entry.is_handing_over =
                matches!(fence.record.phase, Phase::Closing { .. }) && fence.record.active == *cluster;
            entry.is_taking_over =
                matches!(fence.record.phase, Phase::Holding { .. }) && fence.record.active == *cluster;
        }
        self.services.store(Arc::new(entries.keys().cloned().collect()));
        self.changes.send_replace(());
    }

    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.services.load().is_empty()
    }

    pub(crate) fn has(&self, service: &ServiceName) -> bool {
        self.services.load().contains(service)
    }

    pub(crate) fn is_switching(&self, service: &ServiceName) -> bool {
        self.entries.lock().get(service).is_some_and(|entry| entry.is_switching)
    }

    /// Returns true while the proxies of the server may still be opening after a switchover.
    pub(crate) fn has_just_changed(&self, service: &ServiceName) -> bool {
        self.entries.lock().get(service).and_then(|entry| entry.changed_at).is_some_and(|at| at.elapsed() < MAX_OPENING)
    }

    /// Returns true if this cluster closes a service for a planned switchover, which waits for its proxies.
    pub(crate) fn is_handing_over(&self, service: &ServiceName) -> bool {
        self.entries.lock().get(service).is_some_and(|entry| entry.is_handing_over)
    }

    /// Returns the single-active services that lead to a port of this workload.
    pub(crate) fn services_at(&self, port: u16) -> Vec<ServiceName> {
        let entries = self.entries.lock();
        entries.iter().filter(|(_, entry)| entry.ports.contains(&port)).map(|(service, _)| service.clone()).collect()
    }

    /// Returns the access to a single-active service. The pass is taken under the same lock, so that no report can miss
    /// a connection that is being admitted.
    pub(crate) fn access(&self, service: &ServiceName) -> Option<(Access, Pass)> {
        self.entries.lock().get(service).map(|entry| (entry.gate.access(), Arc::clone(&entry.pass)))
    }

    /// Holds a client's connection or request during a switchover. Returns true if it has waited.
    pub(crate) async fn hold(&self, service: &ServiceName) -> bool {
        self.wait_while(service, MAX_HOLD, |entry| entry.is_switching).await
    }

    pub(crate) fn term(&self, service: &ServiceName) -> Option<Term> {
        self.entries.lock().get(service).map(|entry| entry.term)
    }

    /// Returns true if a service has left a term, or does so within a moment.
    pub(crate) async fn leaves_term(&self, service: &ServiceName, term: Option<Term>) -> bool {
        self.wait_while(service, MAX_LAG, |entry| Some(entry.term) == term).await;
        self.term(service) != term
    }

    /// Lets an inbound connection wait if this proxy may be about to open, also because a switchover is taken back.
    pub(crate) async fn until_open(&self, service: &ServiceName, protocol: InnerProtocol) {
        let may_open = |entry: &Entry| match protocol {
            InnerProtocol::Tcp => entry.is_switching,
            // Its request has been sent already, and only a refusal lets the client's sidecar take it to the new cluster.
            _ => entry.is_taking_over,
        };
        self.wait_while(service, MAX_OPENING, |entry| may_open(entry) || entry.gate.access() == Access::Pending).await;
    }

    async fn wait_while(&self, service: &ServiceName, limit: Duration, condition: impl Fn(&Entry) -> bool) -> bool {
        let must_wait = || self.entries.lock().get(service).is_some_and(&condition);
        if !must_wait() {
            return false;
        }
        let mut changes = self.changes();
        let waiting = async { while must_wait() && changes.changed().await.is_ok() {} };
        // After the limit, the serving side refuses the connection.
        let _ = Box::pin(tokio::time::timeout(limit, waiting)).await;
        true
    }

    /// Returns true if a closed gate still has connections.
    pub(crate) fn is_closing(&self) -> bool {
        self.entries.lock().values().any(|entry| entry.gate.access() == Access::Closed && entry.has_connections())
    }

    /// Returns the reports on the services that this workload serves.
    pub(crate) fn reports(&self) -> Vec<FenceReport> {
        let report = |(service, entry): (&ServiceName, &Entry)| {
            let GateReport { round, ticket, is_open, is_closed } = entry.gate.report(entry.has_connections())?;
            entry.is_server.then(|| FenceReport { service: service.to_string(), round, ticket, is_open, is_closed })
        };
        self.entries.lock().iter().filter_map(report).collect()
    }
}

impl Entry {
    fn has_connections(&self) -> bool {
        Arc::strong_count(&self.pass) > 1
    }
}

#[cfg(test)]
mod tests {
    use isthmus_mesh::{model::Fence, statement::single_active::Record};

    use super::*;
    use crate::snapshot::tests::upsert;

    fn follow(gates: &Gates, round: u64, phase: Phase, granted: &[u64]) {
        let east: ClusterName = "east".parse().unwrap();
        let record = Record { phase, ..Record::initial(east.clone()) };
        let fence = Fence {
            record,
            round,
            servers: ["db-0".into()].into(),
            granted: granted.iter().copied().collect(),
            ports: BTreeMap::new(),
        };
        let fences = Fences { services: [("shop/db".parse().unwrap(), fence)].into() };
        gates.stage(&[upsert(Resource::Fences(fences))], &[]);
        gates.publish(&east, "db-0", false);
    }

    #[tokio::test]
    async fn a_switchover_holds_new_connections_and_is_confirmed_after_the_last_old_one() {
        let gates = Gates::default();
        let service = "shop/db".parse().unwrap();
        follow(&gates, 1, Phase::Serving, &[]);
        assert_eq!(gates.access(&service).unwrap().0, Access::Pending);
        follow(&gates, 1, Phase::Serving, &[gates.reports()[0].ticket]);
        let (access, pass) = gates.access(&service).unwrap();
        assert_eq!(access, Access::Open);
        assert!(!gates.hold(&service).await);
        follow(&gates, 2, Phase::Closing { to: "west".parse().unwrap() }, &[]);
        assert!(!gates.reports()[0].is_closed);
        drop(pass);
        assert!(gates.reports()[0].is_closed);
        let (was_held, ()) =
            tokio::join!(biased; gates.hold(&service), async { follow(&gates, 3, Phase::Serving, &[]) });
        assert!(was_held);
    }
}
