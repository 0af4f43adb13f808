//! Which transit this gateway offers, and which it should dial.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use isthmus_mesh::name::ClusterName;
use isthmus_wire::tunnel::TransitOffer;

use super::cluster::ClusterTunnels;
use crate::{transport::Transport, tunnel::Tunnel};

/// The most clusters in an offer. So many names of the greatest length fit into a frame.
pub const MAX_OFFERED: usize = 250;
/// The most clusters through which one cluster is dialled. There are several, because a service may rule out some.
const MAX_ROUTES: usize = 8;

type Clusters = BTreeMap<ClusterName, ClusterTunnels>;

/// A way to a cluster through another one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TransitRoute {
    /// The destination.
    pub cluster: ClusterName,
    /// The cluster that gives transit.
    pub via: ClusterName,
}

/// Returns the clusters to which this gateway can pass on a stream. Transit never leads through a second cluster.
fn offered(clusters: &Clusters) -> impl Iterator<Item = &str> {
    let reachable = clusters.iter().filter(|(_, peer)| peer.configured && direct_tunnels(peer).next().is_some());
    reachable.take(MAX_OFFERED).map(|(name, _)| name.as_str())
}

/// Brings the offer up to date, and sends it to all peers if it has changed.
pub(super) fn update_offer(offer: &mut TransitOffer, clusters: &Clusters) {
    if offered(clusters).eq(offer.clusters.iter().map(String::as_str)) {
        return;
    }
    offer.clusters = offered(clusters).map(ToOwned::to_owned).collect();
    for monitor in clusters.values().flat_map(|peer| &peer.tunnels) {
        send_offer(&monitor.tunnel, offer);
    }
}

/// Sends the offer, if the peer can use it.
pub(super) fn send_offer(tunnel: &Tunnel, offer: &TransitOffer) {
    if !tunnel.peer.is_version_1() && tunnel.info.transport != Transport::Transit {
        tunnel.outbox.send_transit_offer(offer.clone());
    }
}

/// Brings the routes to all clusters that want transit up to date. Returns true if they have changed.
pub(super) fn update_routes(routes: &mut BTreeSet<TransitRoute>, clusters: &Clusters) -> bool {
    let wanting = clusters.iter().filter(|(_, peer)| peer.wants_transit);
    let wanted = wanting.flat_map(|(cluster, _)| {
        let offering = clusters.iter().filter(move |(via, peer)| *via != cluster && carrier(peer, cluster).is_some());
        offering.take(MAX_ROUTES).map(move |(via, _)| (cluster, via))
    });
    // Both sequences are ordered by the destination, and then by the cluster that gives transit.
    let has_changed = wanted.clone().ne(routes.iter().map(|route| (&route.cluster, &route.via)));
    if has_changed {
        *routes = wanted.map(|(cluster, via)| TransitRoute { cluster: cluster.clone(), via: via.clone() }).collect();
    }
    has_changed
}

/// Returns the best tunnel to `via` whose gateway offers transit to the cluster `to`.
pub(super) fn carrier<'a>(via: &'a ClusterTunnels, to: &ClusterName) -> Option<&'a Arc<Tunnel>> {
    direct_tunnels(via).find(|tunnel| tunnel.transit_offer.lock().contains(to))
}

/// Returns the direct tunnels whose gateways know transit, those that carry new streams first.
pub(super) fn direct_tunnels(peer: &ClusterTunnels) -> impl Iterator<Item = &Arc<Tunnel>> {
    let carriers = peer.usable_direct().filter(|monitor| peer.carries_streams(&monitor.tunnel));
    let tunnels = carriers.chain(peer.usable_direct()).map(|monitor| &monitor.tunnel);
    tunnels.filter(|tunnel| !tunnel.peer.is_version_1())
}
