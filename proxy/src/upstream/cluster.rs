//! The requests of a service to one cluster: the rate limit that control set, and the counts for the load report.
//!
//! All snapshots share this state. Each worker counts in its own counters, and the load report empties them. So no
//! request waits for another one to be counted, and only a request with a rate limit or a session takes a lock.

mod call;
mod declines;
mod exchanges;

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering},
    },
    time::Duration,
};

use isthmus_mesh::{
    ending::Ending,
    failover::{
        token_bucket::TokenBucket,
        window::{LATENCY_BUCKETS, latency_bucket},
    },
    name::ClusterName,
    request::{internal::sessions::Session, offer::Cause},
};
use isthmus_wire::feed::{Calls, Declines};
use parking_lot::Mutex;

use self::{call::CallCounters, declines::DeclineCounts, exchanges::ExchangeCounts};
pub(crate) use self::{
    call::{Call, Rejection},
    exchanges::ExchangeTracker,
};
use super::sessions::ClusterSessions;
use crate::clock::now;

/// Time after which a worker checks again whether it has a connection to the fallback cluster, in milliseconds.
const PREWARM_INTERVAL_MS: u64 = 500;

/// The requests of a service to one cluster, local or remote.
pub(crate) struct UpstreamCluster {
    pub(crate) cluster: ClusterName,
    is_rate_limited: AtomicBool,
    rate_limit: Mutex<Option<(f64, TokenBucket)>>,
    declines: Mutex<DeclineCounts>,
    /// `None` until a session has come, which for most services never happens.
    sessions: Mutex<Option<Box<ClusterSessions>>>,
    /// Empty until a TCP connection has come.
    exchanges: OnceLock<ExchangeCounts>,
    /// One for each worker.
    counters: Box<[WorkerCounters]>,
}

/// The counts of one worker. They have cache lines of their own, so that workers do not slow each other down.
#[derive(Default)]
#[repr(align(128))]
struct WorkerCounters {
    /// True if there is something to report.
    has_changed: AtomicBool,
    demand: AtomicU32,
    limited: AtomicU32,
    errors: AtomicU32,
    latency: [AtomicU32; LATENCY_BUCKETS],
    calls: CallCounters,
    /// When the worker last checked its connection to the fallback cluster, in milliseconds since the process started.
    prewarmed_at: AtomicU64,
}

/// The counts since the last load report.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct RequestCounts {
    /// Attempts, including those that the rate limit rejected.
    pub(crate) demand: u64,
    /// Attempts that the rate limit rejected.
    pub(crate) limited: u64,
    /// Attempts whose [`Ending`] is a failure.
    pub(crate) errors: u64,
    /// Finished attempts by the time until the response head.
    pub(crate) latency: [u64; LATENCY_BUCKETS],
    /// The requests whose last attempt went to this cluster.
    pub(crate) calls: Calls,
    pub(crate) declines: Vec<Declines>,
}

impl RequestCounts {
    /// Returns the number of finished attempts.
    pub(crate) fn requests(&self) -> u64 {
        self.latency.iter().sum()
    }
}

impl UpstreamCluster {
    pub(crate) fn new(cluster: ClusterName, workers: usize) -> Self {
        let counters = std::iter::repeat_with(WorkerCounters::default).take(workers.max(1)).collect();
        let (is_rate_limited, rate_limit, declines) = Default::default();
        Self {
            cluster,
            is_rate_limited,
            rate_limit,
            declines,
            sessions: Mutex::default(),
            exchanges: OnceLock::new(),
            counters,
        }
    }

    /// Returns true if the worker should check its connection to the fallback cluster now. That is due every
    /// [`PREWARM_INTERVAL_MS`] while this cluster is in use. Each worker has connections of its own.
    pub(crate) fn is_prewarm_due(&self, worker: usize) -> bool {
        let Some(counters) = self.counters_of(worker) else { return false };
        let now = u64::try_from(now().as_millis()).unwrap_or(u64::MAX).max(1);
        let last = counters.prewarmed_at.load(Ordering::Relaxed);
        let due = last == 0 || now.saturating_sub(last) >= PREWARM_INTERVAL_MS;
        if due {
            counters.prewarmed_at.store(now, Ordering::Relaxed);
        }
        due
    }

    /// Sets the rate limit in requests a second. If there was a limit before, its remaining tokens stay.
    pub(crate) fn set_rate_limit(&self, now: Duration, rate: Option<f64>) {
        let mut limit = self.rate_limit.lock();
        match (&mut *limit, rate) {
            (Some((old_rate, bucket)), Some(rate)) => {
                *old_rate = rate;
                bucket.set_rate(now, rate);
            }
            (limit, rate) => *limit = rate.map(|rate| (rate, TokenBucket::new(now, rate))),
        }
        self.is_rate_limited.store(rate.is_some(), Ordering::Release);
    }

