//! The values of one metric for one label set, and the counters that open connections hold.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, UNIX_EPOCH},
};

use parking_lot::Mutex;

use super::family::Family;
use crate::clock::now;

/// The values of a label set.
pub(super) struct Series {
    family: &'static Family,
    pub(super) labels: Arc<str>,
    /// The value of a counter, or the sum of a histogram.
    pub(super) total: AtomicU64,
    /// The last one has what exceeds all bounds.
    pub(super) buckets: Box<[AtomicU64]>,
    /// At most one for each bucket.
    pub(super) exemplars: Mutex<Vec<Exemplar>>,
    /// The last use by those who have let go of it, in seconds since the process started.
    pub(super) last_used: AtomicU64,
}

/// The last request in a bucket that has a trace.
#[derive(Clone, Copy)]
pub(super) struct Exemplar {
    pub(super) bucket: usize,
    pub(super) trace_id: u128,
    pub(super) value: f64,
    pub(super) unix_seconds: f64,
}

impl Series {
    pub(super) fn new(family: &'static Family, labels: Arc<str>) -> Self {
        let buckets = if family.is_counter() { 0 } else { family.bounds.len() + 1 };
        let buckets = (0..buckets).map(|_| AtomicU64::new(0)).collect();
        Self { family, labels, total: 0.into(), buckets, exemplars: Mutex::default(), last_used: 0.into() }
    }

    /// Adds to a counter, or counts a value in a histogram.
    pub(super) fn observe(&self, amount: u64, trace_id: Option<u128>) {
        if amount > 0 {
            self.total.fetch_add(amount, Relaxed);
        }
        let value = amount as f64 / self.family.scale;
        let bucket = self.family.bounds.partition_point(|bound| *bound < value);
        let Some(count) = self.buckets.get(bucket) else { return };
        count.fetch_add(1, Relaxed);
        if let Some(trace_id) = trace_id
            && let Some(mut exemplars) = self.exemplars.try_lock()
        {
            let unix_seconds = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs_f64();
            exemplars.retain(|exemplar| exemplar.bucket != bucket);
            exemplars.push(Exemplar { bucket, trace_id, value, unix_seconds });
        }
    }

    pub(super) fn set_used(&self, at: Duration) {
        self.last_used.fetch_max(at.as_secs(), Relaxed);
    }
}

/// A counter that an open connection or stream adds to, and keeps from being forgotten. Its metric may be disabled.
pub(crate) struct Counter(pub(super) Option<Arc<Series>>);

impl Counter {
    pub(crate) fn add(&self, amount: u64) {
        if let Some(series) = self.0.as_ref().filter(|_| amount > 0) {
            series.total.fetch_add(amount, Relaxed);
        }
    }
}

impl Drop for Counter {
    fn drop(&mut self) {
        self.0.iter().for_each(|series| series.set_used(now()));
    }
}

/// The counters of an open TCP connection.
pub(crate) struct OpenConnection {
    pub(crate) received: Counter,
    pub(crate) sent: Counter,
    /// Opened less closed is the number of open connections only while neither is forgotten.
    pub(super) _opened_and_closed: [Counter; 2],
}
