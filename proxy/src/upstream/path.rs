//! The state of the paths to remote clusters, as the local gateways report it. Gateways do not know which requests are
//! safe to retry; the sidecar does, so it decides what happens to them (docs/architecture/decisions.md, 16).

mod current;
mod table;
#[cfg(test)]
mod tests;
mod zones;

use std::{
    collections::HashMap,
    net::SocketAddr,
    time::{Duration, Instant},
};

use isthmus_mesh::name::ClusterName;
use isthmus_wire::tunnel::Lanes;
use parking_lot::Mutex;
use tokio::sync::{broadcast, watch};

use self::table::GatewayEntry;
pub(crate) use self::{
    current::{CurrentPath, LastMove, LegPath},
    table::{PathState, PathWatch},
    zones::Ends,
};

/// A gateway that sends nothing for this time is silent. Gateways send an update every 250 ms.
pub(crate) const SILENCE_TIMEOUT: Duration = Duration::from_millis(750);

/// A gateway, a path or a tunnel whose state has changed.
#[derive(Clone, Debug)]
pub(crate) struct PathChange {
    pub(crate) state: PathState,
    gateway: SocketAddr,
    /// `None`: all clusters.
    cluster: Option<ClusterName>,
    /// `None`: all tunnels.
    tunnel: Option<String>,
}

impl PathChange {
    /// Returns true if a connection through this gateway, to this cluster, over this tunnel is affected.
    pub(crate) fn affects(&self, gateway: SocketAddr, cluster: &ClusterName, tunnel: &str) -> bool {
        self.gateway == gateway
            && self.cluster.as_ref().is_none_or(|changed| changed == cluster)
            && self.tunnel.as_ref().is_none_or(|changed| changed == tunnel)
    }
}

/// The last reported states. All workers share them.
pub(crate) struct PathUpdates {
    gateways: Mutex<HashMap<SocketAddr, GatewayEntry>>,
    changes: broadcast::Sender<PathChange>,
    /// Wakes the requests that wait for a state.
    has_changed: watch::Sender<()>,
}

/// Changes that workers may lag behind: enough for all paths of a large mesh at once.
const CHANGE_QUEUE: usize = 1024;

impl Default for PathUpdates {
    fn default() -> Self {
        let changes = broadcast::channel(CHANGE_QUEUE).0;
        Self { gateways: Mutex::default(), changes, has_changed: watch::Sender::new(()) }
    }
}

impl PathUpdates {
    /// Watches the path of a connection through this gateway, to this cluster, over this tunnel.
    pub(crate) fn watch(&self, gateway: SocketAddr, cluster: &ClusterName, tunnel: &str) -> PathWatch {
        self.gateways.lock().entry(gateway).or_default().watch(cluster, tunnel)
    }

    /// Returns the state that a new stream to the cluster meets at this gateway. A gateway or path that drains takes no
    /// new streams, so it counts as lost.
    pub(crate) fn state(&self, gateway: SocketAddr, cluster: &ClusterName) -> PathState {
        self.gateways.lock().get(&gateway).map_or(PathState::Up, |entry| entry.state_for_new_streams(cluster))
    }

    /// Returns true if the gateway keeps silent tunnels open, and so knows `Header.last_resort`.
    pub(crate) fn outlives_outages(&self, gateway: SocketAddr) -> bool {
        self.gateways.lock().get(&gateway).is_some_and(GatewayEntry::outlives_outages)
    }

    /// Returns true if the gateway has stated a version that carries UDP.
    pub(crate) fn carries_udp(&self, gateway: SocketAddr) -> bool {
        self.gateways.lock().get(&gateway).is_some_and(GatewayEntry::carries_udp)
    }

    /// Returns the smoothed round trip time to the cluster through this gateway; zero if it is unknown.
    pub(crate) fn rtt(&self, gateway: SocketAddr, cluster: &ClusterName) -> Duration {
        self.gateways.lock().get(&gateway).map_or(Duration::ZERO, |entry| entry.rtt(cluster))
    }

    /// Remembers that the gateway sent something now.
    pub(crate) fn mark_alive(&self, gateway: SocketAddr) {
        self.gateways.lock().entry(gateway).or_default().last_heard = Some(Instant::now());
    }

    /// Returns true if one of the selected gateways sent something within [`SILENCE_TIMEOUT`].
    pub(crate) fn is_any_alive(&self, is_selected: impl Fn(SocketAddr) -> bool) -> bool {
        self.is_any_heard_within(SILENCE_TIMEOUT, is_selected)
    }

    /// Returns true if one of the selected gateways sent something within this time.
    pub(crate) fn is_any_heard_within(&self, time: Duration, is_selected: impl Fn(SocketAddr) -> bool) -> bool {
        let is_alive = |entry: &GatewayEntry| entry.last_heard.is_some_and(|at| at.elapsed() < time);
        self.gateways.lock().iter().any(|(gateway, entry)| is_selected(*gateway) && is_alive(entry))
    }

    /// Receives the changes from now on.
    pub(crate) fn changes(&self) -> broadcast::Receiver<PathChange> {
        self.changes.subscribe()
    }

