//! Sends spans and log records to collectors. A collector in the mesh is called like any service, with mutual TLS and
//! failover. Others are found by DNS. The sidecar neither logs nor traces these requests.

mod message;
mod throttling;

use std::{rc::Rc, time::Duration};

use bytes::Bytes;
use isthmus_core::telemetry::provider::Collector;

use self::message::Failure;
use crate::{
    routing::callout::request,
    telemetry::{outputs::Exports, queue::Receiver},
    worker::Worker,
};

/// Time for which entries gather before they are sent.
const BATCH_DELAY: Duration = Duration::from_millis(200);
/// The mean times between the attempts of one batch. After the last one it is dropped.
const RETRY_DELAYS: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(2)];

/// Starts a task for each collector.
pub(crate) async fn serve(worker: Rc<Worker>, mut exports: Exports) {
    while let Some((collector, queue)) = exports.recv().await {
        isthmus_http::task::spawn(export(Rc::clone(&worker), collector, queue));
    }
}

async fn export(worker: Rc<Worker>, collector: Collector, mut queue: Receiver) {
    let (host, port, mut was_failing) = (&collector.host, collector.port, false);
    while queue.woken.recv().await.is_some() {
        tokio::time::sleep(BATCH_DELAY).await;
        let batch = queue.take();
        if batch.entries == 0 {
            continue;
        }
        let result = deliver(&worker, &collector, message::body(collector.protocol, batch.bytes)).await;
        queue.finish(*result.as_ref().unwrap_or(&batch.entries));
        let delay = result.as_ref().err().and_then(|failure| failure.delay);
        match (std::mem::replace(&mut was_failing, result.is_err()), result) {
            (false, Err(Failure { reason, .. })) => {
                tracing::warn!(host, port, reason, "the collector takes no telemetry; it is dropped until it does");
            }
            (true, Ok(_)) => tracing::info!(host, port, "the collector takes telemetry again"),
            _ => {}
        }
        // The wait that the collector has asked for also holds for the next batch.
        if let Some(delay) = delay {
            tokio::time::sleep(delay).await;
        }
    }
}

/// Sends a batch. Returns the number of entries that the collector rejected.
async fn deliver(worker: &Rc<Worker>, collector: &Collector, body: Bytes) -> Result<u64, Failure> {
    let mut delays = RETRY_DELAYS.into_iter();
    loop {
        let result = tokio::time::timeout(collector.timeout, attempt(worker, collector, &body)).await;
        let result = result.unwrap_or_else(|_| Err(format!("no response within {:?}", collector.timeout).into()));
        match (result, delays.next()) {
            (Err(failure), Some(mean)) if failure.is_temporary => {
                tokio::time::sleep(retry_delay(&failure, mean, fastrand::f64())).await;
            }
            (result, _) => return result,
        }
    }
}

/// Returns the time until the next attempt. Its random part also follows a wait that the collector has asked for, so that
/// the sidecars do not return all at once. Meanwhile new entries fill the queue up to its limit.
fn retry_delay(failure: &Failure, mean: Duration, random: f64) -> Duration {
    failure.delay.unwrap_or_default().max(mean / 2) + mean.mul_f64(random)
}

async fn attempt(worker: &Rc<Worker>, collector: &Collector, body: &Bytes) -> Result<u64, Failure> {
    let request = || message::request(collector, body);
    let (response, _guard) = request::send(worker, &collector.host, collector.port, request).await?;
    message::read_response(collector.protocol, response).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_attempt_comes_before_the_time_that_the_collector_has_named() {
        for (asked, earliest) in [(None, 1), (Some(0), 1), (Some(10), 10)] {
            let failure = Failure { delay: asked.map(Duration::from_secs), ..String::new().into() };
            let delays = [0.0, 1.0].map(|random| retry_delay(&failure, Duration::from_secs(2), random).as_secs());
            assert_eq!(delays, [earliest, earliest + 2]);
        }
    }
}
