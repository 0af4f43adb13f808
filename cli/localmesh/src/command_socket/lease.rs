//! The mesh's end of a lease, which keeps the workload of a program for as long as a connection stays open. The kernel
//! closes that connection however its holder ends.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use isthmus_mesh::name::ClusterName;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::timeout;

use crate::{
    channel::Channel,
    plan::workload_spec::{AddedWorkload, WorkloadKind, WorkloadSpec},
    workloads::Workloads,
};

/// The time in which a holder has to confirm that it ends its program. It may be frozen, or of release 0.4.0.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(3);
/// The longest grace period of a program, and a minute.
const END_TIMEOUT: Duration = Duration::from_secs(3660);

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

/// Asks a machine's cluster that has restarted for the workload of an earlier lease.
#[derive(Serialize, Deserialize)]
#[serde(tag = "ask", rename = "resume")]
pub(crate) struct ResumeRequest {
    pub(crate) workload: AddedWorkload,
}

/// Returns when the lease has ended.
pub(super) async fn grant(workloads: Workloads<'_>, request: &LeaseRequest, holder: &mut Channel) -> Result<()> {
    match request {
        LeaseRequest::New(spec) => {
            let workload = workloads.add_unpublished(WorkloadSpec::clone(spec), WorkloadKind::Program).await?;
            serve_and_remove(&workloads, &workload, holder).await
        }
        LeaseRequest::Existing { cluster, name } => {
            let found = workloads.list().into_iter().find(|one| one.spec.cluster == *cluster && one.name == *name);
            serve(&workloads, &found.with_context(|| format!("no workload {name} in {cluster}"))?, holder).await
        }
    }
}

/// Returns when the resumed lease has ended.
pub(super) async fn resume(workloads: Workloads<'_>, workload: &AddedWorkload, holder: &mut Channel) -> Result<()> {
    ensure!(workloads.added.leases.claim(workload), "the workload {} was removed", workload.name);
    serve_and_remove(&workloads, workload, holder).await
}

async fn serve_and_remove(workloads: &Workloads<'_>, workload: &AddedWorkload, holder: &mut Channel) -> Result<()> {
    let mut is_ending = workloads.added.leases.is_ending.subscribe();
    let served = tokio::select! {
        served = serve(workloads, workload, holder) => served,
        true = async { is_ending.wait_for(|is_ending| *is_ending).await.is_ok() } => return end(holder).await,
    };
    drop(is_ending);
    served.and(workloads.remove(&workload.spec.cluster, &workload.name).await)
}

/// Tells the holder that the mesh stops, and waits until its program has ended.
async fn end(holder: &mut Channel) -> Result<()> {
    holder.respond(Ok(Value::Null)).await?;
    let mut limit = CONFIRM_TIMEOUT;
    while timeout(limit, holder.read_request()).await??.is_some() {
        limit = END_TIMEOUT;
    }
    Ok(())
}

async fn serve(workloads: &Workloads<'_>, workload: &AddedWorkload, holder: &mut Channel) -> Result<()> {
    holder.respond(Ok(serde_json::to_value(workload)?)).await?;
    // Until the mesh stops, the holder's only further message asks for the Service.
    while holder.read_request().await?.is_some() {
        workloads.publish(workload)?;
    }
    Ok(())
}
