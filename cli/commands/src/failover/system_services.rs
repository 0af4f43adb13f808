//! Pure: the Services of Kubernetes and of the mesh that tables leave out. Every cluster has its own instance of such a
//! Service, so its rows would only bury those of the applications.

use std::collections::BTreeSet;

use isthmus_api::FailoverRow;
use isthmus_dashboard::internal::is_system_service;

/// Returns the system's Services that no cluster imports, and that get no traffic through the mesh.
pub fn unused<'a>(rows: impl Iterator<Item = &'a FailoverRow>) -> BTreeSet<String> {
    let (used, idle): (Vec<_>, Vec<_>) =
        rows.filter(|row| is_system_service(&row.service)).partition(|row| is_used(row));
    let used: BTreeSet<_> = used.into_iter().map(|row| &row.service).collect();
    idle.into_iter().map(|row| &row.service).filter(|service| !used.contains(service)).cloned().collect()
}

fn is_used(row: &FailoverRow) -> bool {
    let is_imported = !row.excluded.is_empty() || row.clusters.iter().any(|one| one.cluster != row.importer);
    let has_requests = row.refused_per_second > 0.0 || row.clusters.iter().any(|one| one.requests_per_second > 0.0);
    is_imported || has_requests || row.open_connections.values().any(|count| count.open > 0)
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use crate::failover::status::tests::{sample_cluster, sample_row};

    /// Returns the row of a service that `server` has and nobody calls.
    pub fn idle_row(service: &str, importer: &str, server: &str) -> FailoverRow {
        let mut cluster = sample_cluster(server, 1.0);
        cluster.requests_per_second = 0.0;
        FailoverRow { excluded: [].into(), ..sample_row(service, importer, vec![cluster]) }
    }

    #[test]
    fn a_service_of_the_system_is_left_out_unless_some_cluster_imports_or_calls_it() {
        let mut called = idle_row("kube-system/called", "us", "us");
        called.clusters[0].requests_per_second = 0.2;
        let rows = [
            idle_row("default/kubernetes", "eu", "eu"),
            idle_row("shop/idle", "eu", "eu"),
            idle_row("kube-system/shared", "eu", "eu"),
            idle_row("kube-system/shared", "us", "eu"),
            idle_row("kube-system/called", "eu", "eu"),
            called,
        ];
        assert_eq!(Vec::from_iter(unused(rows.iter())), ["default/kubernetes"]);
    }
}
