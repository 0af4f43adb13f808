//! The state of a service when all ramps are over and the signals stay the same: predicts its shares, and tells whether it is
//! reached, so that the service needs no decision.

use std::time::Duration;

use super::{
    Cause, ClusterDecision, ClusterState, Signals, Steering, TierCluster, TierDecision, TierList, health_share,
    max_share, round_share,
};
use crate::{
    failover::{
        breaker::{Breaker, BreakerDecision, SavedBreaker},
        ramp::Ramp,
    },
    failover_policy::FailoverPolicy,
    name::ClusterName,
};

impl Steering {
    /// Returns true if the last decision stays as it is for as long as its inputs do and there are no requests: no cluster
    /// waits, recovers or is ejected.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.clusters.values().all(|state| state.is_settled())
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
        let initial = ClusterState::new(Ramp::default(), 0.0, None);
        let member = |member: &TierCluster| {
            let course = self.clusters.get(&member.name).map_or(&initial, AsRef::as_ref);
            let share = course.steady_share(now, member, policy, &signals(&member.name));
            let (reason, changes_when) = Default::default();
            ClusterDecision { cluster: member.clone(), share, reason, changes_when, since: Duration::ZERO }
        };
        let tier = |tier: &crate::failover::tiers::Tier| {
            TierDecision::new(&tier.name, tier.clusters.iter().map(member).collect(), policy.leave.healthy_share)
        };
        tier_list.tiers.iter().map(tier).collect()
    }
}

impl ClusterState {
    fn is_settled(&self) -> bool {
        let has_final_share = match self.cause {
            Some(Cause::Healthy) => self.share >= 1.0,
            Some(Cause::NoEndpoints) => self.share <= 0.0,
            _ => false,
        };
        has_final_share
            && self.saved.is_none()
            && self.path_min.is_constant()
            && self.health_min.is_constant()
            && self.breaker.to_saved(self.decided_at) == SavedBreaker::default()
    }

    fn keep(&mut self, now: Duration) {
        self.decided_at = now;
        self.ramp.keep(now);
        self.path_min.keep(now);
        self.health_min.keep(now);
    }

    fn steady_share(&self, now: Duration, member: &TierCluster, policy: &FailoverPolicy, signals: &Signals<'_>) -> f64 {
        let mut breaker = match &self.saved {
            Some(saved) => Breaker::from_saved(now, saved.breaker.clone()),
            None => self.breaker.clone(),
        };
        let verdict = breaker.evaluate(now, signals.window, &policy.leave, &policy.failback);
        let most = max_share(health_share(member, policy), signals, &verdict);
        let stays = matches!(verdict, BreakerDecision::Hold(_)) && !self.ramp.is_new();
        round_share(if stays { most.min(self.share) } else { most })
    }
}
