//! Groups repeated events and limits how many are written, like client-go's `EventCorrelator`. A new event is written
//! after a short delay, a repeated one at longer intervals. Memory and write rate are bounded.

use std::{collections::BTreeMap, time::Duration};

use k8s_openapi::jiff::Timestamp;

use super::Event;

/// Different events that are remembered.
pub const MAX_ENTRIES: usize = 256;
/// A new event is written after this delay, so that a burst becomes one Event with a count.
const FIRST_WRITE_DELAY: Duration = Duration::from_secs(1);
/// Interval at which the count of a repeated event is updated.
const UPDATE_INTERVAL: Duration = Duration::from_secs(30);
/// An event that does not recur for this long is forgotten, and counts as new afterwards.
const EXPIRY: Duration = Duration::from_secs(600);
/// Up to 25 events may be written at once, then one every 5 s: the limits that Kubernetes' own recorder has per object.
const BURST: u32 = 25;
const REFILL_INTERVAL: Duration = Duration::from_secs(5);

/// An event to write now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingEvent {
    /// The event.
    pub event: Event,
    /// How often it occurred.
    pub count: u32,
    /// When it occurred first.
    pub first_seen: Timestamp,
    /// When it occurred last.
    pub last_seen: Timestamp,
    /// True if no Event was written for it yet.
    pub is_new: bool,
}

/// All remembered events. Times are durations since an arbitrary start.
#[derive(Debug)]
pub struct Correlator {
    entries: BTreeMap<Event, Entry>,
    /// Writes that are allowed now, and when tokens were last added.
    tokens: u32,
    refilled_at: Duration,
}

#[derive(Debug)]
struct Entry {
    count: u32,
    first_seen: Timestamp,
    last_seen: Timestamp,
    last_recorded_at: Duration,
    /// The count that was last written; 0 if none was.
    written_count: u32,
    due_at: Duration,
}

impl Default for Correlator {
    fn default() -> Self {
        Self { entries: BTreeMap::new(), tokens: BURST, refilled_at: Duration::ZERO }
    }
}

impl Correlator {
    /// Records one occurrence. If the limit is reached, the written event that was quiet for longest is forgotten; if
    /// none was written yet, the new event is dropped.
    pub fn record(&mut self, event: Event, at: Duration, now: Timestamp) {
        self.entries.retain(|_, line| line.last_recorded_at + EXPIRY > at);
        if let Some(line) = self.entries.get_mut(&event) {
            line.count = line.count.saturating_add(1);
            (line.last_seen, line.last_recorded_at) = (now, at);
            return;
        }
        if self.entries.len() >= MAX_ENTRIES {
            let written = self.entries.iter().filter(|(_, line)| line.written_count > 0);
            let Some(silent) = written.min_by_key(|(_, line)| line.last_recorded_at).map(|(event, _)| event.clone())
            else {
                return;
            };
            self.entries.remove(&silent);
        }
        let line = Entry {
            count: 1,
            first_seen: now,
            last_seen: now,
            last_recorded_at: at,
            written_count: 0,
            due_at: at + FIRST_WRITE_DELAY,
        };
        self.entries.insert(event, line);
    }

    /// When the next event is due; `None` if there is none.
    #[must_use]
    pub fn next_due(&self) -> Option<Duration> {
        let next =
            self.entries.values().filter(|line| line.written_count < line.count).map(|line| line.due_at).min()?;
        Some(if self.tokens > 0 { next } else { next.max(self.refilled_at + REFILL_INTERVAL) })
    }

