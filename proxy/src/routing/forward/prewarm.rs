//! Keeps a connection open to the fallback cluster. If the cluster in use falls silent, its requests move at once, and
//! not after the three round trips that opening a connection takes.

use std::rc::Rc;

use isthmus_mesh::request::priority::{FailedParts, Scope};

use super::{StreamOpener, Target, candidates::choose_part};
use crate::{snapshot::Priorities, upstream::pool::remote::Protocol, worker::Worker};

/// Opens a connection in the background if there is none, while a remote cluster serves the requests. If local
/// endpoints serve them, other local endpoints come next, and no remote cluster has to hold connections for that.
pub(super) fn open_fallback_connection(
    worker: &Rc<Worker>,
    target: &Target<'_>,
    priorities: &Priorities,
    chosen: usize,
) {
    let is_due = priorities.get(chosen).is_some_and(|(priority, upstream_cluster)| {
        matches!(priority.scope, Scope::Remote(_)) && upstream_cluster.is_prewarm_due(worker.number)
    });
    let fallback = priorities.list.fallbacks(chosen).next().filter(|_| is_due);
    let Some((priority, _)) = fallback.and_then(|index| priorities.get(index)).filter(|(next, _)| next.share > 0.0)
    else {
        return;
    };
    let Scope::Remote(cluster) = &priority.scope else { return };
    let parts = fallback.and_then(|index| priorities.parts.get(index));
    let priority = choose_part(target, parts, &FailedParts::default(), None).map_or(priority, |(_, part)| part);
    let key = target.pool_key(priority, cluster, Protocol::Http2);
    if worker.shared.has_path(cluster) && worker.remote_pool.reserve_first(&key) {
        let opener = StreamOpener::new(target, priority, &key, vec![]);
        let worker = Rc::clone(worker);
        isthmus_http::task::spawn(async move {
            let _ = opener.open_pooled(&worker).await;
        });
    }
}
