//! Decides which object is written next. Writes run concurrently, but never two for one key, and one namespace gets only
//! some of the places, so that its slow admission webhook or its many objects do not hold up the others.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use isthmus_mesh::name::ServiceName;
use isthmus_runtime::backoff::Backoff;
use tokio::time::Instant;

/// The most writes at a time.
const MAX_RUNNING: usize = 16;
/// The most of them for one namespace.
const MAX_RUNNING_IN_NAMESPACE: usize = 4;
/// The delay after a key's first failure.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(500);
/// The longest delay, as for a namespace whose quota stays full.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);

/// Names what is written.
pub(super) trait Key: Ord + Clone {
    /// Returns the namespace of the tenant for whom it is written.
    fn tenant(&self) -> &str;
}

impl Key for ServiceName {
    fn tenant(&self) -> &str {
        self.namespace()
    }
}

/// Why a key is due, the more urgent reason first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Priority {
    /// Its content has changed.
    Change,
    /// It may differ, or its last write has failed. A new leader checks every object.
    Check,
}

/// A place in the order of the writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Ticket {
    priority: Priority,
    number: u64,
}

struct Retry {
    backoff: Backoff,
    at: Instant,
}

/// The keys that are due, are being written, or wait for another attempt.
pub(super) struct Queue<K> {
    last_number: u64,
    /// Each of these keys is in `ready` or in `parked`.
    tickets: BTreeMap<K, Ticket>,
    ready: BTreeMap<Ticket, K>,
    /// Keys whose turn came while their namespace had all its places taken, by namespace.
    parked: BTreeMap<String, BTreeMap<Ticket, K>>,
    /// A key has a priority here if it became due again during its write.
    running: BTreeMap<K, Option<Priority>>,
    retries: BTreeMap<K, Retry>,
    retry_times: BTreeSet<(Instant, K)>,
}

impl<K: Key> Queue<K> {
    pub(super) fn new() -> Self {
        Self {
            last_number: 0,
            tickets: BTreeMap::new(),
            ready: BTreeMap::new(),
            parked: BTreeMap::new(),
            running: BTreeMap::new(),
            retries: BTreeMap::new(),
            retry_times: BTreeSet::new(),
        }
    }

    /// Makes a key due. A key that is due already keeps its place, unless it has become more urgent.
    pub(super) fn add(&mut self, key: &K, priority: Priority) {
        if let Some(again) = self.running.get_mut(key) {
            *again = Some(again.map_or(priority, |earlier| earlier.min(priority)));
            return;
        }
        if let Some(earlier) = self.tickets.get(key) {
            if earlier.priority <= priority {
                return;
            }
            self.ready.remove(earlier);
            if let Some(parked) = self.parked.get_mut(key.tenant()) {
                parked.remove(earlier);
            }
        }
        self.last_number += 1;
        let ticket = Ticket { priority, number: self.last_number };
        self.tickets.insert(key.clone(), ticket);
        self.ready.insert(ticket, key.clone());
    }

    /// Returns the next key to write, if one is due and has a place. The caller must [`Self::finish`] it.
    pub(super) fn pop(&mut self, now: Instant) -> Option<K> {
        while self.next_retry().is_some_and(|at| at <= now) {
            let (_, key) = self.retry_times.pop_first()?;
            self.add(&key, Priority::Check);
        }
        while self.running.len() < MAX_RUNNING {
            let (ticket, key) = self.ready.pop_first()?;
            if self.running.keys().filter(|other| other.tenant() == key.tenant()).count() < MAX_RUNNING_IN_NAMESPACE {
                self.tickets.remove(&key);
                self.running.insert(key.clone(), None);
                return Some(key);
            }
            self.parked.entry(key.tenant().to_owned()).or_default().insert(ticket, key);
        }
        None
    }

    /// Ends a write that has succeeded or was not needed.
    pub(super) fn finish(&mut self, key: &K) {
        self.take_retry(key);
        self.release(key);
    }

