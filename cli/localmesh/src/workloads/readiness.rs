//! Whether the control planes list an added workload as an endpoint that can be called.

use std::time::Duration;

use anyhow::Result;
use isthmus_mesh::name::ServiceName;
use tokio::time::{Instant, sleep};

use crate::{
    collector,
    plan::{ClusterPlan, workload_spec::AddedWorkload},
};

/// The time in which control learns that a port has closed.
const UNREADY_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) async fn can_call(caller: &ClusterPlan, workload: &AddedWorkload) -> Result<bool> {
    let AddedWorkload { spec, name, .. } = workload;
    let endpoints = collector::ready_endpoints(caller, &ServiceName::new(&spec.namespace, &spec.name)?).await;
    // Other clusters know the endpoints of a zone only as a whole.
    let is_remote = caller.name != spec.cluster;
    Ok(endpoints.iter().any(|row| row.cluster == spec.cluster && (is_remote || row.endpoint == *name)))
}

/// Waits until the workload's cluster has noticed the end of its program, whose readiness must not count for the next one.
/// It may never notice if the next program has opened the port at once, so the wait has a limit.
pub(crate) async fn wait_until_unready(cluster: &ClusterPlan, workload: &AddedWorkload) -> Result<()> {
    let deadline = Instant::now() + UNREADY_TIMEOUT;
    while Instant::now() < deadline && can_call(cluster, workload).await? {
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
