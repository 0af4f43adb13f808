//! The forms of earlier releases, as programs of those releases use them.

#![allow(deprecated)]

use std::time::Duration;

use isthmus_federation::batch::changes_due;

#[test]
fn a_small_mesh_and_a_quiet_cluster_write_all_their_changes() {
    assert_eq!(changes_due(100, 0, Duration::from_millis(200)), 100);
    assert_eq!([1, 2].map(|seconds| changes_due(300, 2, Duration::from_secs(seconds))), [0, 300]);
    assert_eq!([59, 60].map(|seconds| changes_due(3, 99, Duration::from_secs(seconds))), [0, 3]);
}

#[test]
fn a_busy_cluster_of_a_large_mesh_keeps_to_its_budget_until_its_backlog_is_full() {
    assert_eq!([60, 313, 314].map(|seconds| changes_due(300, 99, Duration::from_secs(seconds))), [0, 0, 32]);
    assert_eq!(changes_due(1024 + 70, 99, Duration::from_secs(60)), 70);
}
