//! What security policies decided, for access logs, spans and metrics.

use std::{cell::OnceCell, collections::HashSet, sync::Arc};

use isthmus_mesh::telemetry::attribute::DryRun;
use parking_lot::RwLock;
use prometheus::IntCounterVec;

/// Values of the label `policy` in the life of a process. Further ones count as `other`.
const MAX_POLICIES: usize = 1000;

/// The decisions on one request or connection.
#[derive(Default)]
pub(crate) struct Decisions {
    /// Why it was denied, at its start or later, in Envoy's words.
    pub(crate) denial: OnceCell<Box<str>>,
    /// It is set if an AUDIT policy matched.
    pub(crate) audit: OnceCell<()>,
    dry_run_allow: OnceCell<Shadow>,
    dry_run_deny: OnceCell<Shadow>,
}

/// What the dry-run policies of one action would have done.
pub(crate) struct Shadow {
    pub(crate) result: &'static str,
    pub(crate) rule: Option<Box<str>>,
}

impl Decisions {
    pub(crate) fn dry_run(&self, action: DryRun) -> &OnceCell<Shadow> {
        match action {
            DryRun::Allow => &self.dry_run_allow,
            DryRun::Deny => &self.dry_run_deny,
        }
    }
}

/// Counts the decisions of authorization policies.
#[derive(Clone)]
pub(crate) struct DecisionCounter {
    counter: IntCounterVec,
    policies: Arc<RwLock<HashSet<Box<str>>>>,
}

impl DecisionCounter {
    pub(super) fn new(counter: IntCounterVec) -> Self {
        Self { counter, policies: Arc::default() }
    }

    pub(crate) fn count(&self, action: &str, result: &str, policy: &str, is_dry_run: bool) {
        let policy = if self.has_room_for(policy) { policy } else { "other" };
        self.counter.with_label_values(&[action, result, policy, if is_dry_run { "true" } else { "false" }]).inc();
    }

    fn has_room_for(&self, policy: &str) -> bool {
        if self.policies.read().contains(policy) {
            return true;
        }
        let mut policies = self.policies.write();
        if policies.len() < MAX_POLICIES {
            policies.insert(policy.into());
        }
        policies.contains(policy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::catalog;

    #[test]
    fn policies_beyond_the_limit_are_counted_together() {
        let counter = catalog::AUTHORIZATION.create().unwrap();
        let decisions = DecisionCounter::new(counter.clone());
        (0..MAX_POLICIES + 3).chain([0]).for_each(|name| decisions.count("DENY", "denied", &name.to_string(), false));
        let count = |policy| counter.with_label_values(&["DENY", "denied", policy, "false"]).get();
        assert_eq!(["0", "other"].map(count), [2, 3]);
    }
}
