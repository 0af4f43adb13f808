//! The payloads of a UDP flow that wait for their next hop. A full queue refuses a payload, so a sender never waits.

use std::{collections::VecDeque, sync::Arc};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::budget::Budget;

/// The most bytes of one queue. The buffer of a UDP socket on Linux has about this size.
const MAX_BYTES: usize = 256 * 1024;
/// The bytes that a queue may hold even if other queues have used up the shared memory.
const GUARANTEED_BYTES: usize = 4 * 1024;
/// The bytes that an item counts beyond its length, so that empty payloads fill a queue too.
const ITEM_OVERHEAD: usize = 64;
/// The places that an empty queue keeps.
const IDLE_CAPACITY: usize = 4;

/// A bounded queue with one reader. All queues of a gateway share a part of its [`Budget`].
#[derive(Debug)]
pub struct PayloadQueue {
    budget: Arc<Budget>,
    state: Mutex<State>,
    pushed: Notify,
}

#[derive(Debug, Default)]
struct State {
    items: VecDeque<Bytes>,
    bytes: usize,
}

impl PayloadQueue {
    /// Creates an empty queue.
    #[must_use]
    pub fn new(budget: &Arc<Budget>) -> Self {
        Self { budget: Arc::clone(budget), state: Mutex::default(), pushed: Notify::new() }
    }

    /// Appends an item, which must not be a part of a larger buffer. Returns false if the queue is full.
    #[must_use]
    pub fn push(&self, item: Bytes) -> bool {
        let cost = item.len() + ITEM_OVERHEAD;
        let mut state = self.state.lock();
        let limit = if self.budget.has_room_for_payload(cost) { MAX_BYTES } else { GUARANTEED_BYTES };
        if state.bytes + cost > limit {
            return false;
        }
        self.budget.add_payload(cost);
        state.bytes += cost;
        state.items.push_back(item);
        drop(state);
        self.pushed.notify_one();
        true
    }

    /// Returns the first item. It counts against the bounds until [`PayloadQueue::remove_front`].
    #[must_use]
    pub fn front(&self) -> Option<Bytes> {
        self.state.lock().items.front().cloned()
    }

    /// Waits for the first item, and leaves it in the queue.
    pub async fn wait_for_front(&self) -> Bytes {
        loop {
            if let Some(item) = self.front() {
                return item;
            }
            self.pushed.notified().await;
        }
    }

    /// Removes the first item.
    pub fn remove_front(&self) {
        let mut state = self.state.lock();
        let Some(item) = state.items.pop_front() else { return };
        let cost = item.len() + ITEM_OVERHEAD;
        state.bytes -= cost;
        self.budget.remove_payload(cost);
        if state.items.is_empty() {
            state.items.shrink_to(IDLE_CAPACITY);
        }
    }
}

impl Drop for PayloadQueue {
    fn drop(&mut self) {
        self.budget.remove_payload(self.state.get_mut().bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fill(queue: &PayloadQueue, size: usize) -> usize {
        std::iter::repeat(Bytes::from(vec![0; size])).take_while(|item| queue.push(item.clone())).count()
    }

    #[test]
    fn empty_payloads_fill_a_queue_too() {
        let queue = PayloadQueue::new(&Arc::new(Budget::new(usize::MAX)));
        assert_eq!(fill(&queue, 0), MAX_BYTES / ITEM_OVERHEAD);
        queue.remove_front();
        assert_eq!(fill(&queue, 0), 1);
    }

    #[test]
    fn a_flow_that_takes_the_shared_memory_leaves_others_their_guarantee() {
        let budget = Arc::new(Budget::new(4 * MAX_BYTES));
        let size = 1024 - ITEM_OVERHEAD;
        let flood = PayloadQueue::new(&budget);
        let other = PayloadQueue::new(&budget);
        assert_eq!(fill(&flood, size), 256);
        assert_eq!(fill(&other, size), 4);
        drop(flood);
        assert_eq!(fill(&other, size), 252);
    }
}
