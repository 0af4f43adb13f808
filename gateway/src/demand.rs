//! Decides how many tunnels a cluster is worth, from the streams that it gets. Time is an argument.
//!
//! An unused cluster keeps one tunnel of each transport, so that its first stream waits for no handshake.
//!
//! The first streams take the tunnels that are open, while the gateway dials more. Streams do not move to even out the
//! tunnels, so those of the first round trips may share one worker.

use std::time::{Duration, Instant};

/// With up to this many other clusters, all tunnels together take a few megabytes, and are always open.
pub(crate) const SMALL_MESH: usize = 4;
/// The most tunnels to one address, which is also the most workers.
pub(crate) const MAX_TUNNELS: usize = 64;
/// A cluster is unused after this time without a stream.
const UNUSED_AFTER: Duration = Duration::from_secs(300);
/// The working addresses of an unused cluster that are dialled. Two of them may fail together.
const UNUSED_ADDRESSES: usize = 3;

/// The recent streams to one cluster.
#[derive(Debug, Default)]
pub(crate) struct Demand {
    /// The most streams that were open at once since the cluster was last unused.
    peak: usize,
    used_at: Option<Instant>,
}

impl Demand {
    /// Records the number of streams that are open at `now`.
    pub(crate) fn observe(&mut self, streams: usize, now: Instant) {
        if streams > 0 {
            self.peak = self.peak.max(streams);
            self.used_at = Some(now);
        } else if self.used_at.is_some_and(|at| now.saturating_duration_since(at) >= UNUSED_AFTER) {
            *self = Self::default();
        }
    }

    /// Returns the tunnels that are worth having to each address: one for each stream, and one for the next stream.
    pub(crate) fn tunnels(&self) -> usize {
        (self.peak + 1).min(MAX_TUNNELS)
    }
}

/// Returns the addresses of an unused cluster that are dialled. An address that has failed is still tried, and brings in
/// another one. Gateways begin at different addresses by their `seed`, so that no node gets the tunnels of all clusters.
pub(crate) fn standby_addresses(all: &[String], seed: u64, has_failed: impl Fn(&str) -> bool) -> Vec<String> {
    let first = seed.checked_rem(all.len() as u64).unwrap_or(0) as usize;
    let mut chosen = Vec::new();
    let mut working = 0;
    for address in all.iter().cycle().skip(first).take(all.len()) {
        chosen.push(address.clone());
        working += usize::from(!has_failed(address));
        if working == UNUSED_ADDRESSES {
            break;
        }
    }
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tunnels_grow_with_the_streams_and_shrink_only_after_a_time_without_any() {
        let start = Instant::now();
        let mut demand = Demand::default();
        let mut tunnels = |streams, seconds| {
            demand.observe(streams, start + Duration::from_secs(seconds));
            demand.tunnels()
        };
        assert_eq!([tunnels(0, 0), tunnels(1, 1), tunnels(5, 2)], [1, 2, 6]);
        assert_eq!(tunnels(1, 1_000), 6, "the open stream may be on any of them");
        assert_eq!([tunnels(0, 1_299), tunnels(0, 1_300)], [6, 1]);
        assert_eq!(tunnels(10_000, 1_301), MAX_TUNNELS);
    }

    #[test]
    fn each_failed_address_of_an_unused_cluster_brings_in_another() {
        let all = ["a", "b", "c", "d", "e"].map(String::from);
        assert_eq!(standby_addresses(&all, 8, |_| false), ["d", "e", "a"]);
        assert_eq!(standby_addresses(&all, 8, |address| address == "e"), ["d", "e", "a", "b"]);
        assert_eq!(standby_addresses(&all, 0, |_| true), all);
        assert!(standby_addresses(&[], 8, |_| false).is_empty());
    }
}
