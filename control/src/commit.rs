//! Starts and cancels operations for the admin port and the dashboard, and waits until the federation has them.

use std::time::Duration;

use crate::{
    api::{CancelRequest, Cancelled, StartRequest, Started},
    reconciler::Handle,
};

/// Time that a response to an operator waits for the operation to be committed to the Raft log.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Starts an operation, and waits a moment for its commit. The drills of one `group` stop together.
pub(crate) async fn start_and_commit(
    reconciler: &Handle,
    request: StartRequest,
    group: Option<u64>,
) -> Result<Started, String> {
    let mut started = reconciler.submit_operation(request, group).await?;
    started.uncommitted = !(started.quorum && reconciler.wait_committed(started.name.clone(), COMMIT_TIMEOUT).await);
    Ok(started)
}

/// Cancels an operation, and waits a moment for the commit of its end.
pub(crate) async fn cancel_and_commit(
    reconciler: &Handle,
    name: String,
    request: CancelRequest,
) -> Result<Cancelled, String> {
    let mut cancelled = reconciler.cancel_operation(name, request).await?;
    cancelled.uncommitted =
        !(cancelled.quorum && reconciler.wait_committed(cancelled.name.clone(), COMMIT_TIMEOUT).await);
    if !cancelled.uncommitted {
        cancelled.still_active_in.clear();
    }
    Ok(cancelled)
}
