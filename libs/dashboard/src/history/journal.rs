//! The events of the last week. Each has a key that names what it is about and not who saw it, so it is recorded once.
//! A *moment* has no length. A *condition* is an event for as long as it holds.

use std::{cmp::Reverse, collections::BTreeMap};

use serde::{Deserialize, Serialize};

use crate::{
    api::{Event, EventKind},
    words::clip,
};

/// The number of events of each kind, so that frequent ones do not evict the others.
const MAX_PER_KIND: usize = 200;
/// How long an event is kept after its end.
const RETENTION_MS: u64 = 7 * 24 * 3_600_000;
/// Observers notice a failure at different moments. What holds for less than this is no event.
const SETTLE_MS: u64 = 3000;
/// A condition that returns within this time continues its event.
const REOPEN_MS: u64 = 10_000;
/// The number of characters of a text or a key.
const MAX_TEXT: usize = 500;

/// The events, as they are kept on disk.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Journal {
    events: Vec<(String, Event)>,
    /// When each condition without an event was first seen.
    #[serde(skip)]
    pending: BTreeMap<String, u64>,
    #[serde(skip)]
    pub(crate) is_unsaved: bool,
}

impl Journal {
    /// Records a moment, unless one has this key.
    pub(crate) fn record(&mut self, key: &str, event: Event, now_ms: u64) {
        let key = clip(key, MAX_TEXT);
        if now_ms.saturating_sub(event.at_ms) < RETENTION_MS && self.events.iter().all(|(known, _)| *known != key) {
            self.push(key, event);
        }
    }

    /// Changes the last event with this key.
    pub(crate) fn amend(&mut self, key: &str, change: impl FnOnce(&mut Event)) {
        let key = clip(key, MAX_TEXT);
        if let Some((_, event)) = self.events.iter_mut().rfind(|(known, _)| *known == key) {
            change(event);
            self.is_unsaved = true;
        }
    }

    /// Begins the events of new conditions. If `are_complete`, it also ends those of all others.
    pub(crate) fn set_conditions(&mut self, conditions: Vec<(String, Event)>, are_complete: bool, now_ms: u64) {
        let mut new: BTreeMap<_, _> =
            conditions.into_iter().map(|(key, event)| (clip(&key, MAX_TEXT), event)).collect();
        for (key, event) in self.events.iter_mut().rev() {
            let Some(until) = &mut event.until_ms else { continue };
            let holds = until.is_none_or(|until| now_ms.saturating_sub(until) < REOPEN_MS) && new.remove(key).is_some();
            let end = if holds { None } else { until.or(are_complete.then_some(now_ms.max(event.at_ms))) };
            self.is_unsaved |= std::mem::replace(until, end) != end;
        }
        let pending = std::mem::take(&mut self.pending);
        for (key, event) in new {
            let since = pending.get(&key).copied().unwrap_or(now_ms);
            if matches!(event.kind, EventKind::Health | EventKind::Failover) && now_ms.abs_diff(since) < SETTLE_MS {
                self.pending.insert(key, since);
            } else {
                self.push(key, Event { at_ms: event.at_ms.min(since), until_ms: Some(None), ..event });
            }
        }
        self.events.retain(|(_, event)| now_ms.saturating_sub(end_of(event)) < RETENTION_MS);
    }

    fn push(&mut self, key: String, mut event: Event) {
        let of_kind = || self.events.iter().enumerate().filter(|(_, (_, known))| known.kind == event.kind);
        if of_kind().count() >= MAX_PER_KIND {
            let older =
                of_kind().map(|(index, (_, known))| (end_of(known), index)).filter(|(end, _)| *end < end_of(&event));
            let Some((_, oldest)) = older.min() else { return };
            self.events.remove(oldest);
        }
        for text in [&mut event.text, &mut event.why].into_iter().chain(&mut event.mark).chain(&mut event.by) {
            *text = clip(text, MAX_TEXT);
        }
        self.events.push((key, event));
        self.is_unsaved = true;
    }

    /// Returns the events that had not ended before this time, newest first.
    pub(crate) fn since(&self, since_ms: u64) -> Vec<Event> {
        let events = self.events.iter().rev().map(|(_, event)| event);
        let mut events: Vec<_> = events.filter(|event| end_of(event) >= since_ms).cloned().collect();
        events.sort_by_key(|event| Reverse(event.at_ms));
        events
    }

    /// Returns when a failover or an operation last began or ended in a cluster.
    pub(crate) fn last_change_of(&self, cluster: &str) -> Option<u64> {
        let events =
            self.events.iter().map(|(_, event)| event).filter(|event| event.cluster.as_deref() == Some(cluster));
        let moves = events.filter(|event| matches!(event.kind, EventKind::Failover | EventKind::Operation));
        moves.map(|event| event.until_ms.flatten().unwrap_or(event.at_ms)).max()
    }
}

fn end_of(event: &Event) -> u64 {
    event.until_ms.map_or(event.at_ms, |until| until.unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(kind: EventKind, at_ms: u64) -> Event {
        Event { kind, at_ms, ..Event::default() }
    }

    #[test]
    fn a_condition_is_one_event_despite_a_short_gap_and_a_blip_is_none() {
        let mut journal = Journal::default();
        for second in 0..60 {
            let holds = matches!(second, 1 | 10..20 | 22..30 | 50..);
            let conditions = holds.then(|| ("down".into(), event(EventKind::Health, second * 1000)));
            journal.set_conditions(conditions.into_iter().collect(), true, second * 1000);
        }
        let stored = crate::tests::golden("formats/events-1.json", &serde_json::to_vec(&journal).unwrap());
        let restored: Journal = serde_json::from_slice(&stored).unwrap();
        let times: Vec<_> = restored.since(0).iter().map(|event| (event.at_ms, event.until_ms)).collect();
        assert_eq!(times, [(50_000, Some(None)), (10_000, Some(Some(30_000)))]);
        assert_eq!((restored.since(0), restored.since(55_000).len()), (journal.since(0), 1));
    }

    #[test]
    fn frequent_events_evict_only_their_own_kind_and_all_expire() {
        let mut journal = Journal::default();
        journal.record("policy", event(EventKind::Policy, 0), 0);
        (1..500).for_each(|at| journal.record(&at.to_string(), event(EventKind::Deploy, at), at));
        let events = journal.since(0);
        assert_eq!(
            (events.len(), events[0].at_ms, events[MAX_PER_KIND].kind),
            (MAX_PER_KIND + 1, 499, EventKind::Policy)
        );
        journal.set_conditions(vec![], true, 2 * RETENTION_MS);
        assert_eq!(journal.since(0), []);
    }
}
