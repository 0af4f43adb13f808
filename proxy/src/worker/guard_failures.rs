//! Collects the guards that have failed, for the next report to control. `isthmus status` names them.

use std::{collections::BTreeMap, fmt::Display};

use isthmus_wire::feed::GuardFailure;
pub(crate) use isthmus_wire::feed::guard_failure::Effect;
use parking_lot::Mutex;

/// The first guard for each effect. The proxy's log has the others, and the reasons.
#[derive(Default)]
pub(crate) struct GuardFailures(Mutex<BTreeMap<Effect, String>>);

impl GuardFailures {
    /// Other clusters see the name of the guard, so it must have nothing of a request.
    pub(crate) fn record(&self, guard: impl Display, effect: Effect) {
        self.0.lock().entry(effect).or_insert_with(|| guard.to_string());
    }

    /// Returns the failures and forgets them.
    pub(crate) fn take(&self) -> Vec<GuardFailure> {
        let failures = std::mem::take(&mut *self.0.lock());
        failures.into_iter().map(|(effect, guard)| GuardFailure { guard, effect: effect.into() }).collect()
    }
}
