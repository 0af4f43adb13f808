//! Updates the paths to all clusters, and tells subscribers and peers what has changed.

use std::{collections::BTreeMap, sync::Arc, time::Instant};

use isthmus_core::name::ClusterName;

use super::{Connectivity, Tunnels, transit};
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
        let mut peers = self.0.clusters.lock();
        let mut connectivity = BTreeMap::new();
        let mut pace = Pace::Idle;
        for (name, peer) in peers.iter_mut() {
            pace = pace.max(peer.update(self.0.outage_timeout, now));
            peer.record_history(now);
            if let Some(current) = peer.connectivity(now) {
                connectivity.insert(name.clone(), current);
            }
        }
        // All of this is sent while the lock is held, so that an older state never replaces a newer one.
        self.0.connectivity.send_if_modified(|current| {
            let changed = has_changed(current, &connectivity);
            if changed {
                *current = Arc::new(connectivity);
            }
            changed
        });
        self.0.transit_routes.send_if_modified(|routes| transit::update_routes(routes, &peers));
        if let Some(offer) = &self.0.transit_offer {
            transit::update_offer(&mut offer.lock(), &peers);
        }
        pace
    }
}

fn has_changed(before: &BTreeMap<ClusterName, Connectivity>, now: &BTreeMap<ClusterName, Connectivity>) -> bool {
    let differs = |before: &Connectivity, after: &Connectivity| {
        let difference = before.path.rtt_us.abs_diff(after.path.rtt_us);
        let rtt_changed = difference >= MIN_RTT_CHANGE_US && difference >= before.path.rtt_us / RTT_CHANGE_DIVISOR;
        let loss_changed = before.path.is_loss_free != after.path.is_loss_free;
        let tables_changed = before.path.has_hash_tables != after.path.has_hash_tables;
        rtt_changed
            || loss_changed
            || tables_changed
            || before.path.state != after.path.state
            || before.tunnels != after.tunnels
    };
    before.len() != now.len()
        || now.iter().any(|(name, view)| before.get(name).is_none_or(|before| differs(before, view)))
}