    /// Completes when the next gateway begins to drain, counted from this call.
    pub(crate) fn next_drain(&self) -> impl Future<Output = ()> + use<> {
        let mut changes = self.changes();
        async move {
            // An error means that changes were missed, and a drain may be among them.
            while let Ok(change) = changes.recv().await {
                if change.state == PathState::Draining && change.cluster.is_none() {
                    return;
                }
            }
        }
    }

    /// Calls `find` now and after each change, until it returns something.
    pub(crate) async fn wait_for<T>(&self, mut find: impl FnMut() -> Option<T>) -> T {
        let mut has_changed = self.has_changed.subscribe();
        loop {
            if let Some(found) = find() {
                return found;
            }
            // This cannot fail, because `self` has the sender.
            let _ = has_changed.changed().await;
        }
    }

    /// Completes when the condition holds.
    pub(crate) async fn wait_until(&self, condition: impl Fn() -> bool) {
        self.wait_for(|| condition().then_some(())).await;
    }

    /// Sets the state of a gateway, and the highest protocol version that it has stated.
    pub(crate) fn set_gateway(&self, gateway: SocketAddr, state: PathState, version: u32) {
        let change = self.gateways.lock().entry(gateway).or_default().set(state, Some(version));
        self.notify(change, gateway, None, None);
    }

    /// Records that no updates arrive from a gateway. It may be frozen, and then its streams go on later.
    pub(crate) fn set_unreachable(&self, gateway: SocketAddr) {
        let change = self.gateways.lock().entry(gateway).or_default().set(PathState::Suspect, None);
        self.notify(change, gateway, None, None);
    }

    pub(crate) fn set_path(&self, gateway: SocketAddr, cluster: &ClusterName, state: PathState, rtt: Duration) {
        let change = self.gateways.lock().entry(gateway).or_default().set_path(cluster, state, rtt);
        self.notify(change, gateway, Some(cluster), None);
    }

    /// Records whether a path loses packets. No request waits for that, so nobody is notified.
    pub(crate) fn set_loss_free(&self, gateway: SocketAddr, cluster: &ClusterName, is_loss_free: bool) {
        self.gateways.lock().entry(gateway).or_default().set_loss_free(cluster, is_loss_free);
    }

    /// Records whether a path offers lanes. Heavy streams look that up by themselves.
    pub(crate) fn set_lanes(&self, gateway: SocketAddr, cluster: &ClusterName, lanes: Lanes) {
        self.gateways.lock().entry(gateway).or_default().set_lanes(cluster, lanes);
    }

    pub(crate) fn lanes(&self, gateway: SocketAddr, cluster: &ClusterName) -> Lanes {
        self.gateways.lock().get(&gateway).map_or(Lanes::Closed, |entry| entry.lanes(cluster))
    }

    /// Records whether all gateways of a path follow `Header.hash_table`.
    pub(crate) fn set_hash_tables(&self, gateway: SocketAddr, cluster: &ClusterName, has_hash_tables: bool) {
        self.gateways.lock().entry(gateway).or_default().set_hash_tables(cluster, has_hash_tables);
    }

    /// Returns true if one of these gateways has reported a path to the cluster that ignores `Header.hash_table`.
    pub(crate) fn lacks_hash_tables(&self, gateways: &[SocketAddr], cluster: &ClusterName) -> bool {
        let entries = self.gateways.lock();
        gateways.iter().filter_map(|gateway| entries.get(gateway)).any(|entry| entry.lacks_hash_tables(cluster))
    }

    pub(crate) fn set_tunnel(&self, gateway: SocketAddr, cluster: &ClusterName, tunnel: &str, state: PathState) {
        let change = self.gateways.lock().entry(gateway).or_default().set_tunnel(cluster, tunnel, state);
        self.notify(change, gateway, Some(cluster), Some(tunnel));
    }

    /// Begins a subscription, in which the gateway first lists all its paths and tunnels.
    pub(crate) fn begin_listing(&self, gateway: SocketAddr) {
        self.gateways.lock().entry(gateway).or_default().begin_listing();
    }

    /// Ends the list. Paths and tunnels that only an earlier subscription named were lost between the two.
    pub(crate) fn end_listing(&self, gateway: SocketAddr) {
        let unlisted = self.gateways.lock().get(&gateway).map(GatewayEntry::unlisted);
        for (cluster, tunnel) in unlisted.into_iter().flatten() {
            match tunnel {
                Some(tunnel) => self.set_tunnel(gateway, &cluster, &tunnel, PathState::Lost),
                None => self.set_path(gateway, &cluster, PathState::Lost, Duration::ZERO),
            }
        }
    }

    /// Tells workers and waiting requests of a new state. `None`: nothing has changed.
    fn notify(
        &self,
        state: Option<PathState>,
        gateway: SocketAddr,
        cluster: Option<&ClusterName>,
        tunnel: Option<&str>,
    ) {
        let Some(state) = state else { return };
        let change = PathChange { state, gateway, cluster: cluster.cloned(), tunnel: tunnel.map(str::to_owned) };
        // Fails if no worker runs, and then there are no connections either.
        let _ = self.changes.send(change);
        self.has_changed.send_replace(());
    }
}
