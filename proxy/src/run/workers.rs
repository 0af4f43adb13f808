//! The worker threads (docs/architecture/decisions.md, 20): each is a single-threaded Tokio runtime with its own listeners,
//! connection pools and metric handles.

use std::{cell::RefCell, rc::Rc, sync::Arc, thread::JoinHandle, time::Duration};

use isthmus_runtime::drain::Drain;
use tokio::{
    runtime::{Builder, LocalOptions},
    sync::broadcast::error::RecvError,
};

use crate::{
    clock::now,
    error::Error,
    export, jwks, listeners,
    telemetry::{Metrics, Telemetry, outputs::Exports, signals::Signals},
    trace::{self, TraceReceiver},
    upstream::{
        path::PathState,
        pool::{Pools, remote::RemotePool},
    },
    worker::{Shared, Worker},
};

/// How long inner connections over a draining path are kept, so that requests can open others first.
const DRAINING_PATH_GRACE: Duration = Duration::from_secs(1);
/// How often each worker drops connections that the other side closed, or that idled for too long.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(10);

/// The first worker also answers `isthmus trace`, sends to collectors and fetches JWT keys.
type Duties = (TraceReceiver, Exports, jwks::Fetcher);

/// Starts the configured number of workers.
pub(super) fn spawn(
    shared: &Arc<Shared>,
    metrics: &Metrics,
    drain: &Drain,
    duties: Duties,
) -> Result<Vec<JoinHandle<()>>, Error> {
    let mut duties = Some(duties);
    let mut threads = vec![];
    for number in 0..shared.config.workers.max(1) {
        let (shared, metrics, drain) = (Arc::clone(shared), metrics.clone(), drain.clone());
        let (duties, signals) = (duties.take(), Signals::new(&shared.outputs));
        let builder = std::thread::Builder::new().name(format!("worker-{number}"));
        let thread = builder.spawn(move || {
            let worker = Worker {
                number,
                shared,
                pools: Pools::default(),
                remote_pool: RemotePool::default(),
                telemetry: RefCell::new(Telemetry::new(metrics, signals)),
            };
            if let Err(error) = run_worker(Rc::new(worker), &drain, duties) {
                tracing::error!(%error, "a worker failed; the sidecar exits");
                drain.trigger().close("a worker failed");
            }
        });
        threads.push(thread.map_err(Error::io("cannot start a worker thread"))?);
    }
    Ok(threads)
}

fn run_worker(worker: Rc<Worker>, drain: &Drain, duties: Option<Duties>) -> Result<(), Error> {
    let runtime = Builder::new_current_thread().enable_all().build_local(LocalOptions::default());
    runtime.map_err(Error::io("cannot start the runtime of a worker"))?.block_on(async {
        if let Some((traces, exports, keys)) = duties {
            tokio::task::spawn_local(keys.serve(Rc::clone(&worker)));
            tokio::task::spawn_local(export::serve(Rc::clone(&worker), exports));
            tokio::task::spawn_local(trace::serve(Rc::clone(&worker), traces));
        }
        tokio::task::spawn_local(remove_unusable_connections(Rc::clone(&worker)));
        tokio::task::spawn_local(retire_connections(Rc::clone(&worker)));
        listeners::run(Rc::clone(&worker), drain.clone()).await?;
        drain.closed().await;
        Ok(())
    })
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
        tokio::task::spawn_local(async move {
            if state == PathState::Draining {
                tokio::time::sleep(DRAINING_PATH_GRACE).await;
            }
            worker.remote_pool.retire(state);
        });
    }
}
