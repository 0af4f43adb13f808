//! Applies the rules of control to the open outbound connections, and reports how many there are.

use std::{rc::Rc, sync::Arc, time::Duration};

use isthmus_mesh::request::priority::Scope;
use isthmus_runtime::feed::{Report, Reporter};
use isthmus_wire::feed::{OpenConnectionCount, OpenConnections};
use tokio::time::sleep;

use crate::{
    clock::now,
    snapshot::Snapshot,
    worker::{
        Shared, Worker,
        routed::{OpenCounts, Placement, Review, Verdict},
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
        let Review { counts, is_moving, has_connections } =
            worker.connections.review_routed(now(), |placement, zone| judge(shared, placement, zone));
        shared.open_counts.lock().insert(worker.number, counts);
        if !has_connections {
            worker.connections.routed.notified().await;
        }
        sleep(if is_moving { MOVING_INTERVAL } else { INTERVAL }).await;
    }
}

fn judge(shared: &Shared, placement: &Placement, zone: &str) -> Verdict {
    let snapshot = shared.snapshot.load();
    let Some(rules) = snapshot.connection_rules(&placement.service) else { return Verdict::Stay };
    let leaves_cluster =
        || rules.movable.contains(&placement.cluster) && would_leave(shared, &snapshot, placement, None);
    let leaves_zone = || {
        rules.movable_zones.contains(&(placement.cluster.clone(), zone.to_owned()))
            && would_leave(shared, &snapshot, placement, Some(zone))
    };
    if rules.forbidden.contains(&placement.cluster) {
        Verdict::Forbidden
    } else if leaves_cluster() || leaves_zone() {
        Verdict::Move(rules.close_over)
    } else {
        Verdict::Stay
    }
}

/// Returns true if a client that reconnects leaves its cluster, or this zone of it. Only the proxy can tell, because that
/// depends on the name, subset and port that were called.
fn would_leave(shared: &Shared, snapshot: &Snapshot, placement: &Placement, zone: Option<&str>) -> bool {
    let Some(state) = snapshot.service(&placement.service).filter(|_| !placement.is_to_pod) else { return false };
    let Some(all) = state.priorities(placement.subset.as_deref()) else { return false };
    let list = &all.for_port(placement.port).for_scope(placement.scope).list;
    let mut used = list.priorities().iter().enumerate().filter(|(index, _)| list.traffic(*index) > 0.0).peekable();
    used.peek().is_some()
        && used.all(|(_, priority)| match &priority.scope {
            // It is only a last resort.
            _ if priority.share <= 0.0 => false,
            Scope::Remote(cluster) if !shared.has_path(cluster) => false,
            Scope::Remote(cluster) => {
                let mut groups = state.endpoints.remote.get(cluster).into_iter().flatten();
                *cluster != placement.cluster
                    || zone.is_some_and(|zone| groups.all(|group| group.zone != zone || group.usable == 0))
            }
            _ => {
                let mut endpoints = priority.endpoints.iter().filter_map(|index| state.endpoints.local.get(*index));
                shared.config.common.cluster != placement.cluster
                    || zone.is_some_and(|zone| endpoints.all(|endpoint| endpoint.locality.zone != zone))
            }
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
        let counts = current.iter().map(|((service, cluster, zone), count)| OpenConnectionCount {
            service: service.to_string(),
            cluster: cluster.to_string(),
            zone: zone.to_string(),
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
