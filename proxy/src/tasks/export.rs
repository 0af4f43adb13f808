//! Sends spans and log records to collectors. A collector in the mesh is called like any service, with mutual TLS and
//! failover. Others are found by DNS. The sidecar neither logs nor traces these requests.

mod message;
mod outage;
mod throttling;

use std::{
    rc::Rc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use isthmus_mesh::telemetry::provider::Collector;

use self::{message::Failure, outage::Outage};
use crate::{
    routing::callout::request,
    telemetry::{outputs::Exports, queue::Receiver},
    worker::Worker,
};

/// Time for which entries gather before they are sent.
const BATCH_DELAY: Duration = Duration::from_millis(200);

/// Starts a task for each collector.
pub(crate) async fn serve(worker: Rc<Worker>, mut exports: Exports) {
    while let Some((collector, queue)) = exports.recv().await {
        let exporter = Exporter { worker: Rc::clone(&worker), collector, queue, outage: None, is_dropping: false };
        isthmus_http::task::spawn(exporter.run());
    }
}

/// Empties the queue of one collector.
struct Exporter {
    worker: Rc<Worker>,
    collector: Collector,
    queue: Receiver,
    outage: Option<Outage>,
    /// True if the last batch was dropped.
    is_dropping: bool,
}

impl Exporter {
    async fn run(mut self) {
        while self.queue.woken.recv().await.is_some() {
            tokio::time::sleep(BATCH_DELAY).await;
            loop {
                let mut batch = self.queue.take();
                if batch.entries > 0 {
                    let body = message::body(self.collector.protocol, std::mem::take(&mut batch.bytes));
                    self.deliver(&body, batch.entries).await;
                }
                if !batch.has_successor() {
                    break;
                }
            }
        }
    }

    /// Sends a batch until the collector takes it, refuses it for good, or has been away for too long.
    async fn deliver(&mut self, body: &Bytes, entries: u64) {
        loop {
            let timeout = self.collector.timeout;
            let result = tokio::time::timeout(timeout, self.attempt(body)).await;
            let result = result.unwrap_or_else(|_| Err(format!("no response within {timeout:?}").into()));
            let failure = match result {
                Err(failure) if failure.is_temporary => failure,
                answer => {
                    self.outage = None;
                    return self.finish(answer, entries);
                }
            };
            let now = Instant::now();
            let outage = self.outage.get_or_insert_with(|| Outage::new(now));
            let delay = outage.next_delay(failure.delay, fastrand::f64());
            if outage.is_lasting(now) {
                self.finish(Err(failure), entries);
                // The wait also holds for the next batch.
                return tokio::time::sleep(delay).await;
            }
            tokio::time::sleep(delay).await;
        }
    }

    /// Returns the number of entries that the collector rejected.
    async fn attempt(&self, body: &Bytes) -> Result<u64, Failure> {
        let collector = &self.collector;
        let request = || message::request(collector, body);
        let (response, _guard) = request::send(&self.worker, &collector.host, collector.port, request).await?;
        message::read_response(collector.protocol, response).await
    }

    /// Counts the entries of a batch, and logs when the loss of batches begins or ends.
    fn finish(&mut self, result: Result<u64, Failure>, entries: u64) {
        self.queue.finish(*result.as_ref().unwrap_or(&entries));
        let host = &self.collector.host;
        let port = self.collector.port;
        match (std::mem::replace(&mut self.is_dropping, result.is_err()), result) {
            (false, Err(Failure { reason, .. })) => {
                tracing::warn!(host, port, reason, "the collector takes no telemetry; it is dropped until it does");
            }
            (true, Ok(_)) => tracing::info!(host, port, "the collector takes telemetry again"),
            _ => {}
        }
    }
}
