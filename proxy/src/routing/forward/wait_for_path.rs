//! Waits for a path if no local gateway reaches any cluster that should serve the request. Either this machine stalled,
//! or all paths were lost a moment ago and control has not decided yet. A request of which nothing was sent waits that
//! out, so that a short stall does not fail it.

use std::time::Duration;

use isthmus_mesh::request::priority::{Priority, PriorityList, Scope};

use crate::worker::Shared;

/// How long a request waits. If no path has recovered by then, control will have decided.
const PATH_WAIT: Duration = Duration::from_secs(1);

/// Returns true once a cluster that should serve the request can be reached again. Returns false if no path was
/// missing, or if none recovers within [`PATH_WAIT`].
pub(super) async fn path_recovers(shared: &Shared, priorities: &PriorityList) -> bool {
    if !is_path_missing(shared, priorities) {
        return false;
    }
    let recovery = shared.path_updates.wait_until(|| !is_path_missing(shared, priorities));
    tokio::time::timeout(PATH_WAIT, recovery).await.is_ok()
}

/// Returns true if endpoints that should get requests exist only in remote clusters, and none of these can be reached.
fn is_path_missing(shared: &Shared, priorities: &PriorityList) -> bool {
    let is_in_use = |priority: &&Priority| priority.usable > 0 && priority.share > 0.0;
    let mut in_use = priorities.priorities().iter().filter(is_in_use).peekable();
    let lacks_path = |scope: &Scope| match scope {
        Scope::Remote(cluster) => !shared.has_path(cluster),
        _ => false,
    };
    in_use.peek().is_some() && in_use.all(|priority| lacks_path(&priority.scope))
}
