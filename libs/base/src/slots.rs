//! Limits connections that are not authenticated yet, so that holding them open does not lock out others.
//!
//! When all slots are in use, a new connection still gets one: the oldest connection of the source that has most is
//! evicted. So a flood of half-open connections evicts its own. Connections that were of use go last: after a stall many
//! clients open more connections than they need, and those that carry their requests stay. A slot is given back as soon
//! as the connection is authenticated or closed.

use std::{
    collections::{BTreeMap, HashMap},
    net::IpAddr,
    sync::Arc,
};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// A limited number of slots. Clones share them.
#[derive(Clone, Debug)]
pub struct Slots {
    capacity: usize,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    next_id: u64,
    by_source: HashMap<IpAddr, BTreeMap<Rank, Arc<Notify>>>,
    count: usize,
}

/// The order in which the connections of a source are evicted: unused ones first, and of equal ones the oldest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    used: bool,
    id: u64,
}

/// One slot. Dropping it gives it back.
#[derive(Debug)]
pub struct Slot {
    state: Arc<Mutex<State>>,
    source: IpAddr,
    id: u64,
    eviction: Arc<Notify>,
}

impl Slots {
    /// Creates the slots.
    #[must_use]
    pub fn new(capacity: usize) -> Self {
        Self { capacity: capacity.max(1), state: Arc::default() }
    }

    /// Returns a slot for a connection from `source`, which may evict another connection.
    #[must_use]
    pub fn acquire(&self, source: IpAddr) -> Slot {
        let eviction = Arc::new(Notify::new());
        let mut state = self.state.lock();
        if state.count >= self.capacity {
            state.evict_oldest();
        }
        let id = state.next_id;
        state.next_id += 1;
        state.count += 1;
        state.by_source.entry(source).or_default().insert(Rank { used: false, id }, eviction.clone());
        drop(state);
        Slot { state: self.state.clone(), source, id, eviction }
    }

    /// Returns the number of slots in use.
    #[must_use]
    pub fn in_use(&self) -> usize {
        self.state.lock().count
    }
}

impl State {
    fn evict_oldest(&mut self) {
        let busiest = self.by_source.iter().max_by_key(|(_, slots)| slots.len()).map(|(source, _)| *source);
        let Some(source) = busiest else { return };
        let first = self.by_source.get_mut(&source).and_then(BTreeMap::pop_first);
        if let Some((_, eviction)) = first {
            self.count = self.count.saturating_sub(1);
            // The notification is kept until the holder waits for it.
            eviction.notify_one();
        }
        self.by_source.retain(|_, slots| !slots.is_empty());
    }

    fn release(&mut self, source: IpAddr, id: u64) {
        let Some(slots) = self.by_source.get_mut(&source) else { return };
        if [false, true].into_iter().any(|used| slots.remove(&Rank { used, id }).is_some()) {
            self.count = self.count.saturating_sub(1);
        }
        if slots.is_empty() {
            self.by_source.remove(&source);
        }
    }
}

impl Slot {
    /// Marks the connection as used, so that unused ones of the same source are evicted before it.
    pub fn mark_used(&self) {
        let mut state = self.state.lock();
        let Some(slots) = state.by_source.get_mut(&self.source) else { return };
        if let Some(eviction) = slots.remove(&Rank { used: false, id: self.id }) {
            slots.insert(Rank { used: true, id: self.id }, eviction);
        }
    }

    /// Returns the output of the future, or `None` if the slot is evicted first.
    pub async fn unless_evicted<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            output = future => Some(output),
            () = self.evicted() => None,
        }
    }

    /// Ends when the slot is evicted.
    pub async fn evicted(&self) {
        self.eviction.notified().await;
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.state.lock().release(self.source, self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(last: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, last])
    }

    async fn is_evicted(slot: &Slot) -> bool {
        slot.unless_evicted(std::future::ready(())).await.is_none()
            || slot.unless_evicted(tokio::task::yield_now()).await.is_none()
    }

    #[tokio::test]
    async fn a_new_connection_always_gets_a_slot_from_the_source_with_most() {
        let slots = Slots::new(4);
        let other_source = slots.acquire(source(1));
        let mut flood: Vec<_> = (0..100).map(|_| slots.acquire(source(2))).collect();
        assert_eq!(slots.in_use(), 4);
        assert!(!is_evicted(&other_source).await, "it holds one, the flood holds three");
        let last = flood.split_off(97);
        for slot in &flood {
            slot.evicted().await;
        }
        for slot in &last {
            assert!(!is_evicted(slot).await, "the last three stay");
        }
        drop((flood, last));
        assert_eq!(slots.in_use(), 1, "what had to leave is not given back twice");
        drop(other_source);
        assert_eq!(slots.in_use(), 0);
    }

    #[tokio::test]
    async fn the_oldest_connection_of_a_source_is_evicted_first() {
        let slots = Slots::new(2);
        let first = slots.acquire(source(1));
        let second = slots.acquire(source(1));
        let third = slots.acquire(source(1));
        first.evicted().await;
        assert!(!is_evicted(&second).await && !is_evicted(&third).await);
    }

    #[tokio::test]
    async fn unused_connections_of_a_source_are_evicted_before_used_ones() {
        let slots = Slots::new(2);
        let used = slots.acquire(source(1));
        let unused = slots.acquire(source(1));
        used.mark_used();
        let third = slots.acquire(source(1));
        unused.evicted().await;
        third.mark_used();
        let fourth = slots.acquire(source(1));
        used.evicted().await;
        assert!(!is_evicted(&third).await && !is_evicted(&fourth).await, "the oldest of the used ones goes first");
        drop((used, unused, third, fourth));
        assert_eq!(slots.in_use(), 0);
    }
}