    /// Returns the events to write now, new ones first. They count as written unless [`Self::forget`] is called.
    pub fn take_due(&mut self, at: Duration) -> Vec<PendingEvent> {
        self.refill(at);
        let mut due: Vec<_> =
            self.entries.iter_mut().filter(|(_, line)| line.written_count < line.count && line.due_at <= at).collect();
        due.sort_by_key(|(_, line)| (line.written_count > 0, line.due_at));
        due.truncate(usize::try_from(self.tokens).unwrap_or(usize::MAX));
        self.tokens = self.tokens.saturating_sub(u32::try_from(due.len()).unwrap_or(u32::MAX));
        let written = |(event, line): (&Event, &mut Entry)| {
            let (count, first, last, is_new) = (line.count, line.first_seen, line.last_seen, line.written_count == 0);
            (line.written_count, line.due_at) = (count, at + UPDATE_INTERVAL);
            PendingEvent { event: event.clone(), count, first_seen: first, last_seen: last, is_new }
        };
        due.into_iter().map(written).collect()
    }

    /// Forgets an event that could not be written; its next occurrence counts as new.
    pub fn forget(&mut self, event: &Event) {
        self.entries.remove(event);
    }

    fn refill(&mut self, at: Duration) {
        let more = at.saturating_sub(self.refilled_at).as_secs() / REFILL_INTERVAL.as_secs();
        let more = u32::try_from(more).unwrap_or(u32::MAX);
        self.refilled_at = self.refilled_at.saturating_add(REFILL_INTERVAL.saturating_mul(more));
        self.tokens = self.tokens.saturating_add(more).min(BURST);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::events::Regarding;

    fn event(name: &str) -> Event {
        let regarding = Regarding {
            api_version: "apps/v1".into(),
            kind: "ReplicaSet".into(),
            namespace: "shop".into(),
            name: name.into(),
            uid: String::new(),
        };
        Event { regarding, reason: "SidecarNotInjected", action: "Inject", note: "no".into() }
    }

    fn now(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn seconds(count: u64) -> Duration {
        Duration::from_secs(count)
    }

    #[test]
    fn repeated_events_become_one_with_a_count_that_is_updated_at_intervals() {
        let mut tally = Correlator::default();
        for _ in 0..100 {
            tally.record(event("a"), seconds(10), now(10));
        }
        assert!(tally.take_due(seconds(10)).is_empty(), "an event was written during a burst");
        let at = tally.next_due().unwrap();
        let [first] = tally.take_due(at).try_into().unwrap();
        assert_eq!((first.count, first.is_new), (100, true));
        assert_eq!(tally.next_due(), None, "nothing happens");
        tally.record(event("a"), at + seconds(1), now(12));
        assert!(tally.take_due(at + seconds(2)).is_empty());
        let [more] = tally.take_due(at + UPDATE_INTERVAL).try_into().unwrap();
        assert_eq!((more.count, more.is_new, more.first_seen, more.last_seen), (101, false, now(10), now(12)));
    }

    #[test]
    fn memory_and_writes_are_bounded_for_many_different_events() {
        let mut tally = Correlator::default();
        for number in 0..10_000 {
            tally.record(event(&format!("a-{number}")), seconds(1), now(1));
        }
        assert_eq!(tally.entries.len(), MAX_ENTRIES);
        let first = tally.take_due(seconds(2)).len();
        assert_eq!((first, tally.take_due(seconds(2)).len()), (25, 0));
        assert_eq!(tally.next_due(), Some(seconds(5)));
        let minute: usize = (3..=62).map(|second| tally.take_due(seconds(second)).len()).sum();
        assert_eq!(minute, 12);
        tally.record(event("b"), seconds(62), now(62));
        assert!(
            tally.entries.contains_key(&event("b")) && tally.entries.len() == MAX_ENTRIES,
            "no written event was removed"
        );
    }

    #[test]
    fn a_lost_or_expired_event_counts_as_new() {
        let mut tally = Correlator::default();
        for (at, lost) in [(0, true), (10, false), (11 + EXPIRY.as_secs(), false)] {
            tally.record(event("a"), seconds(at), now(1));
            let [due] = tally.take_due(seconds(at + 1)).try_into().unwrap();
            assert_eq!((due.count, due.is_new), (1, true), "at {at}");
            if lost {
                tally.forget(&due.event);
            }
        }
    }
}
