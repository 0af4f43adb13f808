//! Whether a gateway that leaves has a successor: the answer of its peer, and what the gateway makes of all answers.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use isthmus_mesh::name::ClusterName;

use super::{Tunnels, cluster::ClusterTunnels};
use crate::{path::TunnelHealth, transport::Transport, tunnel::Tunnel};

/// A gateway does not wait for a peer that has been silent for this time. A shorter outage must not end the wait.
const MAX_SILENCE: Duration = Duration::from_secs(10);

impl Tunnels {
    /// Records that the process at the other end of `asking` leaves, and returns true if it has a successor. Both
    /// happen under one lock, so two gateways that leave at once are never each other's successor.
    pub(crate) fn on_successor_query(&self, asking: &Tunnel, now: Instant) -> bool {
        let has_successor = self.with(&asking.info.cluster, |peer| {
            let same_process = peer.tunnels.iter().filter(|other| other.tunnel.peer.process == asking.peer.process);
            same_process.for_each(|other| other.tunnel.succession.mark_peer_leaving());
            // Transit does not replace a direct tunnel, because a service may rule it out.
            let in_transit = peer.usable(Transport::Transit).filter(|_| asking.info.transport == Transport::Transit);
            peer.usable_direct().chain(in_transit).any(|other| other.tunnel.succession.is_peer_staying(now))
        });
        has_successor.unwrap_or(false)
    }

    /// Returns the clusters in which a gateway depends on this gateway. `are_answers_due` is true once every peer that
    /// knows the query has had time to answer it.
    pub(crate) fn clusters_without_successor(&self, are_answers_due: bool, now: Instant) -> BTreeSet<ClusterName> {
        let peers = self.0.clusters.lock();
        let dependent = peers.iter().filter(|(_, peer)| lacks_successor(peer, are_answers_due, now));
        dependent.map(|(name, _)| name.clone()).collect()
    }
}

fn lacks_successor(peer: &ClusterTunnels, are_answers_due: bool, now: Instant) -> bool {
    // Older releases never answer. If this gateway could dial the cluster, its successor can too.
    let is_successor_assumed = are_answers_due && peer.usable_direct().any(|monitor| monitor.tunnel.info.dialled);
    peer.tunnels.iter().any(|monitor| {
        let silence = now.saturating_duration_since(monitor.answered_at);
        let is_dead = monitor.health == TunnelHealth::Suspect && silence >= MAX_SILENCE;
        let tunnel = &monitor.tunnel;
        !is_dead && !tunnel.is_draining() && tunnel.succession.is_peer_dependent(is_successor_assumed, now)
    })
}
