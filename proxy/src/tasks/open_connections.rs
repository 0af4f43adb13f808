//! Applies the rules of control to the open outbound connections, and reports how many there are.

use std::{rc::Rc, sync::Arc, time::Duration};

use isthmus_core::request::priority::Scope;
use isthmus_runtime::feed::{Report, Reporter};
use isthmus_wire::feed::{OpenConnectionCount, OpenConnections};
use tokio::time::sleep;

use crate::{
    clock::now,
    snapshot::Snapshot,
    worker::{
        Shared, Worker,
        open_connections::{OpenCounts, Placement, Review, Verdict},
    },
};

/// The time between reviews, and between reports of changed counts.
const INTERVAL: Duration = Duration::from_secs(1);
/// The time between reviews while connections move. A connection without bytes between two reviews is quiet.
const MOVING_INTERVAL: Duration = Duration::from_millis(100);
/// Unchanged counts are repeated after this time, because control forgets those of a silent proxy.
const REPEAT_INTERVAL: Duration = Duration::from_secs(5);

/// Reviews the connections of a worker while it has any.
pub(super) async fn review(worker: Rc<Worker>) {
    let shared = &worker.shared;
    loop {
        let Review { counts, is_moving } = worker.open_connections.review(now(), |placement| judge(shared, placement));
        shared.open_counts.lock().insert(worker.number, counts);
        worker.open_connections.until_used().await;
        sleep(if is_moving { MOVING_INTERVAL } else { INTERVAL }).await;
    }
}

fn judge(shared: &Shared, placement: &Placement) -> Verdict {
    let snapshot = shared.snapshot.load();
    let Some(rules) = snapshot.connection_rules(&placement.service) else { return Verdict::Stay };
    if rules.forbidden.contains(&placement.cluster) {
        Verdict::Forbidden
    } else if rules.movable.contains(&placement.cluster) && would_move(shared, &snapshot, placement) {
        Verdict::Move(rules.close_over)
    } else {
        Verdict::Stay
    }
}

/// Returns true if a client that reconnects gets to another cluster. Only the proxy can tell, because that depends on the
/// name, subset and port that were called.
fn would_move(shared: &Shared, snapshot: &Snapshot, placement: &Placement) -> bool {
    let Some(state) = snapshot.service(&placement.service).filter(|_| !placement.is_to_pod) else { return false };
    let Some(all) = state.priorities(placement.subset.as_deref()) else { return false };
    let list = &all.for_port(placement.port).for_scope(placement.scope).list;
    let mut used = list.priorities().iter().enumerate().filter(|(index, _)| list.traffic(*index) > 0.0).peekable();
    used.peek().is_some()
        && used.all(|(_, priority)| match &priority.scope {
            // It is only a last resort.
            _ if priority.share <= 0.0 => false,
            Scope::Remote(cluster) => *cluster != placement.cluster && shared.has_path(cluster),
            _ => shared.config.common.cluster != placement.cluster,
        })
}

/// Reports the counts of all workers. It goes on during a drain, in which a node proxy may carry connections for hours.
pub(super) async fn report(shared: Arc<Shared>, reporter: Reporter) {
    let mut reported = OpenCounts::new();
    let mut reported_at = now();
    while tokio::time::timeout(INTERVAL, shared.drain.closed()).await.is_err() {
        let current = sum_of_workers(&shared);
        if current == reported && (current.is_empty() || now() < reported_at + REPEAT_INTERVAL) {
            continue;
        }
        let counts = current.iter().map(|((service, cluster), count)| OpenConnectionCount {
            service: service.to_string(),
            cluster: cluster.to_string(),
            open: count.open,
            to_pods: count.to_pods,
        });
        reporter.report(Report { open: Some(OpenConnections { counts: counts.collect() }), ..Report::default() });
        reported = current;
        reported_at = now();
    }
}

fn sum_of_workers(shared: &Shared) -> OpenCounts {
    let mut sum = OpenCounts::new();
    for (key, count) in shared.open_counts.lock().values().flatten() {
        *sum.entry(key.clone()).or_default() += *count;
    }
    sum
}