    /// Ends a write that has failed. The key is due again after a delay that grows with each failure.
    pub(super) fn fail(&mut self, key: &K, now: Instant) {
        let mut backoff = self.take_retry(key).unwrap_or_else(|| Backoff::new(MIN_RETRY_DELAY, MAX_RETRY_DELAY));
        let at = now + backoff.next();
        self.retry_times.insert((at, key.clone()));
        self.retries.insert(key.clone(), Retry { backoff, at });
        self.release(key);
    }

    pub(super) fn is_running(&self, key: &K) -> bool {
        self.running.contains_key(key)
    }

    /// Returns when [`Self::pop`] has to be called for a key that has failed.
    pub(super) fn next_retry(&self) -> Option<Instant> {
        self.retry_times.first().map(|(at, _)| *at)
    }

    fn take_retry(&mut self, key: &K) -> Option<Backoff> {
        let retry = self.retries.remove(key)?;
        self.retry_times.remove(&(retry.at, key.clone()));
        Some(retry.backoff)
    }

    fn release(&mut self, key: &K) {
        if let Some(priority) = self.running.remove(key).flatten() {
            self.add(key, priority);
        }
        if let Some(parked) = self.parked.get_mut(key.tenant()) {
            self.ready.extend(parked.pop_first());
            if parked.is_empty() {
                self.parked.remove(key.tenant());
            }
        }
    }
}

/// Waits until a time, or for ever if there is none.
pub(super) async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(text: &str) -> ServiceName {
        text.parse().unwrap()
    }

    fn pop_all(queue: &mut Queue<ServiceName>) -> Vec<ServiceName> {
        std::iter::from_fn(|| queue.pop(Instant::now())).collect()
    }

    #[test]
    fn a_namespace_whose_writes_hang_leaves_places_for_others() {
        let mut queue = Queue::new();
        (0..100).for_each(|number| queue.add(&key(&format!("slow/s{number}")), Priority::Change));
        queue.add(&key("shop/cart"), Priority::Check);
        let running = pop_all(&mut queue);
        assert_eq!(running.len(), MAX_RUNNING_IN_NAMESPACE + 1);
        assert_eq!(running.last(), Some(&key("shop/cart")));
        queue.finish(&running[0]);
        assert_eq!(pop_all(&mut queue), [key("slow/s4")]);
    }

    #[test]
    fn writes_are_bounded_and_a_change_overtakes_checks() {
        let mut queue = Queue::new();
        (0..100).for_each(|number| queue.add(&key(&format!("n{number}/cart")), Priority::Check));
        let running = pop_all(&mut queue);
        assert_eq!(running.len(), MAX_RUNNING);
        queue.add(&key("n99/cart"), Priority::Change);
        queue.finish(&running[0]);
        assert_eq!(pop_all(&mut queue), [key("n99/cart")]);
    }

    #[test]
    fn a_key_that_changes_during_its_write_is_written_again_afterwards() {
        let mut queue = Queue::new();
        let cart = key("shop/cart");
        queue.add(&cart, Priority::Change);
        assert_eq!(pop_all(&mut queue).len(), 1);
        queue.add(&cart, Priority::Change);
        assert!(pop_all(&mut queue).is_empty());
        queue.finish(&cart);
        assert_eq!(pop_all(&mut queue), [cart]);
    }

    #[test]
    fn a_failed_key_has_one_retry_which_a_success_cancels() {
        let mut queue = Queue::new();
        let cart = key("shop/cart");
        let now = Instant::now();
        for _ in 0..3 {
            queue.add(&cart, Priority::Change);
            queue.pop(now).unwrap();
            queue.fail(&cart, now);
        }
        assert_eq!(queue.retry_times.len(), 1);
        assert_eq!(queue.pop(now), None);
        assert_eq!(queue.pop(now + MAX_RETRY_DELAY), Some(cart.clone()));
        queue.finish(&cart);
        assert!(queue.next_retry().is_none() && queue.retries.is_empty());
    }
}
