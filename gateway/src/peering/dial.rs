//! Keeps tunnels to all remote clusters, with every transport that they publish an address for, and in
//! transit to clusters that have no direct tunnel.
//!
//! Tunnels over TCP are dialled together with those over QUIC and stand by, so that streams can move to them at once.

mod connect;
mod error;
mod target;

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use isthmus_runtime::backoff::Backoff;
use tokio::{
    sync::watch,
    task::{JoinHandle, JoinSet},
};

pub(crate) use self::connect::source_address;
use self::{error::DialError, target::Target};
use super::session::{Established, Session, close_if_ejected};
use crate::{context::Context, dial_failure::DialFailure, transport::Transport, tunnel::Tunnel};

/// The shortest and the longest delay before a tunnel is dialled again.
const RETRY_DELAYS: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));
/// How often a load balancer is dialled in a row to reach a gateway in one zone.
const DIALS_FOR_ZONE: usize = 4;
/// The shortest and the longest pause after these dials. The zone may have no gateway.
const ZONE_DELAYS: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(1800));

/// Dials every target until the drain begins. If a target is removed, its tunnels drain first, so that removing a load
/// balancer or a node fails no request.
pub async fn maintain_all(context: Context) {
    let mut routes = context.tunnels.transit_routes();
    let mut tasks = JoinSet::new();
    let mut senders: BTreeMap<Target, watch::Sender<bool>> = BTreeMap::new();
    let mut clusters = context.snapshots.cluster_changes();
    set_clusters(&context);
    loop {
        // The plans take the lock under which the routes are written, so the routes must not stay borrowed.
        let wanted_routes = routes.borrow_and_update().clone();
        let wanted = target::wanted(&context, &context.snapshots.current(), &wanted_routes);
        for (target, is_wanted) in &senders {
            is_wanted.send_if_modified(|is_wanted| std::mem::replace(is_wanted, wanted.contains(target)) != *is_wanted);
        }
        for target in wanted {
            senders.entry(target.clone()).or_insert_with(|| {
                let (is_wanted, receiver) = watch::channel(true);
                let worker = target.worker(&context.workers);
                tasks.spawn_on(maintain(context.clone(), target, receiver), worker);
                is_wanted
            });
        }
        tokio::select! {
            Ok(()) = clusters.changed() => set_clusters(&context),
            () = context.tunnels.plans_changed() => {}
            Ok(()) = routes.changed() => {}
            // If the target was added again in the meantime, it is dialled again.
            Some(Ok(ended)) = tasks.join_next() => drop(senders.remove(&ended)),
            // Open tunnels have tasks of their own, and live until the drain is over.
            () = context.drain.draining() => return,
        }
    }
}

/// Takes the clusters from the snapshot, and closes the tunnels of those that left. An ejection ends open connections too.
fn set_clusters(context: &Context) {
    let snapshot = context.snapshots.current();
    context.tunnels.set_clusters(snapshot.clusters.values().map(AsRef::as_ref), Instant::now());
    for tunnel in context.tunnels.all() {
        close_if_ejected(&tunnel, &snapshot);
    }
}

/// Keeps one tunnel to a target. Returns the target once it is removed.
async fn maintain(context: Context, target: Target, mut is_wanted: watch::Receiver<bool>) -> Target {
    let mut dialler = Dialler { context: &context, target: &target, current: None, last_logged: String::new() };
    tokio::select! {
        () = dialler.run() => {}
        _ = is_wanted.wait_for(|is_wanted| !is_wanted) => {}
    }
    if let Some(Current { tunnel, .. }) = dialler.current.take() {
        tracing::info!(tunnel = tunnel.info.id, "the tunnel is no longer needed, and drains");
        tunnel.retire(Instant::now());
        context.tunnels.request_update();
    }
    dialler.set_failure(None);
    target
}

/// The newest tunnel to a target.
struct Current {
    tunnel: Arc<Tunnel>,
    /// Gives the reason for which the tunnel ended.
    session: JoinHandle<String>,
}

struct Dialler<'a> {
    context: &'a Context,
    target: &'a Target,
    current: Option<Current>,
    /// The last logged reason, without digits, because a reason may contain a time that keeps growing.
    last_logged: String,
}

