//! The mesh's end of a lease, which keeps the workload of a program for as long as a connection stays open. The kernel
//! closes that connection however its holder ends.

use anyhow::{Context, Result};
use isthmus_mesh::name::ClusterName;
use serde::{Deserialize, Serialize};

use super::channel::Channel;
use crate::{
    plan::workload_spec::{AddedWorkload, WorkloadKind, WorkloadSpec},
    workloads::Workloads,
};

/// The workload that a program asks for.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LeaseRequest {
    /// A new workload, which ends with the lease.
    New(Box<WorkloadSpec>),
    /// A workload of a mesh file, which outlives the restarts of its program.
    Existing {
        /// Its cluster.
        cluster: ClusterName,
        /// Its unique name.
        name: String,
    },
}

/// Returns when the lease has ended.
pub(super) async fn grant(workloads: Workloads<'_>, request: &LeaseRequest, holder: &mut Channel) -> Result<()> {
    match request {
        LeaseRequest::New(spec) => {
            let workload = workloads.add_unpublished(WorkloadSpec::clone(spec), WorkloadKind::Program).await?;
            let served = serve(&workloads, &workload, holder).await;
            served.and(workloads.remove(&spec.cluster, &workload.name).await)
        }
        LeaseRequest::Existing { cluster, name } => {
            let found = workloads.list().into_iter().find(|one| one.spec.cluster == *cluster && one.name == *name);
            serve(&workloads, &found.with_context(|| format!("no workload {name} in {cluster}"))?, holder).await
        }
    }
}

async fn serve(workloads: &Workloads<'_>, workload: &AddedWorkload, holder: &mut Channel) -> Result<()> {
    holder.respond(Ok(serde_json::to_value(workload)?)).await?;
    // The holder's only further message asks for the Service.
    while holder.read_request().await?.is_some() {
        workloads.publish(workload)?;
    }
    Ok(())
}
