//! Recent events, for people: changes of cluster health, operations, and services whose traffic moved. The last 1000
//! events of operations and the last 1000 others are kept apart, so that a flapping path does not evict a drain.

use std::collections::VecDeque;

use crate::api::{Event, OPERATION};

/// The number of events of operations that are kept, and the same number of others.
const MAX_EVENTS: usize = 1000;
/// Numbered events, oldest first.
type Ring = VecDeque<(u64, Event)>;

/// The recent events.
#[derive(Clone, Debug, Default)]
pub struct History {
    operations: Ring,
    others: Ring,
    next_number: u64,
}

impl History {
    /// Restores the events of the previous run.
    #[must_use]
    pub fn from_saved(events: Vec<Event>) -> Self {
        let mut history = Self::default();
        events.into_iter().for_each(|event| history.add(event));
        history
    }

    /// Adds an event, and drops the oldest one of its ring if that is full.
    pub fn add(&mut self, event: Event) {
        let ring = if event.kind == OPERATION { &mut self.operations } else { &mut self.others };
        ring.push_back((self.next_number, event));
        self.next_number += 1;
        while ring.len() > MAX_EVENTS {
            ring.pop_front();
        }
    }

    /// Returns the events of operations from this number on, and advances it.
    pub fn operations_from(&self, next: &mut u64) -> Vec<Event> {
        let first = std::mem::replace(next, self.next_number);
        let start = self.operations.partition_point(|(number, _)| *number < first);
        self.operations.range(start..).map(|(_, event)| event.clone()).collect()
    }

    /// Returns all events, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = &Event> {
        let (mut operations, mut others) = (self.operations.iter().peekable(), self.others.iter().peekable());
        std::iter::from_fn(move || {
            let is_operation_next = match (operations.peek(), others.peek()) {
                (Some((operation, _)), Some((other, _))) => operation < other,
                (operation, _) => operation.is_some(),
            };
            let next = if is_operation_next { operations.next() } else { others.next() };
            next.map(|(_, event)| event)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(kind: &str, at_ms: u64) -> Event {
        let (subject, change, reason, author) = Default::default();
        Event { at_ms, kind: kind.into(), subject, change, reason, author }
    }

    #[test]
    fn frequent_other_events_evict_no_operation_and_order_is_kept() {
        let mut history = History::default();
        history.add(event("cluster", 0));
        history.add(event(OPERATION, 1));
        (2..2000).for_each(|at| history.add(event("cluster", at)));
        history.add(event(OPERATION, 2000));
        let times: Vec<_> = history.iter().map(|event| event.at_ms).collect();
        assert_eq!((times.len(), times[0], times[1], times[1001]), (1002, 1, 1000, 2000));
        let restored = History::from_saved(history.iter().cloned().collect());
        assert!(restored.iter().eq(history.iter()), "a restart loses no event");
    }
}
