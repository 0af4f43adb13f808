//! The changes in other clusters that wait for their compilation.
//!
//! A service that runs in a hundred clusters changes in one of them all the time, and each compilation sends the whole
//! service to every proxy. So the changes in clusters that get no requests are collected, and compiled together.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::name::{ClusterName, ServiceName};

/// The time after the last change of a service at which its changes are compiled.
const QUIET_MS: u64 = 10_000;
/// The longest time that a change waits, if the service keeps changing.
const MAX_WAIT_MS: u64 = 30_000;

/// Returns true if no requests for a service go to a cluster, nor would they after the next failure.
pub type IsIdle<'a> = &'a dyn Fn(&ServiceName, &ClusterName) -> bool;

/// The waiting changes of each service.
#[derive(Clone, Debug, Default)]
pub(super) struct Postponed(BTreeMap<ServiceName, Changes>);

#[derive(Clone, Debug, Default)]
struct Changes {
    first_ms: u64,
    last_ms: u64,
    clusters: BTreeSet<ClusterName>,
}

impl Postponed {
    pub(super) fn add(&mut self, service: ServiceName, cluster: ClusterName, now_ms: u64) {
        let changes = self.0.entry(service).or_insert_with(|| Changes { first_ms: now_ms, ..Changes::default() });
        changes.last_ms = now_ms;
        changes.clusters.insert(cluster);
    }

    /// Returns the services that cannot wait any longer.
    pub(super) fn due(&self, now_ms: u64, is_idle: IsIdle<'_>) -> BTreeSet<ServiceName> {
        let due = self.0.iter().filter(|(service, changes)| {
            now_ms.abs_diff(changes.last_ms) >= QUIET_MS
                || now_ms.abs_diff(changes.first_ms) >= MAX_WAIT_MS
                || !changes.clusters.iter().all(|cluster| is_idle(service, cluster))
        });
        due.map(|(service, _)| service.clone()).collect()
    }

    pub(super) fn forget(&mut self, compiled: &BTreeSet<ServiceName>) {
        self.0.retain(|service, _| !compiled.contains(service));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_that_keeps_changing_is_due_after_the_longest_wait() {
        let mut postponed = Postponed::default();
        let due_at = (0..2 * MAX_WAIT_MS).step_by(1000).find(|now_ms| {
            postponed.add(ServiceName::new("shop", "cart").unwrap(), "far".parse().unwrap(), *now_ms);
            !postponed.due(*now_ms, &|_, _| true).is_empty()
        });
        assert_eq!(due_at, Some(MAX_WAIT_MS));
    }
}
