//! All tunnels of this gateway, and the state of the path to each remote cluster.
//!
//! New streams use the best transport that works ([`crate::selection`]). Of its tunnels they use those that this gateway
//! dialled, or else those that the cluster dialled. All other tunnels stand by, and carry the streams of the peer.

mod cluster;
mod lanes;
mod monitor;
mod pick;
mod plan;
mod row;
mod successors;
mod transit;
mod update;
mod views;
mod zones;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use isthmus_mesh::{model::RemoteCluster, name::ClusterName};
use isthmus_wire::tunnel::TransitOffer;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use self::cluster::ClusterTunnels;
pub(crate) use self::lanes::LaneRoute;
pub use self::{
    pick::Pick,
    row::Row,
    transit::{MAX_OFFERED, TransitRoute},
    views::{Connectivity, ConnectivityMap, PathDetails, PathStatus},
};
use crate::{
    demand::SMALL_MESH,
    dial_failure::DialFailure,
    throttling::{Load, Rates},
    transport::Transport,
    tunnel::{Tunnel, traffic::Alarm},
};

/// All tunnels. Clones share them.
#[derive(Clone, Debug)]
pub struct Tunnels(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    clusters: Mutex<BTreeMap<ClusterName, ClusterTunnels>>,
    connectivity: watch::Sender<ConnectivityMap>,
    /// The number of tunnels that each cluster ever had.
    established: watch::Sender<BTreeMap<ClusterName, u64>>,
    transit_routes: watch::Sender<BTreeSet<TransitRoute>>,
    plans_changed: Notify,
    /// The last offer. `None` if this gateway gives no transit.
    transit_offer: Option<Mutex<TransitOffer>>,
    outage_timeout: Duration,
    alarm: Arc<Alarm>,
}

impl Tunnels {
    /// Creates an empty set. Tunnels with open streams outlive a silence of `outage_timeout`.
    #[must_use]
    pub fn new(outage_timeout: Duration, offers_transit: bool) -> Self {
        Self(Arc::new(Inner {
            clusters: Mutex::default(),
            connectivity: watch::Sender::default(),
            established: watch::Sender::default(),
            transit_routes: watch::Sender::default(),
            plans_changed: Notify::new(),
            transit_offer: offers_transit.then(Mutex::default),
            outage_timeout,
            alarm: Arc::default(),
        }))
    }