    /// Starts an attempt of a worker.
    ///
    /// # Errors
    /// Returns the rate limit, in requests a second, if it is exceeded.
    pub(crate) fn start_attempt(&self, worker: usize) -> Result<Attempt<'_>, f64> {
        let began = now();
        let exceeded = self.is_rate_limited.load(Ordering::Acquire).then(|| self.take_token(began)).flatten();
        if let Some(counters) = self.counters_of(worker) {
            counters.demand.fetch_add(1, Ordering::Relaxed);
            counters.limited.fetch_add(u32::from(exceeded.is_some()), Ordering::Relaxed);
            counters.has_changed.store(true, Ordering::Release);
        }
        match exceeded {
            Some(limit) => Err(limit),
            None => Ok(Attempt { upstream_cluster: self, worker, began }),
        }
    }

    /// Takes back an attempt that was declined, because the cluster has not served it.
    pub(crate) fn take_back_attempt(&self, worker: usize) {
        if let Some((_, bucket)) = &mut *self.rate_limit.lock() {
            bucket.refund();
        }
        if let Some(counters) = self.counters_of(worker) {
            // The load report may have taken the count meanwhile.
            let _ = counters.demand.try_update(Ordering::Relaxed, Ordering::Relaxed, |count| count.checked_sub(1));
        }
    }

    /// Counts the decline of an endpoint.
    pub(crate) fn record_decline(&self, worker: usize, endpoint: &str, zone: &str, cause: Cause) {
        self.declines.lock().add(endpoint, zone, cause);
        if let Some(counters) = self.counters_of(worker) {
            counters.has_changed.store(true, Ordering::Release);
        }
    }

    /// Returns the rate limit if it is exceeded.
    fn take_token(&self, now: Duration) -> Option<f64> {
        let mut limit = self.rate_limit.lock();
        let (rate, bucket) = limit.as_mut()?;
        (!bucket.try_acquire(now)).then_some(*rate)
    }

    fn counters_of(&self, worker: usize) -> Option<&WorkerCounters> {
        self.counters.get(worker % self.counters.len().max(1))
    }

    /// Counts an attempt, with the time until its response head or its failure.
    pub(crate) fn record_attempt(&self, worker: usize, failed: bool, duration: Duration) {
        let Some(counters) = self.counters_of(worker) else { return };
        counters.errors.fetch_add(u32::from(failed), Ordering::Relaxed);
        if let Some(count) = counters.latency.get(latency_bucket(duration)) {
            count.fetch_add(1, Ordering::Relaxed);
        }
        counters.has_changed.store(true, Ordering::Release);
    }

    /// Counts an attempt of a session that may have reached an application, as far as it speaks against the cluster.
    pub(crate) fn record_attempt_of(&self, session: Session, worker: usize, failed: bool, duration: Duration) {
        if !failed || self.note_failed_session(session) {
            let duration = self.sessions.lock().get_or_insert_default().counted_latency(session, duration, now());
            self.record_attempt(worker, failed, duration);
        }
    }

    /// Notes that a request of a session has succeeded.
    pub(crate) fn note_served_session(&self, session: Session) {
        self.sessions.lock().get_or_insert_default().serve(session, now());
    }

    /// Notes that a request of a session has failed. Returns true if that speaks against the cluster.
    fn note_failed_session(&self, session: Session) -> bool {
        self.sessions.lock().get_or_insert_default().fail(session, now())
    }

    /// Turns a request that was counted as a success into a failure, because its body or its trailers have failed.
    pub(crate) fn record_late_failure(&self, worker: usize, ending: Ending, session: Option<Session>) {
        let Some(counters) = self.counters_of(worker) else { return };
        let blames_cluster = session.is_none_or(|session| self.note_failed_session(session));
        counters.errors.fetch_add(u32::from(blames_cluster), Ordering::Relaxed);
        counters.calls.count_ending(ending);
        counters.has_changed.store(true, Ordering::Release);
    }

    /// Returns the counts and resets them. `None`: nothing was counted.
    pub(crate) fn take_counts(&self) -> Option<RequestCounts> {
        let mut sum = None;
        for counters in self.counters.iter().filter(|counters| counters.has_changed.swap(false, Ordering::AcqRel)) {
            let sum: &mut RequestCounts = sum.get_or_insert_default();
            let take = |count: &AtomicU32| u64::from(count.swap(0, Ordering::Relaxed));
            sum.demand += take(&counters.demand);
            sum.limited += take(&counters.limited);
            sum.errors += take(&counters.errors);
            counters.calls.move_to(&mut sum.calls);
            for (sum, count) in sum.latency.iter_mut().zip(&counters.latency) {
                *sum += take(count);
            }
        }
        sum.map(|sum| RequestCounts { declines: self.declines.lock().take(), ..sum })
    }
}

