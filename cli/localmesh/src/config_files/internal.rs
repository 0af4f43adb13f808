//! The entrance to the files of a mesh, for the crates of Isthmus. Other programs must not use it.

use anyhow::Result;
use isthmus_mesh::public_dns::Settings;
use isthmus_runtime::disk::internal::Transaction;

use super::{prepare_cluster, renew_or_keep_enrolments, stage_cluster, stage_monitoring, write_examples};
use crate::{
    plan::{ClusterPlan, Plan},
    state::{StateDir, unless_disk_is_full},
};

/// Writes all files for the processes of `plan`. `zone` is the public zone that its ingresses serve.
///
/// # Errors
/// Fails if a file cannot be written or a key cannot be created.
pub fn write_all(plan: &Plan, state: &StateDir, zone: Option<&Settings>) -> Result<()> {
    for cluster in &plan.clusters {
        prepare_cluster(plan, cluster, state)?;
        state.urgent_change().apply(|change| stage_cluster(change, plan, cluster, state, zone))?;
        renew_or_keep_enrolments(plan, cluster, state)?;
        // The examples would refer to services that do not exist.
        if plan.clusters.iter().any(ClusterPlan::has_demo) {
            unless_disk_is_full(write_examples(cluster, &state.config_dir(&cluster.name)))?;
        }
    }
    unless_disk_is_full(Transaction::default().apply(|change| stage_monitoring(change, plan, state))).map(drop)
}