    /// Sets the remote clusters. The paths of all others are forgotten, and the caller closes their tunnels. A path has
    /// no state before its cluster names an address or a tunnel is up, because a cluster that could not be dialled yet
    /// has not failed.
    pub fn set_clusters<'a>(&self, clusters: impl IntoIterator<Item = &'a RemoteCluster>, now: Instant) {
        let mut peers = self.0.clusters.lock();
        let mut before = std::mem::take(&mut *peers);
        for cluster in clusters {
            let mut peer = before.remove(&cluster.name).unwrap_or_else(|| ClusterTunnels::new(now));
            peer.configure(&cluster.gateways, now);
            peers.insert(cluster.name.clone(), peer);
        }
        let is_mesh_large = peers.len() > SMALL_MESH;
        peers.values_mut().for_each(|peer| peer.follows_demand = is_mesh_large);
        for (name, removed) in before.into_iter().filter(|(_, peer)| !peer.tunnels.is_empty()) {
            peers.entry(name).or_insert_with(|| ClusterTunnels::new(now)).tunnels = removed.tunnels;
        }
        drop(peers);
        self.update_paths(now);
    }

    /// Adds a tunnel under the first of `ids` that no other one has.
    pub fn add(&self, tunnel: Tunnel, ids: impl Iterator<Item = String>) -> Arc<Tunnel> {
        let now = Instant::now();
        let cluster = tunnel.info.cluster.clone();
        let mut peers = self.0.clusters.lock();
        let tunnel = peers.entry(cluster.clone()).or_insert_with(|| ClusterTunnels::new(now)).add(tunnel, ids, now);
        if let Some(offer) = &self.0.transit_offer {
            transit::send_offer(&tunnel, &offer.lock());
        }
        drop(peers);
        self.0.established.send_modify(|established| *established.entry(cluster).or_default() += 1);
        self.update_where(now, |name, _| *name == tunnel.info.cluster);
        tunnel
    }

    /// Removes a tunnel that ended.
    pub fn remove(&self, tunnel: &Arc<Tunnel>) {
        let now = Instant::now();
        let mut peers = self.0.clusters.lock();
        if let Some(peer) = peers.get_mut(&tunnel.info.cluster) {
            peer.remove(tunnel, now);
        }
        peers.retain(|_, peer| peer.configured || !peer.tunnels.is_empty());
        drop(peers);
        self.update_where(now, |name, _| *name == tunnel.info.cluster);
        // Probes may have to be sent sooner now.
        self.request_update();
    }

    /// Ends when a tunnel with the cluster comes up after this call, which shows that the cluster can be reached.
    pub async fn established(&self, cluster: &ClusterName) {
        let mut established = self.0.established.subscribe();
        let before = established.borrow().get(cluster).copied();
        // The sender lives as long as `self`.
        let _ = established.wait_for(|established| established.get(cluster).copied() != before).await;
    }

    /// Returns true once [`Self::set_clusters`] has named this cluster.
    pub(crate) fn is_configured(&self, cluster: &ClusterName) -> bool {
        self.with(cluster, |peer| peer.configured).unwrap_or(false)
    }

    /// Returns true if there are tunnels in both directions with every cluster that names gateways, and one tunnel with
    /// each other cluster.
    #[must_use]
    pub fn are_complete(&self) -> bool {
        let peers = self.0.clusters.lock();
        peers.values().filter(|peer| peer.configured).all(|peer| {
            let has = |dialled: bool| peer.tunnels.iter().any(|monitor| monitor.tunnel.info.dialled == dialled);
            has(false) && (has(true) || peer.addresses.is_empty())
        })
    }

    /// Returns true if the cluster has tunnels, and their gateways all speak version 1 only.
    #[must_use]
    pub fn is_version_1(&self, cluster: &ClusterName) -> bool {
        self.with(cluster, |peer| {
            !peer.tunnels.is_empty() && peer.tunnels.iter().all(|monitor| monitor.tunnel.peer.is_version_1())
        })
        .unwrap_or(false)
    }

    /// Records why a way to a cluster has no tunnel, or that it has one. This changes no path.
    pub fn set_failure(&self, cluster: &ClusterName, transport: Transport, way: &str, failure: Option<DialFailure>) {
        self.with(cluster, |peer| {
            if peer.failures.contains(transport, way) != failure.is_some() {
                self.0.plans_changed.notify_one();
            }
            peer.failures.set(transport, way, failure);
        });
    }

    /// Records that all tunnels of the process at the other end of `tunnel` drain. Their own announcements follow, but
    /// meanwhile streams would move to them.
    pub fn mark_process_draining(&self, tunnel: &Tunnel, now: Instant) {
        self.with(&tunnel.info.cluster, |peer| {
            let same_process = peer.tunnels.iter().filter(|other| other.tunnel.peer.process == tunnel.peer.process);
            same_process.for_each(|other| other.tunnel.mark_draining(now));
        });
    }

    /// Sends the heartbeat of the local cluster to each remote one, at the next update at which it has a tunnel.
    pub fn send_heartbeat(&self, statement: &Bytes) {
        let now = Instant::now();
        for (position, peer) in self.0.clusters.lock().values_mut().enumerate() {
            peer.queue_heartbeat(statement, position, now);
        }
    }

    /// Requests an update of the paths, after something changed on a tunnel.
    pub fn request_update(&self) {
        self.0.alarm.ring();
    }

    /// Returns what wakes the task that updates the paths.
    #[must_use]
    pub fn alarm(&self) -> &Arc<Alarm> {
        &self.0.alarm
    }

    /// Returns a receiver of the routes in transit that should have a tunnel.
    #[must_use]
    pub fn transit_routes(&self) -> watch::Receiver<BTreeSet<TransitRoute>> {
        self.0.transit_routes.subscribe()
    }

    /// Returns true if this gateway gives transit.
    #[must_use]
    pub fn offers_transit(&self) -> bool {
        self.0.transit_offer.is_some()
    }

    /// Returns the load on QUIC to a cluster if it shows signs of a limit, and TCP could take over.
    #[must_use]
    pub fn strained_load(&self, cluster: &ClusterName) -> Option<Load> {
        self.with(cluster, |peer| peer.strained_load())?
    }

    /// Records the measurement that shows QUIC to a cluster to be throttled, or that it is not.
    pub fn set_throttled(&self, cluster: &ClusterName, rates: Option<Rates>) {
        self.with(cluster, |peer| peer.throttled = rates);
        self.request_update();
    }

    fn with<T>(&self, cluster: &ClusterName, action: impl FnOnce(&mut ClusterTunnels) -> T) -> Option<T> {
        self.0.clusters.lock().get_mut(cluster).map(action)
    }

    /// Returns a receiver of the state of all clusters that wakes at each change.
    #[must_use]
    pub fn connectivity(&self) -> watch::Receiver<ConnectivityMap> {
        self.0.connectivity.subscribe()
    }

    /// Returns the details of every path whose state is known.
    #[must_use]
    pub fn path_details(&self, now: Instant) -> BTreeMap<ClusterName, PathDetails> {
        let peers = self.0.clusters.lock();
        peers.iter().filter_map(|(name, peer)| Some((name.clone(), peer.path_details(name, now)?))).collect()
    }

    /// Returns all tunnels, by cluster, dialled ones first.
    #[must_use]
    pub fn all(&self) -> Vec<Arc<Tunnel>> {
        let peers = self.0.clusters.lock();
        peers.values().flat_map(|peer| &peer.tunnels).map(|monitor| Arc::clone(&monitor.tunnel)).collect()
    }

    /// Returns the rows of `GET /tunnels`.
    #[must_use]
    pub fn rows(&self, now: Instant) -> Vec<Row> {
        let mut rows = Vec::new();
        for peer in self.0.clusters.lock().values() {
            rows.extend(peer.tunnels.iter().map(|monitor| monitor.row(peer.carries_streams(&monitor.tunnel), now)));
        }
        rows
    }
}

#[cfg(test)]
mod tests;
