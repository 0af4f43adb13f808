//! The highest load of a service within a week. A peak has the rates of all callers at one moment, because regions have
//! their busy hours at different times, and the sum of their own peaks would be far too high.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::step::{Demand, is_recent};
use crate::{state::rates::STEP_MS, summary::OTHER};

const DAY_MS: u64 = 24 * 3_600_000;
/// The number of callers that keep their names. The others count for their clusters.
const MAX_CALLERS: usize = 64;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Peaks {
    /// At most one of each day. Each is later and lower than the one before it, and takes its place when that expires.
    days: Vec<Peak>,
    /// The time and the load of the last two steps.
    #[serde(skip)]
    last_steps: [(u64, f64); 2],
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Peak {
    pub(crate) at_ms: u64,
    pub(crate) rps: f64,
    pub(crate) callers: Vec<CallerRate>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct CallerRate {
    pub(crate) cluster: String,
    pub(crate) caller: String,
    pub(crate) rps: f64,
}

impl Peaks {
    pub(super) fn highest(&self) -> Option<&Peak> {
        self.days.first()
    }

    pub(super) fn add(&mut self, demand: &[Demand<'_>], now_ms: u64) {
        let current: f64 = demand.iter().map(|flow| flow.rps).sum();
        let [(first_ms, first), (second_ms, second)] = self.last_steps;
        self.last_steps = [(second_ms, second), (now_ms, current)];
        // Queues absorb a shorter burst, so only the load that has lasted for three steps in a row counts.
        let is_unbroken = now_ms.saturating_sub(first_ms) < 3 * STEP_MS;
        let rps = current.min(first).min(second);
        let is_beaten_today =
            self.days.last().is_some_and(|last| last.at_ms / DAY_MS == now_ms / DAY_MS && last.rps >= rps);
        if is_unbroken && rps > 0.0 && !is_beaten_today {
            self.days.retain(|earlier| earlier.rps > rps);
            self.days.push(Peak { at_ms: now_ms, rps, callers: caller_rates(demand, rps / current) });
        }
    }

    pub(super) fn expire(&mut self, now_ms: u64) {
        self.days.retain(|peak| is_recent(peak.at_ms, now_ms));
    }

    pub(super) fn size(&self) -> usize {
        self.days.iter().map(|peak| peak.callers.len()).sum()
    }
}

fn caller_rates(demand: &[Demand<'_>], factor: f64) -> Vec<CallerRate> {
    let mut by_caller = BTreeMap::<_, f64>::new();
    for flow in demand.iter().filter(|flow| flow.rps > 0.0) {
        *by_caller.entry((flow.from, flow.caller)).or_default() += flow.rps;
    }
    let mut by_rate = Vec::from_iter(by_caller);
    by_rate.sort_by(|(_, a), (_, b)| b.total_cmp(a));
    let mut rates = BTreeMap::<_, f64>::new();
    for (rank, ((cluster, caller), rps)) in by_rate.into_iter().enumerate() {
        let caller = if rank < MAX_CALLERS { caller } else { OTHER };
        *rates.entry((cluster, caller)).or_default() += rps * factor;
    }
    let rate = |((cluster, caller), rps): ((&str, &str), f64)| CallerRate {
        cluster: cluster.into(),
        caller: caller.into(),
        rps,
    };
    rates.into_iter().map(rate).collect()
}
