//! Makes idle connections give way to a request that waits for a worker of its server.
//!
//! In servers such as Apache's prefork, a worker stays with its connection while that is idle. Further connections wait in
//! the kernel's accept queue, where a client cannot see them. So a request on a new connection that takes longer than usual
//! asks for room, and one idle connection to that server closes, whichever pool or thread has it. If the request was only
//! slow, that costs one more connection later.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::Pin,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use isthmus_http::memory::{self, BudgetId};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, futures::Notified},
    time::timeout,
};

/// The least time before a request asks for room a second time. The first room may have gone to a connection that this proxy
/// does not know.
const MIN_SECOND_WAIT: Duration = Duration::from_millis(100);
/// The least time before it asks a third time.
const MIN_THIRD_WAIT: Duration = Duration::from_secs(1);
/// Each wait is this many times as long as the one before it.
const BACKOFF: u32 = 4;

/// A server, and the pod that calls it if this is a node proxy. Two pods may mean different servers by one address.
type Key = (Option<BudgetId>, u64);

static QUEUES: Mutex<BTreeMap<Key, Weak<AcceptQueue>>> = Mutex::new(BTreeMap::new());

/// The requests that ask for room at one server. All threads share it.
pub(crate) struct AcceptQueue {
    key: Key,
    /// Their numbers, in the order in which they have asked.
    waiting: Mutex<BTreeSet<u64>>,
    /// The length of `waiting`, so that the end of an ordinary request takes no lock.
    length: AtomicUsize,
    next_number: AtomicU64,
    asked: Notify,
    /// The number of open connections to the server.
    open: AtomicUsize,
    closed: Notify,
}

/// Whether a request on a new connection was answered only after another connection had given way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Room {
    Given,
    NotNeeded,
}

/// Counts an open connection until it is dropped.
pub(crate) struct Slot(Arc<AcceptQueue>);

impl Drop for Slot {
    fn drop(&mut self) {
        self.0.open.fetch_sub(1, Ordering::SeqCst);
        self.0.closed.notify_waiters();
    }
}

impl AcceptQueue {
    /// Returns the queue of a server.
    pub(super) fn of(server: u64) -> Arc<Self> {
        let key = (memory::current_id(), server);
        let mut queues = QUEUES.lock();
        if let Some(queue) = queues.get(&key).and_then(Weak::upgrade) {
            return queue;
        }
        let queue = Arc::new(Self {
            key,
            waiting: Mutex::default(),
            length: AtomicUsize::new(0),
            next_number: AtomicU64::new(0),
            asked: Notify::new(),
            open: AtomicUsize::new(0),
            closed: Notify::new(),
        });
        queues.insert(key, Arc::downgrade(&queue));
        queue
    }

    /// Waits for a step on a new connection, and asks for room once `patience` has passed.
    pub(super) async fn wait<T>(&self, patience: Duration, mut step: Pin<&mut dyn Future<Output = T>>) -> (T, Room) {
        if let Ok(output) = timeout(patience, &mut step).await {
            return (output, Room::NotNeeded);
        }
        // The server gives a free worker to the first connection in its queue, which need not be the one that has asked. So
        // a request must never stop asking. It asks ever more rarely, or else each slow request on a new connection would
        // close many others.
        let mut wait = patience.saturating_mul(BACKOFF).max(MIN_SECOND_WAIT);
        loop {
            let asking = self.ask();
            if let Ok(output) = timeout(wait, &mut step).await {
                return (output, asking.room());
            }
            wait = wait.saturating_mul(BACKOFF).max(MIN_THIRD_WAIT);
        }
    }

    /// Counts a connection to the server. If `limit` of them are open, it first waits until one has given way.
    pub(super) async fn reserve(self: &Arc<Self>, limit: usize) -> Slot {
        loop {
            let closed = self.closed.notified();
            let add_one = |open| (open < limit).then_some(open + 1);
            if self.open.try_update(Ordering::SeqCst, Ordering::SeqCst, add_one).is_ok() {
                return Slot(Arc::clone(self));
            }
            let _asking = self.ask();
            closed.await;
        }
    }

    /// Asks for room until the result is dropped, or until a connection has given way.
    pub(crate) fn ask(&self) -> Asking<'_> {
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        self.change(|waiting| waiting.insert(number));
        self.asked.notify_waiters();
        Asking { queue: self, number }
    }

    /// Returns true if a request asks for room. The caller must then close an idle connection.
    pub(super) fn take_request(&self) -> bool {
        self.change(|waiting| waiting.pop_first().is_some())
    }

    pub(super) fn has_requests(&self) -> bool {
        self.length.load(Ordering::SeqCst) > 0
    }

    /// Repeats the open requests for room, because a connection has become idle.
    pub(super) fn remind(&self) {
        if self.has_requests() {
            self.asked.notify_waiters();
        }
    }

    /// Completes when a request asks for room after this call, or is repeated.
    pub(super) fn next_request(&self) -> Notified<'_> {
        self.asked.notified()
    }

    fn change(&self, change: impl FnOnce(&mut BTreeSet<u64>) -> bool) -> bool {
        let mut waiting = self.waiting.lock();
        let is_changed = change(&mut waiting);
        self.length.store(waiting.len(), Ordering::SeqCst);
        is_changed
    }
}

impl Drop for AcceptQueue {
    fn drop(&mut self) {
        let mut queues = QUEUES.lock();
        // Another thread may have made a new queue for the server already.
        if queues.get(&self.key).is_some_and(|queue| queue.strong_count() == 0) {
            queues.remove(&self.key);
        }
    }
}

/// A request for room, which is withdrawn when it is dropped.
pub(crate) struct Asking<'a> {
    queue: &'a AcceptQueue,
    number: u64,
}

impl Asking<'_> {
    fn room(&self) -> Room {
        if self.queue.waiting.lock().contains(&self.number) { Room::NotNeeded } else { Room::Given }
    }
}

impl Drop for Asking<'_> {
    fn drop(&mut self) {
        self.queue.change(|waiting| waiting.remove(&self.number));
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::poll;
    use tokio::time::{advance, sleep};

    use super::*;

    const PATIENCE: Duration = Duration::from_millis(50);

    #[tokio::test(start_paused = true)]
    async fn a_request_asks_for_room_only_while_it_is_late_and_ever_more_rarely() {
        let queue = AcceptQueue::of(1);
        queue.wait(PATIENCE, pin!(sleep(PATIENCE / 2))).await;
        queue.wait(PATIENCE, pin!(sleep(PATIENCE * 2))).await;
        assert!(!queue.take_request(), "an answer withdraws the request");

        let step = pin!(std::future::pending::<()>());
        let mut waiting = pin!(queue.wait(PATIENCE, step));
        let mut asked_at_ms = vec![];
        for step in 0..600 {
            assert!(poll!(&mut waiting).is_pending());
            if AcceptQueue::of(1).take_request() {
                asked_at_ms.push(step * PATIENCE.as_millis());
            }
            assert!(!AcceptQueue::of(2).take_request());
            advance(PATIENCE).await;
        }
        assert_eq!(asked_at_ms, [50, 250, 1250, 5250, 21_250]);
    }

    #[tokio::test]
    async fn a_connection_beyond_the_limit_waits_until_another_one_has_given_way() {
        let queue = AcceptQueue::of(3);
        let first = queue.reserve(usize::MAX).await;
        let mut second = pin!(queue.reserve(1));
        assert!(poll!(&mut second).is_pending() && queue.take_request());
        drop(first);
        assert!(poll!(&mut second).is_ready());
    }
}
