//! What one local gateway has reported of itself, its paths and their tunnels, and what follows for streams.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use isthmus_mesh::name::ClusterName;
use isthmus_wire::tunnel::{Headroom, Lanes};
use tokio::sync::watch;

/// The first protocol version whose gateways keep a silent tunnel open.
const OUTLIVES_OUTAGES_SINCE: u32 = 2;
/// The first protocol version whose gateways carry UDP.
const UDP_SINCE: u32 = 2;

/// The state of a gateway, a path or a tunnel. Of several, the worst counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PathState {
    /// Usable. This is also the state before the first update.
    #[default]
    Up,
    /// Open requests may finish, and no new ones are sent.
    Draining,
    /// An acknowledgement is late. Often a packet was lost, and nothing more.
    Overdue,
    /// It is silent, and may recover with all its streams.
    Suspect,
    /// It takes no new streams. The streams of a lost tunnel are closed.
    Lost,
}

/// Watches what one inner connection depends on: a local gateway, its path to the cluster, and a tunnel of that path.
#[derive(Clone)]
pub(crate) struct PathWatch {
    gateway: watch::Receiver<PathState>,
    path: watch::Receiver<PathState>,
    tunnel: watch::Receiver<PathState>,
    is_loss_free: Arc<AtomicBool>,
}

impl PathWatch {
    /// Returns true if the gateway has said that the path loses no packets.
    pub(crate) fn is_loss_free(&self) -> bool {
        self.is_loss_free.load(Ordering::Relaxed)
    }

    /// Returns the worst of the three states.
    pub(crate) fn state(&self) -> PathState {
        // The tunnels of a lost path may still recover.
        let path = (*self.path.borrow()).min(PathState::Suspect);
        let gateway = *self.gateway.borrow();
        path.max(gateway).max(*self.tunnel.borrow())
    }

    /// Returns true if one of the three is in this state or a worse one. Overdue acknowledgements do not count.
    pub(crate) fn has_reached(&self, least: PathState) -> bool {
        let states = [&self.gateway, &self.path, &self.tunnel].map(|state| *state.borrow());
        states.into_iter().any(|state| state >= least && state != PathState::Overdue)
    }

    /// Completes when [`Self::has_reached`] holds. Changes of other paths do not wake it.
    pub(crate) async fn reaches(mut self, least: PathState) {
        while !self.has_reached(least) {
            tokio::select! {
                Ok(()) = self.gateway.changed() => {}
                Ok(()) = self.path.changed() => {}
                Ok(()) = self.tunnel.changed() => {}
                else => std::future::pending::<()>().await,
            }
        }
    }
}

/// The subscription in which a gateway last named something.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Reported {
    /// Only the answer to a stream has named it.
    #[default]
    Never,
    Earlier,
    Current,
}

#[derive(Default)]
struct Status {
    state: watch::Sender<PathState>,
    reported: Reported,
    /// For a tunnel, the zone of the remote gateway.
    zone: String,
}

impl Status {
    fn state(&self) -> PathState {
        *self.state.borrow()
    }

    /// Returns the state if it is news.
    fn set(&mut self, state: PathState) -> Option<PathState> {
        let is_first = std::mem::replace(&mut self.reported, Reported::Current) == Reported::Never;
        // A gateway repeats its state four times a second, which must not wake its streams.
        let has_changed = self.state.send_if_modified(|current| std::mem::replace(current, state) != state);
        (has_changed || is_first).then_some(state)
    }

    fn mark_earlier(&mut self) {
        if self.reported == Reported::Current {
            self.reported = Reported::Earlier;
        }
    }
}

#[derive(Default)]
struct PathEntry {
    status: Status,
    rtt: Duration,
    is_loss_free: Arc<AtomicBool>,
    /// True if a gateway on the path ignores `Header.hash_table`.
    lacks_hash_tables: bool,
    lanes: Lanes,
    /// By the id that the gateway gave them.
    tunnels: HashMap<String, Status>,
}

impl PathEntry {
    /// A path that is up counts as overdue if all tunnels that could take a new stream are.
    fn state(&self) -> PathState {
        let has_tunnel =
            |state| self.tunnels.values().any(|tunnel| tunnel.reported != Reported::Never && tunnel.state() == state);
        match self.status.state() {
            PathState::Up if has_tunnel(PathState::Overdue) && !has_tunnel(PathState::Up) => PathState::Overdue,
            state => state,
        }
    }
}

/// One local gateway. Its setters return the new state if it is news.
#[derive(Default)]
pub(super) struct GatewayEntry {
    status: Status,
    /// The highest protocol version that it has stated.
    version: u32,
    /// Empty if it has stated none.
    pub(super) zone: String,
    pub(super) headroom: Headroom,
    pub(super) last_heard: Option<Instant>,
    paths: HashMap<ClusterName, PathEntry>,
}

impl GatewayEntry {
    pub(super) fn watch(&mut self, cluster: &ClusterName, tunnel: &str) -> PathWatch {
        let path = self.paths.entry(cluster.clone()).or_default();
        PathWatch {
            gateway: self.status.state.subscribe(),
            path: path.status.state.subscribe(),
            tunnel: path.tunnels.entry(tunnel.to_owned()).or_default().state.subscribe(),
            is_loss_free: Arc::clone(&path.is_loss_free),
        }
    }

