//! What a workload knows about the applications that it serves. All its workers share it.

use std::{
    collections::HashMap,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use isthmus_mesh::request::admission::Admission;
use parking_lot::Mutex;

/// Beyond this number of applications, those without a connection are forgotten. The cluster proxy serves many pods, which
/// come and go.
const MAX_REMEMBERED: usize = 256;

/// The admission of one port of an application.
pub(crate) type SharedAdmission = Arc<Mutex<Admission>>;

#[derive(Default)]
pub(crate) struct Admissions {
    by_address: Mutex<HashMap<SocketAddr, SharedAdmission>>,
    /// When a request of the workload last failed in spite of retries, in microseconds.
    retries_failed_at: AtomicU64,
}

impl Admissions {
    pub(crate) fn of(&self, application: SocketAddr) -> SharedAdmission {
        let mut by_address = self.by_address.lock();
        if by_address.len() >= MAX_REMEMBERED && !by_address.contains_key(&application) {
            by_address.retain(|_, admission| Arc::strong_count(admission) > 1);
        }
        Arc::clone(by_address.entry(application).or_default())
    }

    /// Notes that a request of the workload has failed, although this proxy or one further on has retried it.
    pub(crate) fn note_failed_retries(&self, now: Duration) {
        self.retries_failed_at.store(micros(now), Ordering::Relaxed);
    }

    /// Returns true if that has happened since the given time. An error of the application is then probably its result.
    pub(crate) fn have_retries_failed(&self, since: Duration) -> bool {
        self.retries_failed_at.load(Ordering::Relaxed) >= micros(since)
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}
