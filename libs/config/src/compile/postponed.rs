//! The changes in other clusters that wait for their compilation.
//!
//! A service that runs in a hundred clusters changes in one of them all the time, and each compilation sends the whole
//! service to every proxy. So the changes in clusters that get no requests are collected, and compiled together.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_core::name::{ClusterName, ServiceName};

/// The longest time that a change waits.
const MAX_WAIT_MS: u64 = 10_000;

/// Returns true if no requests for a service go to a cluster, nor would they after the next failure.
pub type IsIdle<'a> = &'a dyn Fn(&ServiceName, &ClusterName) -> bool;

/// For each service, the time of its first waiting change, and the clusters in which it has changed.
#[derive(Clone, Debug, Default)]
pub(super) struct Postponed(BTreeMap<ServiceName, (u64, BTreeSet<ClusterName>)>);

impl Postponed {
    pub(super) fn add(&mut self, service: ServiceName, cluster: ClusterName, now_ms: u64) {
        let (_, clusters) = self.0.entry(service).or_insert_with(|| (now_ms, BTreeSet::new()));
        clusters.insert(cluster);
    }

    /// Returns the services that cannot wait any longer.
    pub(super) fn due(&self, now_ms: u64, is_idle: IsIdle<'_>) -> BTreeSet<ServiceName> {
        let due = self.0.iter().filter(|(service, (since_ms, clusters))| {
            now_ms.abs_diff(*since_ms) >= MAX_WAIT_MS || !clusters.iter().all(|cluster| is_idle(service, cluster))
        });
        due.map(|(service, _)| service.clone()).collect()
    }

    pub(super) fn forget(&mut self, compiled: &BTreeSet<ServiceName>) {
        self.0.retain(|service, _| !compiled.contains(service));
    }
}
