//! The memory that the connections of one pod hold together, in a proxy that serves many pods.
//!
//! Each buffer has a [`Charge`] on the budget of its pod, and the data of a body carries its charge wherever it waits. No
//! read waits for memory, because stalled connections would then stop the others for good. Instead, each connection and
//! stream may hold less as the budget fills. So a pod holds its budget, plus a floor for each connection and stream.
//!
//! | used | what happens |
//! | --- | --- |
//! | half | HTTP/2 streams get no large windows |
//! | three quarters: [`is_tight`] | Nothing large is kept that a request can do without |
//! | all: [`is_spent`] | Connections read [`FLOOR`] bytes at a time, and write all that they have before they take more |
//!
//! Outside [`within`] there is no budget: nothing is counted, and nothing is held back.

use std::{
    cell::RefCell,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The bytes of one read while the budget is spent. rustls reads as many at a time.
pub const FLOOR: usize = 4 << 10;
/// What a waiting frame costs besides its bytes.
pub(crate) const FRAME_COST: usize = 256;
/// How often a task that waits for the overdraft looks whether the budget has room again.
const RECHECK_INTERVAL: Duration = Duration::from_millis(250);

thread_local! {
    static CURRENT: RefCell<Option<Arc<Budget>>> = const { RefCell::new(None) };
}

/// The buffered bytes of one pod, on all of its threads.
#[derive(Debug)]
pub struct Budget {
    id: BudgetId,
    limit: AtomicUsize,
    used: AtomicUsize,
    throttled: AtomicU64,
    overdraft: Arc<Semaphore>,
}

/// Tells budgets apart. State of a thread or of the process uses it as a key, so that pods do not share that state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BudgetId(u64);

impl Budget {
    /// Returns a budget of which nothing is used.
    #[must_use]
    pub fn new(limit_bytes: usize) -> Arc<Self> {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        Arc::new(Self {
            id: BudgetId(NEXT_ID.fetch_add(1, Relaxed)),
            limit: AtomicUsize::new(limit_bytes),
            used: AtomicUsize::new(0),
            throttled: AtomicU64::new(0),
            overdraft: Arc::new(Semaphore::new(1)),
        })
    }

    /// Returns the bytes that are held now, or promised by large windows. The floors may take them beyond the limit.
    #[must_use]
    pub fn used(&self) -> usize {
        self.used.load(Relaxed)
    }

    /// Returns how often it has held something back: a read, a write, a window, or data that would have been kept.
    #[must_use]
    pub fn throttled(&self) -> u64 {
        self.throttled.load(Relaxed)
    }

    /// Returns the bytes from which it is spent.
    #[must_use]
    pub fn limit(&self) -> usize {
        self.limit.load(Relaxed)
    }

    /// Changes the limit. What is held beyond a lower one stays, and connections follow it from their next read.
    pub fn set_limit(&self, bytes: usize) {
        self.limit.store(bytes, Relaxed);
    }

    pub(crate) fn count_throttled(&self) {
        self.throttled.fetch_add(1, Relaxed);
    }

    fn throttles_from(&self, threshold: usize) -> bool {
        let throttles = self.used() >= threshold;
        if throttles {
            self.count_throttled();
        }
        throttles
    }
}

/// Runs `work`, and charges what that buffers to `budget`. A connection stays with the budget within which it was made.
pub fn within<T>(budget: &Arc<Budget>, work: impl FnOnce() -> T) -> T {
    /// Restores the budget from before, also after a panic.
    struct Outer(Option<Arc<Budget>>);

    impl Drop for Outer {
        fn drop(&mut self) {
            let _ = CURRENT.try_with(|current| current.replace(self.0.take()));
        }
    }

    // A thread that ends may drop its tasks after its thread-locals.
    let _outer = Outer(CURRENT.try_with(|current| current.replace(Some(Arc::clone(budget)))).ok().flatten());
    work()
}

#[inline]
fn with_current<T>(read: impl FnOnce(&Arc<Budget>) -> T) -> Option<T> {
    CURRENT.try_with(|current| current.borrow().as_ref().map(read)).ok().flatten()
}

#[inline]
pub(crate) fn current() -> Option<Arc<Budget>> {
    with_current(Arc::clone)
}

/// Returns the id of the current budget. `None`: the caller runs outside [`within`].
#[inline]
#[must_use]
pub fn current_id() -> Option<BudgetId> {
    with_current(|budget| budget.id)
}

/// Returns true if the caller must not keep data that it can do without. That counts as throttling.
#[inline]
#[must_use]
pub fn is_tight() -> bool {
    let three_quarters = |limit: usize| limit - limit / 4;
    with_current(|budget| budget.throttles_from(three_quarters(budget.limit()))) == Some(true)
}

/// Returns true if the caller must hold no more than its floor. That counts as throttling.
#[inline]
#[must_use]
pub fn is_spent() -> bool {
    with_current(|budget| budget.throttles_from(budget.limit())) == Some(true)
}

/// Waits until the caller may collect data that is of use only as a whole. While the budget is spent, one caller at a time
/// may: it gets a permit, and keeps that as long as the data.
pub async fn wait_for_room() -> Option<OwnedSemaphorePermit> {
    if !is_spent() {
        return None;
    }
    let budget = current()?;
    let mut turn = pin!(Arc::clone(&budget.overdraft).acquire_owned());
    while budget.used() >= budget.limit() {
        if let Ok(permit) = tokio::time::timeout(RECHECK_INTERVAL, &mut turn).await {
            return permit.ok();
        }
    }
    None
}

/// Bytes that count against a budget until this is dropped, on whichever thread.
#[derive(Debug)]
pub struct Charge {
    budget: Option<Arc<Budget>>,
    bytes: usize,
}

impl Charge {
    /// Returns a charge on the current budget.
    #[inline]
    #[must_use]
    pub fn new(bytes: usize) -> Self {
        let mut charge = Self { budget: current(), bytes: 0 };
        charge.set(bytes);
        charge
    }

    /// Returns true if it was made within a budget.
    #[inline]
    #[must_use]
    pub fn has_budget(&self) -> bool {
        self.budget.is_some()
    }

    /// Changes its size. That never fails, because the bytes are there already.
    #[inline]
    pub fn set(&mut self, bytes: usize) {
        let Some(budget) = &self.budget else { return };
        let before = std::mem::replace(&mut self.bytes, bytes);
        if bytes > before {
            budget.used.fetch_add(bytes - before, Relaxed);
        } else if bytes < before {
            budget.used.fetch_sub(before - bytes, Relaxed);
        }
    }
}

impl Drop for Charge {
    #[inline]
    fn drop(&mut self) {
        self.set(0);
    }
}

/// Returns the same data, which counts against the current budget until its last part is dropped.
#[inline]
#[must_use]
pub fn charged(data: Bytes) -> Bytes {
    let charge = Charge::new(data.len() + FRAME_COST);
    if charge.has_budget() { attach(data, charge) } else { data }
}

/// Returns the same data, which keeps `guard` until its last part is dropped.
#[must_use]
pub fn attach(data: Bytes, guard: impl Send + 'static) -> Bytes {
    struct Guarded<G> {
        data: Bytes,
        _guard: G,
    }

    impl<G> AsRef<[u8]> for Guarded<G> {
        fn as_ref(&self) -> &[u8] {
            &self.data
        }
    }

    Bytes::from_owner(Guarded { data, _guard: guard })
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Poll, Waker};

    use super::*;

    #[test]
    fn data_counts_against_its_own_budget_until_its_last_part_is_dropped() {
        let [own, other] = [(); 2].map(|()| Budget::new(1000));
        let mut data = within(&own, || charged(vec![7; 1000].into()));
        let part = data.split_to(10);
        within(&other, || drop(data));
        assert_eq!([own.used(), other.used()], [1000 + FRAME_COST, 0]);
        assert_eq!([within(&own, is_spent), within(&other, is_spent), is_spent()], [true, false, false]);
        assert_eq!([own.throttled(), other.throttled()], [1, 0]);
        std::thread::spawn(move || drop(part)).join().unwrap();
        assert_eq!(own.used(), 0);
    }

    #[test]
    fn a_panic_restores_the_budget_from_before() {
        let [outer, inner] = [(); 2].map(|()| Budget::new(1));
        within(&outer, || {
            let work = std::panic::AssertUnwindSafe(|| within(&inner, || std::panic::resume_unwind(Box::new(()))));
            assert!(std::panic::catch_unwind::<_, ()>(work).is_err());
            assert_eq!(current_id(), Some(outer.id));
        });
        assert_eq!(current_id(), None);
    }

    #[tokio::test]
    async fn beyond_the_budget_callers_take_turns() {
        within(&Budget::new(0), || {
            let mut context = Context::from_waker(Waker::noop());
            let first = pin!(wait_for_room()).poll(&mut context);
            assert!(matches!(first, Poll::Ready(Some(_))));
            let mut second = pin!(wait_for_room());
            assert!(second.as_mut().poll(&mut context).is_pending());
            drop(first);
            assert!(matches!(second.poll(&mut context), Poll::Ready(Some(_))));
        });
    }
}
