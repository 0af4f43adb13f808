//! The limits of a `connectionPool` and a `retryBudget`, with what counts against them. All workers share the counts.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

use isthmus_mesh::{
    model::{ConnectionPool, RetryBudget},
    request::retry_budget::RecentRequests,
};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::clock::now;

/// A limit is reached.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the limit {field}: {limit} of the DestinationRule is reached at this proxy")]
pub(crate) struct Overflow {
    field: &'static str,
    limit: u32,
}

impl Overflow {
    pub(crate) fn of_connections(limit: Option<u32>) -> Self {
        Self { field: "maxConnections", limit: limit.unwrap_or_default() }
    }

    /// Returns the text for a limit of the connections to the application, which a Sidecar object may have set too.
    pub(crate) fn describe_inbound(&self) -> String {
        let Self { field, limit } = self;
        format!("the limit {field}: {limit} of its inbound connection pool is reached")
    }
}

#[derive(Default)]
struct Count(Arc<AtomicU32>);

/// Counts against a limit until it is dropped.
pub(crate) struct Counted(Arc<AtomicU32>);

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Count {
    fn add(&self, field: &'static str, limit: Option<u32>) -> Result<Counted, Overflow> {
        let limit = limit.unwrap_or(u32::MAX);
        let before = self.0.fetch_add(1, Ordering::Relaxed);
        let counted = Counted(Arc::clone(&self.0));
        if before < limit { Ok(counted) } else { Err(Overflow { field, limit }) }
    }

    fn value(&self) -> u32 {
        self.0.load(Ordering::Relaxed)
    }
}

/// What a request holds until its response has passed.
pub(crate) type Admission = (Counted, Option<OwnedSemaphorePermit>);

/// The limits for one port of a service or subset.
pub(crate) struct CircuitBreaker {
    pub(crate) settings: Arc<ConnectionPool>,
    pub(crate) budget: Option<RetryBudget>,
    connections: Option<Arc<Semaphore>>,
    pending: Count,
    requests: Count,
    retries: Count,
    recent: Mutex<RecentRequests>,
}

impl CircuitBreaker {
    pub(crate) fn new(settings: ConnectionPool, budget: Option<RetryBudget>) -> Self {
        let permits = settings.max_connections.map(|limit| (limit as usize).min(Semaphore::MAX_PERMITS));
        let connections = permits.map(|permits| Arc::new(Semaphore::new(permits)));
        let (pending, requests, retries, recent) = Default::default();
        Self { settings: Arc::new(settings), budget, connections, pending, requests, retries, recent }
    }

    /// Admits a TCP connection.
    pub(crate) fn admit_connection(&self) -> Result<Option<OwnedSemaphorePermit>, Overflow> {
        let permit = self.connections.clone().map(Semaphore::try_acquire_owned).transpose();
        permit.map_err(|_| Overflow::of_connections(self.settings.max_connections))
    }

    /// Admits a request. One that needs a connection for itself waits for it, in the order of arrival.
    pub(crate) async fn admit_request(&self, is_multiplexed: bool) -> Result<Admission, Overflow> {
        let connection = match self.connections.clone().filter(|_| !is_multiplexed) {
            // A task that only yields to others must not count as pending.
            Some(connections) => self.pending(tokio::task::unconstrained(connections.acquire_owned())).await?.ok(),
            None => None,
        };
        let counted = self.requests.add("http2MaxRequests", self.settings.max_requests)?;
        if let Some(budget) = self.budget.filter(|budget| !budget.interval.is_zero()) {
            self.recent.lock().add(now(), budget.interval);
        }
        Ok((counted, connection))
    }

    /// Waits for a connection. Unless that is there at once, the request counts as pending meanwhile.
    pub(crate) async fn pending<F: Future>(&self, connection: F) -> Result<F::Output, Overflow> {
        let (mut connection, mut counted) = (std::pin::pin!(connection), None);
        std::future::poll_fn(|context| {
            let polled = connection.as_mut().poll(context);
            if polled.is_pending() && counted.is_none() {
                counted = Some(self.pending.add("http1MaxPendingRequests", self.settings.max_pending_requests)?);
            }
            polled.map(Ok)
        })
        .await
    }

    /// Admits a retry.
    pub(crate) fn admit_retry(&self) -> Result<Counted, Overflow> {
        let Some(budget) = self.budget else { return self.retries.add("maxRetries", self.settings.max_retries) };
        let requests = if budget.interval.is_zero() {
            f64::from(self.requests.value().saturating_add(self.pending.value()))
        } else {
            self.recent.lock().count(now(), budget.interval)
        };
        self.retries.add("retryBudget", Some(budget.min_concurrency.max((requests * budget.percent / 100.0) as u32)))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn a_request_waits_for_a_connection_until_too_many_wait() {
        let limits = ConnectionPool { max_connections: Some(1), max_pending_requests: Some(1), ..Default::default() };
        let breaker = CircuitBreaker::new(limits, None);
        let admit = |is_multiplexed| breaker.admit_request(is_multiplexed).now_or_never().unwrap();
        let first = admit(false).unwrap();
        let mut second = Box::pin(breaker.admit_request(false));
        assert!((&mut second).now_or_never().is_none());
        assert_eq!(admit(false).err(), Some(Overflow { field: "http1MaxPendingRequests", limit: 1 }));
        assert!(admit(true).is_ok() && breaker.admit_connection().is_err());
        drop(first);
        assert!(second.now_or_never().unwrap().is_ok());
        assert_eq!((breaker.pending.value(), breaker.requests.value()), (0, 0));
    }

    #[test]
    fn a_budget_takes_the_place_of_the_limit_of_retries_and_grows_with_the_requests() {
        let budget = RetryBudget { percent: 20.0, min_concurrency: 3, interval: Duration::ZERO };
        for (budget, requests, retries) in [(None, 25, 1), (Some(budget), 2, 3), (Some(budget), 25, 5)] {
            let breaker = CircuitBreaker::new(ConnectionPool { max_retries: Some(1), ..Default::default() }, budget);
            let _open: Vec<_> = (0..requests).map(|_| breaker.admit_request(true).now_or_never()).collect();
            let admitted: Vec<_> = (0..9).filter_map(|_| breaker.admit_retry().ok()).collect();
            assert_eq!(admitted.len(), retries);
        }
    }
}
