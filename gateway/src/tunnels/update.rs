//! Updates the paths to all clusters, and tells subscribers and peers what has changed.

use std::{sync::Arc, time::Instant};

use isthmus_mesh::name::ClusterName;

use super::{Connectivity, Tunnels, cluster::ClusterTunnels, transit};
use crate::probes::Pace;

/// Sidecars are not told of a new round trip that differs by less than this fraction of the old one (1/4).
const RTT_CHANGE_DIVISOR: u64 = 4;
/// Sidecars are not told of a new round trip that differs by less than this many microseconds.
const MIN_RTT_CHANGE_US: u64 = 500;

impl Tunnels {
    /// Discounts the time from `from` to `now`, for which this process was stalled, so that peers are not taken for
    /// silent.
    pub fn discount_stall(&self, from: Instant, now: Instant) {
        for peer in self.0.clusters.lock().values_mut() {
            peer.tunnels.iter_mut().for_each(|monitor| monitor.discount_stall(from, now));
            if let Some(path) = &mut peer.path {
                path.discount_stall(from, now);
            }
        }
    }

    /// Probes the tunnels, updates the state of every path as of `now`, and notifies subscribers of changes. Returns the
    /// fastest pace at which a tunnel is probed.
    pub fn update_paths(&self, now: Instant) -> Pace {
        self.update_where(now, |_, _| true)
    }

    /// As [`Tunnels::update_paths`], but passes over the unused clusters that are quiet. So one busy link does not make
    /// the gateway read all tunnels of a large mesh forty times a second.
    pub(crate) fn update_due_paths(&self, now: Instant) -> Pace {
        self.update_where(now, |_, peer| peer.needs_update(now))
    }

    pub(super) fn update_where(&self, now: Instant, is_due: impl Fn(&ClusterName, &ClusterTunnels) -> bool) -> Pace {
        let mut peers = self.0.clusters.lock();
        let mut updated = Vec::new();
        let mut pace = Pace::Idle;
        for (name, peer) in peers.iter_mut().filter(|(name, peer)| is_due(name, peer)) {
            let useful_before = peer.useful_tunnels();
            pace = pace.max(peer.update(self.0.outage_timeout, now));
            if peer.useful_tunnels() != useful_before {
                self.0.plans_changed.notify_one();
            }
            peer.record_history(now);
            updated.push((name.clone(), peer.connectivity(now)));
        }
        // All of this is sent while the lock is held, so that an older state never replaces a newer one.
        self.0.connectivity.send_if_modified(|current| {
            updated.retain(|(name, after)| has_changed(current.get(name), after.as_ref()));
            if updated.is_empty() && current.keys().all(|name| peers.contains_key(name)) {
                return false;
            }
            let current = Arc::make_mut(current);
            current.retain(|name, _| peers.contains_key(name));
            for (name, after) in updated {
                match after {
                    Some(after) => current.insert(name, after),
                    None => current.remove(&name),
                };
            }
            true
        });
        self.0.transit_routes.send_if_modified(|routes| transit::update_routes(routes, &peers));
        if let Some(offer) = &self.0.transit_offer {
            transit::update_offer(&mut offer.lock(), &peers);
        }
        pace
    }
}

fn has_changed(before: Option<&Connectivity>, after: Option<&Connectivity>) -> bool {
    let Some((before, after)) = before.zip(after) else { return before.is_some() != after.is_some() };
    let difference = before.path.rtt_us.abs_diff(after.path.rtt_us);
    let rtt_changed = difference >= MIN_RTT_CHANGE_US && difference >= before.path.rtt_us / RTT_CHANGE_DIVISOR;
    rtt_changed
        || before.path.is_loss_free != after.path.is_loss_free
        || before.path.has_hash_tables != after.path.has_hash_tables
        || before.path.lanes != after.path.lanes
        || before.path.state != after.path.state
        || before.tunnels != after.tunnels
}
