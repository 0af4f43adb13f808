//! Derives which open connections to a service proxies close.

use std::{collections::BTreeSet, time::Duration};

use isthmus_config::compile::ServiceFailover;
use isthmus_mesh::{
    failover::steering::{ClusterDecision, TierDecision},
    model::ConnectionRules,
    name::ServiceName,
};

use super::operations::Operations;

/// The time within which an operation closes connections, unless the policy has one.
const DEFAULT_CLOSE_OVER: Duration = Duration::from_secs(20);

/// Returns the rules of a service. `None`: all connections stay.
pub(super) fn of_service(
    service: &ServiceName,
    failover: &ServiceFailover,
    tiers: &[TierDecision],
    operations: &Operations,
    now: Duration,
) -> Option<ConnectionRules> {
    let closing: Vec<_> = operations.affecting(now, service).filter(|operation| operation.close_connections).collect();
    let of_policy = failover.policy.connections.map(|connections| connections.close_over);
    let is_movable = |decision: &&ClusterDecision| {
        let cluster = &decision.cluster.name;
        // A cluster that has lost its share by a failure keeps its connections, so that a short outage cuts nothing.
        (of_policy.is_some() || closing.iter().any(|operation| operation.action.leaves(cluster)))
            && (decision.share > 0.0 || operations.remaining_share(now, service, cluster).0 <= 0.0)
    };
    let movable = tiers.iter().flat_map(|tier| &tier.clusters).filter(is_movable);
    let movable: BTreeSet<_> = movable.map(|decision| decision.cluster.name.clone()).collect();
    let movable_zones: BTreeSet<_> = operations
        .affecting(now, service)
        .filter(|operation| operation.close_connections || of_policy.is_some())
        .filter_map(|operation| Some((operation.action.cluster().clone(), operation.action.zone()?.to_owned())))
        .collect();
    let forbidden: BTreeSet<_> = failover.tier_list.excluded.keys().cloned().collect();
    if movable.is_empty() && movable_zones.is_empty() && forbidden.is_empty() {
        return None;
    }
    // A short drill has to show the effect before it ends.
    let limits = closing.iter().map(|operation| operation.duration / 2);
    let close_over = limits.fold(of_policy.unwrap_or(DEFAULT_CLOSE_OVER), Duration::min);
    Some(ConnectionRules { service: service.clone(), forbidden, movable, movable_zones, close_over })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use isthmus_mesh::failover::tiers::TierCluster;

    use super::*;

    fn rules(failover: &ServiceFailover, share: f64) -> Option<ConnectionRules> {
        let name = "east".parse().unwrap();
        let cluster = TierCluster { name, weight: 1, healthy: 1, total: 1, capacity: None, limit: None };
        let decision = ClusterDecision {
            cluster,
            share,
            reason: String::new(),
            changes_when: String::new(),
            since: Duration::ZERO,
        };
        let tiers = [TierDecision::new("first", vec![decision], 0.7)];
        let operations = Operations::from_saved("west".parse().unwrap(), Default::default());
        of_service(&"shop/db".parse().unwrap(), failover, &tiers, &operations, Duration::ZERO)
    }

    #[test]
    fn connections_move_only_on_request_and_never_for_an_outage() {
        assert_eq!(rules(&ServiceFailover::default(), 1.0), None);
        let policy = Arc::new(serde_json::from_str(r#"{"connections": {"closeOver": "5s"}}"#).unwrap());
        let failover = ServiceFailover { policy, ..ServiceFailover::default() };
        assert_eq!(rules(&failover, 1.0).unwrap().close_over, Duration::from_secs(5));
        assert_eq!(rules(&failover, 0.0), None);
    }

    #[test]
    fn a_constraint_needs_no_request() {
        let mut failover = ServiceFailover::default();
        Arc::make_mut(&mut failover.tier_list).excluded.insert("north".parse().unwrap(), String::new());
        assert_eq!(rules(&failover, 1.0).unwrap().forbidden.len(), 1);
    }
}