impl Dialler<'_> {
    /// Dials a new tunnel whenever the current one ends, drains, stays silent, or leads to a gateway that leaves.
    async fn run(&mut self) {
        let Self { context, target, .. } = *self;
        let mut backoff = Backoff::new(RETRY_DELAYS.0, RETRY_DELAYS.1);
        let mut zone_backoff = Backoff::new(ZONE_DELAYS.0, ZONE_DELAYS.1);
        let mut misses = 0;
        // The tunnels to one name start with different addresses.
        for attempt in target.index.. {
            // A gateway of version 1 would refuse TCP. After its upgrade it dials new tunnels.
            while target.way.transport() == Transport::Tcp && context.tunnels.is_version_1(&target.cluster) {
                self.set_failure(None);
                let _ = tokio::time::timeout(RETRY_DELAYS.1, context.tunnels.established(&target.cluster)).await;
            }
            match connect::dial(context, target, attempt).await {
                Ok(established) if target.zone.as_ref().is_some_and(|zone| *zone != established.peer.zone) => {
                    // The peer may have opened a stream on the tunnel already, so the tunnel drains.
                    let session = Session::start(context, established, target.ids(&context.workers));
                    session.tunnel().retire(Instant::now());
                    tokio::spawn(session.run());
                    misses = (misses + 1) % DIALS_FOR_ZONE;
                    if misses == 0 {
                        tokio::time::sleep(zone_backoff.next()).await;
                    }
                }
                Ok(established) => {
                    backoff.reset();
                    zone_backoff.reset();
                    self.start(established);
                }
                Err(error) => self.on_failure(&error),
            }
            if self.wait_until_needed().await {
                tokio::select! {
                    () = tokio::time::sleep(backoff.next()) => {}
                    () = context.tunnels.established(&target.cluster) => {}
                }
                // A silent tunnel may have recovered meanwhile.
                self.wait_until_needed().await;
            }
        }
    }

    fn start(&mut self, established: Established) {
        self.count("up");
        self.set_failure(None);
        self.last_logged.clear();
        let session = Session::start(self.context, established, self.target.ids(&self.context.workers));
        let tunnel = Arc::clone(session.tunnel());
        tracing::info!(tunnel = tunnel.info.id, gateway = tunnel.peer.name, "tunnel up");
        if let Some(replaced) = self.current.replace(Current { tunnel, session: tokio::spawn(session.run()) }) {
            // It stays open for its streams, which move or wait for it to recover.
            replaced.tunnel.retire(Instant::now());
        }
    }

    /// Waits until a new tunnel is needed. Returns true if dialling should pause first, as after a failure.
    async fn wait_until_needed(&mut self) -> bool {
        let Some(Current { tunnel, session }) = &mut self.current else { return true };
        let mut needs_replacement = tunnel.needs_replacement.subscribe();
        let reason = tokio::select! {
            biased;
            reason = session => Some(reason.unwrap_or_else(|error| error.to_string())),
            () = tunnel.draining() => None,
            _ = needs_replacement.wait_for(|needs| *needs) => return true,
            // The tunnel stays in use until a dial reaches another gateway, which may take many attempts.
            () = tunnel.succession.peer_leaving() => return true,
        };
        match reason {
            Some(reason) => {
                let text = format!("the tunnel to {} ended: {reason}", self.target.way);
                self.set_failure(Some(DialFailure::no_answer(&text)));
                self.log_retry(&reason);
                self.current = None;
                true
            }
            None => {
                self.current = None;
                false
            }
        }
    }

    fn on_failure(&mut self, error: &DialError) {
        self.count("failed");
        self.set_failure(Some(error.failure(&self.target.way)));
        let reason = error.to_string();
        if error.is_refusal() && self.is_new(&reason) {
            let Target { cluster, way, .. } = self.target;
            let transport = way.transport().as_str();
            tracing::warn!(%cluster, gateway = %way, transport, reason, "connection to the gateway refused");
        }
        self.log_retry(&reason);
    }

    fn log_retry(&mut self, reason: &str) {
        if self.is_new(reason) {
            let Target { cluster, way, .. } = self.target;
            let transport = way.transport().as_str();
            tracing::info!(%cluster, gateway = %way, transport, reason, "no tunnel to the gateway; reconnecting");
        }
    }

    /// Returns true if a reason is not the one that was logged last.
    fn is_new(&mut self, reason: &str) -> bool {
        let without_digits: String = reason.chars().filter(|char| !char.is_ascii_digit()).collect();
        std::mem::replace(&mut self.last_logged, without_digits) != self.last_logged
    }

    fn set_failure(&self, failure: Option<DialFailure>) {
        let Target { cluster, way, .. } = self.target;
        self.context.tunnels.set_failure(cluster, way.transport(), &way.to_string(), failure);
    }

    fn count(&self, outcome: &str) {
        self.context.metrics.dials.with_label_values(&[self.target.cluster.as_str(), outcome]).inc();
    }
}