/// A running attempt. It counts as a request of its cluster only if it is finished.
pub(crate) struct Attempt<'a> {
    upstream_cluster: &'a UpstreamCluster,
    worker: usize,
    began: Duration,
}

impl Attempt<'_> {
    /// Counts the attempt, once the connection is open or there will be none.
    pub(crate) fn finish(self, failed: bool) {
        self.upstream_cluster.record_attempt(self.worker, failed, now().saturating_sub(self.began));
    }

    pub(crate) fn began(&self) -> Duration {
        self.began
    }
}

/// The upstream clusters of one service.
#[derive(Default)]
pub(crate) struct UpstreamClusters(Vec<Arc<UpstreamCluster>>);

impl UpstreamClusters {
    pub(crate) fn get_or_create(&mut self, cluster: &ClusterName, workers: usize) -> Arc<UpstreamCluster> {
        if let Some(existing) = self.0.iter().find(|upstream_cluster| upstream_cluster.cluster == *cluster) {
            return Arc::clone(existing);
        }
        let upstream_cluster = Arc::new(UpstreamCluster::new(cluster.clone(), workers));
        self.0.push(Arc::clone(&upstream_cluster));
        upstream_cluster
    }

    pub(crate) fn all(&self) -> Vec<Arc<UpstreamCluster>> {
        self.0.clone()
    }

    /// Removes the clusters for which `is_used` returns false, unless connections to them are still open.
    pub(crate) fn retain(&mut self, is_used: impl Fn(&ClusterName) -> bool) {
        self.0.retain(|upstream_cluster| is_used(&upstream_cluster.cluster) || upstream_cluster.has_open_connections());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn upstream_cluster() -> UpstreamCluster {
        UpstreamCluster::new("west".parse().unwrap(), 2)
    }

    #[test]
    fn counts_of_all_workers_are_summed_and_reset() {
        let upstream_cluster = upstream_cluster();
        assert_eq!(upstream_cluster.take_counts(), None);
        for worker in [0, 1, 1] {
            upstream_cluster.start_attempt(worker).unwrap_or_else(|_| panic!("no limit")).finish(worker == 0);
        }
        let counts = upstream_cluster.take_counts().unwrap();
        assert_eq!((counts.demand, counts.limited, counts.errors, counts.requests()), (3, 0, 1, 3));
        assert_eq!(upstream_cluster.take_counts(), None);
    }

    #[test]
    fn a_response_that_fails_late_becomes_an_error_of_its_attempt_and_its_call() {
        let upstream_cluster = upstream_cluster();
        upstream_cluster.record_attempt(1, false, Duration::ZERO);
        upstream_cluster.record_late_failure(1, Ending::Error, None);
        let counts = upstream_cluster.take_counts().unwrap();
        assert_eq!((counts.requests(), counts.errors, counts.calls.failed), (1, 1, 1));
    }

    #[test]
    fn a_cluster_that_gets_no_new_connections_stays_until_its_last_connection_ends() {
        let mut clusters = UpstreamClusters::default();
        let connection = ExchangeTracker::new(clusters.get_or_create(&"west".parse().unwrap(), 1), 0);
        clusters.retain(|_| false);
        assert_eq!(clusters.all().len(), 1);
        drop(connection);
        clusters.retain(|_| false);
        assert!(clusters.all().is_empty());
    }

    #[test]
    fn prewarming_is_due_for_each_worker_separately() {
        let upstream_cluster = upstream_cluster();
        assert_eq!([0, 1, 0, 1].map(|worker| upstream_cluster.is_prewarm_due(worker)), [true, true, false, false]);
    }

    #[test]
    fn a_rate_limit_rejects_attempts_and_a_new_rate_does_not_refill_it() {
        let upstream_cluster = upstream_cluster();
        upstream_cluster.set_rate_limit(now(), Some(0.002));
        assert!(upstream_cluster.start_attempt(0).is_ok());
        assert_eq!(upstream_cluster.start_attempt(1).err(), Some(0.002), "workers share it");
        upstream_cluster.set_rate_limit(now(), Some(0.001));
        assert_eq!(upstream_cluster.start_attempt(0).err(), Some(0.001));
        let counts = upstream_cluster.take_counts().unwrap();
        assert_eq!((counts.demand, counts.limited), (3, 2));
        upstream_cluster.set_rate_limit(now(), None);
        assert!((0..100).all(|_| upstream_cluster.start_attempt(0).is_ok()), "no limit is none");
    }

    #[test]
    fn a_declined_attempt_returns_its_token_and_is_no_demand() {
        let upstream_cluster = upstream_cluster();
        upstream_cluster.set_rate_limit(now(), Some(0.002));
        for _ in 0..3 {
            assert!(upstream_cluster.start_attempt(0).is_ok());
            upstream_cluster.take_back_attempt(0);
        }
        let counts = upstream_cluster.take_counts().unwrap();
        assert_eq!((counts.demand, counts.requests()), (0, 0));
    }
}
