//! The worker threads (docs/architecture/decisions.md, 20): each is a single-threaded Tokio runtime with its own listeners,
//! connection pools and metric handles.

use std::{rc::Rc, sync::Arc, thread::JoinHandle};

use isthmus_runtime::drain::Drain;
use tokio::runtime::{Builder, LocalOptions};

use crate::{
    error::Error,
    listeners,
    tasks::background::{self, Duties},
    telemetry::Metrics,
    worker::{Shared, Worker},
};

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
        let duties = duties.take();
        let builder = std::thread::Builder::new().name(format!("worker-{number}"));
        let thread = builder.spawn(move || {
            if let Err(error) = run_worker(Worker::new(number, shared, metrics), &drain, duties) {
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
        background::spawn(&worker, duties);
        listeners::run(Rc::clone(&worker), drain.clone()).await?;
        drain.closed().await;
        Ok(())
    })
}