    pub(super) fn state_for_new_streams(&self, cluster: &ClusterName) -> PathState {
        let path = self.paths.get(cluster).map_or(PathState::Up, PathEntry::state);
        let gateway = self.status.state();
        if [path, gateway].contains(&PathState::Draining) { PathState::Lost } else { path.max(gateway) }
    }

    pub(super) fn outlives_outages(&self) -> bool {
        self.version >= OUTLIVES_OUTAGES_SINCE
    }

    pub(super) fn carries_udp(&self) -> bool {
        self.version >= UDP_SINCE
    }

    pub(super) fn rtt(&self, cluster: &ClusterName) -> Duration {
        self.paths.get(cluster).map_or(Duration::ZERO, |path| path.rtt)
    }

    /// Sets the state of the gateway itself, and its version if the gateway has stated one.
    pub(super) fn set(&mut self, state: PathState, version: Option<u32>) -> Option<PathState> {
        self.version = version.unwrap_or(self.version);
        self.status.set(self.interpret(state))
    }

    pub(super) fn set_path(&mut self, cluster: &ClusterName, state: PathState, rtt: Duration) -> Option<PathState> {
        let state = self.interpret(state);
        let path = self.paths.entry(cluster.clone()).or_default();
        path.rtt = rtt;
        path.status.set(state)
    }

    pub(super) fn set_loss_free(&mut self, cluster: &ClusterName, is_loss_free: bool) {
        self.paths.entry(cluster.clone()).or_default().is_loss_free.store(is_loss_free, Ordering::Relaxed);
    }

    pub(super) fn set_lanes(&mut self, cluster: &ClusterName, lanes: Lanes) {
        self.paths.entry(cluster.clone()).or_default().lanes = lanes;
    }

    pub(super) fn lanes(&self, cluster: &ClusterName) -> Lanes {
        self.paths.get(cluster).map_or(Lanes::Closed, |path| path.lanes)
    }

    pub(super) fn set_hash_tables(&mut self, cluster: &ClusterName, has_hash_tables: bool) {
        self.paths.entry(cluster.clone()).or_default().lacks_hash_tables = !has_hash_tables;
    }

    pub(super) fn lacks_hash_tables(&self, cluster: &ClusterName) -> bool {
        self.paths.get(cluster).is_some_and(|path| path.lacks_hash_tables)
    }

    pub(super) fn set_tunnel(&mut self, cluster: &ClusterName, tunnel: &str, state: PathState) -> Option<PathState> {
        let state = self.interpret(state);
        let tunnels = &mut self.paths.entry(cluster.clone()).or_default().tunnels;
        let change = tunnels.entry(tunnel.to_owned()).or_default().set(state);
        // The id of a lost tunnel may never be used again, so it is forgotten once no connection depends on it.
        let is_open = |tunnel: &Status| tunnel.reported != Reported::Never && tunnel.state() != PathState::Lost;
        tunnels.retain(|_, tunnel| tunnel.state.receiver_count() > 0 || is_open(tunnel));
        change
    }

    pub(super) fn set_tunnel_zone(&mut self, cluster: &ClusterName, tunnel: &str, zone: &str) {
        if let Some(tunnel) = self.paths.get_mut(cluster).and_then(|path| path.tunnels.get_mut(tunnel)) {
            zone.clone_into(&mut tunnel.zone);
        }
    }

    /// Returns the ids and states of the tunnels that are known to end in this zone.
    pub(super) fn tunnels_in(&self, cluster: &ClusterName, zone: &str) -> Vec<(&str, PathState)> {
        let tunnels = self.paths.get(cluster).into_iter().flat_map(|path| &path.tunnels);
        let in_zone = tunnels.filter(|(_, tunnel)| !zone.is_empty() && tunnel.zone == zone);
        in_zone.map(|(id, tunnel)| (id.as_str(), tunnel.state())).collect()
    }

    /// A gateway of version 1 closes a silent tunnel after 3 s, so nothing waits for it to recover.
    fn interpret(&self, state: PathState) -> PathState {
        if state == PathState::Suspect && !self.outlives_outages() { PathState::Lost } else { state }
    }

    pub(super) fn begin_listing(&mut self) {
        for path in self.paths.values_mut() {
            path.status.mark_earlier();
            path.tunnels.values_mut().for_each(Status::mark_earlier);
        }
    }

    /// Returns the paths, and the tunnels with their ids, that only an earlier subscription has named.
    pub(super) fn unlisted(&self) -> Vec<(ClusterName, Option<String>)> {
        let mut unlisted = vec![];
        for (cluster, path) in &self.paths {
            let tunnels = path.tunnels.iter().map(|(id, tunnel)| (Some(id), tunnel));
            let earlier = tunnels.chain([(None, &path.status)]).filter(|(_, one)| one.reported == Reported::Earlier);
            unlisted.extend(earlier.map(|(id, _)| (cluster.clone(), id.cloned())));
        }
        unlisted
    }
}
