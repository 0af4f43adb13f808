//! The state of a service when all ramps are over and the signals stay the same: predicts its shares, and tells whether it is
//! reached, so that the service needs no decision.

use std::time::Duration;

use super::{Alternatives, ClusterDecision, Signals, Steering, TierDecision, TierList};
use crate::{failover_policy::FailoverPolicy, name::ClusterName};

impl Steering {
    /// Returns true if the last decision stays as it is for as long as its inputs do and there are no requests: no cluster
    /// waits, recovers or is ejected.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.clusters.values().all(|state| state.is_settled()) && self.alternatives == Alternatives::default()
    }

    /// Has the effect of all decisions until `now` with the same inputs, if the last one is settled.
    pub fn keep(&mut self, now: Duration) {
        self.clusters.values_mut().for_each(|state| state.keep(now));
    }

    /// Returns the tiers with their final shares. Ejected clusters stay ejected: they will be retried, but the result
    /// is unknown.
    #[must_use]
    pub fn steady_state<'a>(
        &self,
        now: Duration,
        tier_list: &TierList,
        policy: &FailoverPolicy,
        signals: impl Fn(&ClusterName) -> Signals<'a>,
    ) -> Vec<TierDecision> {
        self.clone().decide_each(now, tier_list, policy, signals, |state, inputs| ClusterDecision {
            cluster: inputs.member.clone(),
            share: state.steady_share(inputs),
            reason: String::new(),
            changes_when: String::new(),
            since: Duration::ZERO,
        })
    }
}
