//! Derives what proxies must know beyond the failover decision before they let a request spill to another cluster.

use isthmus_mesh::{
    failover::{
        shares::{TierContribution, tier_share},
        steering::{ClusterDecision, TierDecision},
    },
    failover_policy::{Failback, FailoverPolicy},
    model::SpillRules,
    name::{ClusterName, ServiceName},
};

/// Shares are rounded to thousandths.
const SHARE_PRECISION: f64 = 0.001;

/// Returns the rules of a service. `None`: proxies conclude the same from the decision. `is_draining` is true for a
/// cluster whose share an operation lowers.
pub(super) fn of_service(
    service: &ServiceName,
    policy: &FailoverPolicy,
    tiers: &[TierDecision],
    is_draining: impl Fn(&ClusterName) -> bool,
) -> Option<SpillRules> {
    let decisions = tiers.iter().flat_map(|tier| &tier.clusters);
    let partial: Vec<_> = decisions.filter(|decision| decision.share > 0.0 && decision.share < 1.0).collect();
    let spill = (policy.spill.is_some() || !policy.tiers.is_empty()).then(|| policy.effective_spill());
    if partial.is_empty() && spill.is_none() && policy.when_full.is_none() {
        return None;
    }
    let held = partial.into_iter().filter(|one| is_draining(&one.cluster.name) || is_on_policy_ramp(one, policy));
    let held = held.map(|decision| decision.cluster.name.clone()).collect();
    Some(SpillRules { service: service.clone(), spill, when_full: policy.when_full, held })
}

/// Returns true while traffic returns to a cluster at a pace that the policy has set, or that its limits watch. The
/// default ramp holds no cluster: a request that others decline is better off there, and cold pods can decline it too.
fn is_on_policy_ramp(decision: &ClusterDecision, policy: &FailoverPolicy) -> bool {
    let leave = &policy.leave;
    let has_limits = leave.error_rate.is_some() || leave.latency.is_some() || leave.burn_rate.is_some();
    let endpoints = TierContribution { share: 1.0, healthy: decision.cluster.healthy, total: decision.cluster.total };
    let is_below_health = decision.share + SHARE_PRECISION < tier_share(&[endpoints], leave.healthy_share);
    is_below_health && (has_limits || policy.failback != Failback::default())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use isthmus_mesh::{
        failover::tiers::TierCluster,
        failover_policy::{Spill, WhenFull},
    };
    use serde_json::{Value, json};

    use super::*;

    /// Returns the rules for one cluster with four endpoints.
    fn rules(policy: Value, share: f64, healthy: u32, is_draining: bool) -> Option<SpillRules> {
        let name = "west".parse().unwrap();
        let decision = ClusterDecision {
            cluster: TierCluster { name, weight: 1, healthy, total: 4, capacity: None, limit: None },
            share,
            reason: String::new(),
            changes_when: String::new(),
            since: Duration::ZERO,
        };
        let tiers = [TierDecision::new("nearest", vec![decision], 0.7)];
        of_service(&"shop/cart".parse().unwrap(), &serde_json::from_value(policy).unwrap(), &tiers, |_| is_draining)
    }

    #[test]
    fn a_policy_with_tiers_keeps_requests_in_their_tier_unless_it_says_otherwise() {
        let spill = |policy| rules(policy, 1.0, 4, false).map(|rules| (rules.spill, rules.when_full));
        assert_eq!(spill(json!({})), None);
        assert_eq!(spill(json!({"tiers": [{"nearest": true}]})), Some((Some(Spill::Tier), None)));
        assert_eq!(spill(json!({"tiers": [{"nearest": true}], "spill": "Mesh"})), Some((Some(Spill::Mesh), None)));
        assert_eq!(spill(json!({"whenFull": "Fail"})), Some((None, Some(WhenFull::Fail))));
    }

    #[test]
    fn a_drain_and_the_ramp_of_a_policy_hold_a_cluster_but_unready_endpoints_do_not() {
        let is_held =
            |policy, share, healthy, is_draining| !rules(policy, share, healthy, is_draining).unwrap().held.is_empty();
        assert!(is_held(json!({}), 0.9, 4, true));
        assert!(!is_held(json!({}), 0.1, 4, false));
        assert!(is_held(json!({"failback": {"ramp": "10m"}}), 0.1, 4, false));
        assert!(is_held(json!({"leave": {"errorRate": {"above": 0.2}}}), 0.1, 4, false));
        assert!(!is_held(json!({"failback": {"ramp": "10m"}}), 0.714, 2, false));
    }
}
