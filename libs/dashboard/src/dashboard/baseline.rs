//! Remembers the rates from before a failure or an operation, so that the page can show where traffic was.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
};

use crate::state::rates::Rates;

/// A failure is noticed seconds after it began, so the baseline is this many steps old.
const STEPS_BACK: usize = 3;
/// A further condition within this time belongs to the same incident, and keeps its baseline.
const INCIDENT_MS: u64 = 600_000;

#[derive(Debug, Default)]
pub(super) struct Baseline {
    recent: VecDeque<Arc<Rates>>,
    /// The keys of the conditions at the last update.
    conditions: BTreeSet<String>,
    /// The baseline, and when it was taken.
    taken: Option<(Arc<Rates>, u64)>,
}

impl Baseline {
    pub(super) fn push(&mut self, rates: Arc<Rates>) {
        self.recent.push_front(rates);
        self.recent.truncate(STEPS_BACK);
    }

    /// Returns the baseline for the conditions that hold now; `None` without any.
    pub(super) fn update(&mut self, conditions: BTreeSet<String>, now_ms: u64) -> Option<Arc<Rates>> {
        let has_grown = conditions.len() > self.conditions.len() && conditions.is_superset(&self.conditions);
        if conditions.is_empty() {
            self.taken = None;
        } else if has_grown && self.taken.as_ref().is_none_or(|(_, at_ms)| now_ms.abs_diff(*at_ms) > INCIDENT_MS) {
            self.taken = self.recent.back().map(|rates| (Arc::clone(rates), now_ms));
        }
        self.conditions = conditions;
        self.taken.as_ref().map(|(rates, _)| Arc::clone(rates))
    }
}
