//! What a worker does beside serving connections.

use std::{rc::Rc, time::Duration};

use tokio::sync::broadcast::error::RecvError;

use crate::{
    clock::now,
    security::{self, jwks},
    tasks::{
        export, open_connections, pod_probes,
        trace::{self, TraceReceiver},
    },
    telemetry::outputs::Exports,
    upstream::path::PathState,
    worker::Worker,
};

/// How long inner connections over a draining path are kept, so that requests can open others first.
const DRAINING_PATH_GRACE: Duration = Duration::from_secs(1);
/// How often each worker drops connections that the other side closed, or that idled for too long.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(10);

/// The first worker of a workload also answers `isthmus trace`, sends to collectors, probes pods and fetches JWT keys.
pub(crate) struct Duties {
    pub(crate) traces: TraceReceiver,
    pub(crate) exports: Exports,
    pub(crate) keys: jwks::Fetcher,
}

/// Starts the tasks of a worker on the current thread.
pub(crate) fn spawn(worker: &Rc<Worker>, duties: Option<Duties>) {
    if let Some(Duties { traces, exports, keys }) = duties {
        isthmus_http::task::spawn(keys.serve(Rc::clone(worker)));
        isthmus_http::task::spawn(pod_probes::run(Rc::clone(worker)));
        isthmus_http::task::spawn(export::serve(Rc::clone(worker), exports));
        isthmus_http::task::spawn(trace::serve(Rc::clone(worker), traces));
    }
    isthmus_http::task::spawn(remove_unusable_connections(Rc::clone(worker)));
    isthmus_http::task::spawn(retire_connections(Rc::clone(worker)));
    isthmus_http::task::spawn(open_connections::review(Rc::clone(worker)));
    isthmus_http::task::spawn(security::review_on_changes(Rc::clone(worker)));
}

async fn remove_unusable_connections(worker: Rc<Worker>) {
    loop {
        tokio::time::sleep(CLEANUP_INTERVAL).await;
        worker.pools.remove_unusable();
        worker.remote_pool.remove_unusable();
        worker.telemetry.borrow_mut().clean_up(now());
    }
}

/// Releases inner connections when their path changes: over a suspect or lost path at once, over a draining one after
/// [`DRAINING_PATH_GRACE`]. A released connection closes with its last request.
async fn retire_connections(worker: Rc<Worker>) {
    let mut changes = worker.shared.path_updates.changes();
    loop {
        let state = match changes.recv().await {
            Ok(change) => {
                worker.remote_pool.apply(&change);
                change.state
            }
            Err(RecvError::Lagged(_)) => {
                worker.remote_pool.refresh();
                PathState::Draining
            }
            Err(RecvError::Closed) => return,
        };
        if matches!(state, PathState::Up | PathState::Overdue) {
            continue;
        }
        let worker = Rc::clone(&worker);
        isthmus_http::task::spawn(async move {
            if state == PathState::Draining {
                tokio::time::sleep(DRAINING_PATH_GRACE).await;
            }
            worker.remote_pool.retire(state);
        });
    }
}
