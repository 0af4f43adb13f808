//! Warnings about an operation that is valid, but has less effect than its operator may expect. They are part of the
//! response, so that nobody waits for an effect that does not come.

use std::{collections::BTreeSet, time::Duration};

use isthmus_config::compile::{FailoverByService, ServiceFailover};
use isthmus_dashboard::internal::is_system_service;
use isthmus_mesh::{name::ServiceName, statement::operation::Action};

use super::{
    steering::TrafficSteering,
    traffic::{NoFallback, TrafficSnapshot},
};
use crate::health::HealthTracker;

/// The number of services that a warning names. It counts the others.
const MAX_NAMED: usize = 3;

/// Returns all warnings about an action, each one sentence.
#[must_use]
pub fn for_action(
    action: &Action,
    steering: &TrafficSteering,
    failover_by_service: &FailoverByService,
    health: &HealthTracker,
) -> Vec<String> {
    let mut warnings = vec![];
    warnings.extend(already_failed_over(action, health));
    warnings
        .extend(action.service().and_then(|service| not_offered(action, service, failover_by_service.get(service)?)));
    if warnings.is_empty() && !matches!(action, Action::Pin { .. } | Action::DrainZone { .. }) {
        let traffic = TrafficSnapshot { steering, failover_by_service, now: Duration::ZERO };
        warnings.extend(no_fallback(action, &traffic, |service| action.affects(service)));
    }
    warnings
}

/// Returns the further warnings about the drain of a zone. The `confined` services have no usable endpoint in the other
/// zones of its cluster.
#[must_use]
pub fn for_zone_drain(
    action: &Action,
    confined: &BTreeSet<ServiceName>,
    steering: &TrafficSteering,
    failover_by_service: &FailoverByService,
) -> Vec<String> {
    if confined.is_empty() {
        return vec![];
    }
    let cluster = action.cluster();
    let names: Vec<_> = confined.iter().map(ToString::to_string).collect();
    let mut warnings = vec![format!(
        "no other zone of {cluster} can serve {}: requests move to other clusters if they can, and else stay in the zone",
        join_names(&names)
    )];
    let traffic = TrafficSnapshot { steering, failover_by_service, now: Duration::ZERO };
    warnings.extend(no_fallback(action, &traffic, |service| confined.contains(service)));
    warnings
}

/// Warns if the cluster gets no traffic already.
fn already_failed_over(action: &Action, health: &HealthTracker) -> Option<String> {
    let cluster = action.cluster();
    let (.., reason) = health.health_of(cluster).filter(|(failed_over, ..)| *failed_over)?;
    let effect = match action {
        Action::Drill { .. } => "this drill shows nothing",
        Action::Pin { .. } => "the pin has no effect until it is back",
        Action::Drain { .. } | Action::DrainZone { .. } | Action::Evacuate { .. } => {
            "no traffic moves now, and none returns when it is back"
        }
    };
    Some(format!("{cluster} gets no traffic already ({reason}): {effect}"))
}

/// Warns if the cluster does not serve the service.
fn not_offered(action: &Action, service: &ServiceName, service_failover: &ServiceFailover) -> Option<String> {
    let cluster = action.cluster();
    let mut clusters = service_failover.tier_list.tiers.iter().flat_map(|tier| &tier.clusters);
    let is_pin = matches!(action, Action::Pin { .. });
    let cause = match (clusters.find(|one| one.name == *cluster), service_failover.tier_list.excluded.get(cluster)) {
        (Some(exporter), _) if exporter.healthy > 0 || !is_pin => return None,
        (Some(_), _) => format!("none of its endpoints in {cluster} is healthy"),
        (None, Some(reason)) => format!("{cluster} is not used for it ({reason})"),
        (None, None) => format!("{cluster} does not offer it"),
    };
    let effect = if is_pin { "the pin has no effect until that changes" } else { "the evacuation has no effect" };
    Some(format!("{service}: {cause}: {effect}"))
}

/// Warns of services that only this cluster can serve.
fn no_fallback(
    action: &Action,
    traffic: &TrafficSnapshot<'_>,
    is_affected: impl Fn(&ServiceName) -> bool,
) -> Vec<String> {
    let cluster = action.cluster();
    let is_served_there = |service: &&ServiceName| {
        let mut decisions = traffic.steering.tiers(service).iter().flat_map(|tier| &tier.clusters);
        is_affected(service) && decisions.any(|one| one.cluster.name == *cluster && one.cluster.healthy > 0)
    };
    let (mut staying, mut refused) = (vec![], vec![]);
    let mut switchovers = vec![];
    for service in traffic.failover_by_service.keys().filter(is_served_there) {
        if action.service().is_none() && is_system_service(&service.to_string()) {
            continue;
        }
        let is_single_active =
            traffic.failover_by_service.get(service).is_some_and(|failover| failover.policy.single_active.is_some());
        match traffic.no_fallback(service, &[cluster.clone()].into()) {
            Some(NoFallback::Stays) if is_single_active => switchovers.push(service.to_string()),
            Some(NoFallback::Stays) if traffic.steering.will_have_fallback(service, cluster) => {}
            Some(NoFallback::Stays) => staying.push(service.to_string()),
            Some(NoFallback::Refused) => refused.push(service.to_string()),
            None => {}
        }
    }
    let effect_of_refusal = match action {
        Action::Drill { .. } => "the drill stops because of that (whenNothingHealthy: Fail)",
        _ => "its requests will be refused (whenNothingHealthy: Fail)",
    };
    let switchover = (!switchovers.is_empty()).then(|| format!("{cluster} stays the active cluster of {} until `isthmus switchover` or the database's manager changes that", join_names(&switchovers)));
    [(staying, "its requests stay there"), (refused, effect_of_refusal)]
        .into_iter()
        .filter(|(services, _)| !services.is_empty())
        .map(|(services, effect)| format!("only {cluster} can serve {}: {effect}", join_names(&services)))
        .chain(switchover)
        .collect()
}

fn join_names(services: &[String]) -> String {
    let first = services.iter().take(MAX_NAMED).cloned().collect::<Vec<_>>().join(", ");
    match services.len().saturating_sub(MAX_NAMED) {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use isthmus_mesh::failover_policy::WhenNothingHealthy;

    use super::*;
    use crate::failover::{
        DecisionInputs, Timestamps,
        history::History,
        operations::Operations,
        traffic::tests::{cart, decided_steering, failover_by_service, health, name},
    };

    #[test]
    fn requests_do_not_stay_if_another_cluster_is_returning() {
        let shares = [(cart(), [(name("eu"), 1.0), (name("us"), 0.0)].into())].into();
        let mut steering = TrafficSteering::from_saved(name("east"), shares, Default::default());
        let inputs = DecisionInputs {
            at: Timestamps { now: Duration::ZERO, unix_ms: 1 },
            failover_by_service: &failover_by_service(2, 2, None),
            health: &health(),
            proxies: &BTreeSet::new(),
        };
        steering.decide(&inputs, &Operations::from_saved(name("east"), Default::default()), &mut History::default());
        assert!(steering.will_have_fallback(&cart(), &name("eu")));
        let drill = Action::Drill { cluster: name("eu") };
        assert!(for_action(&drill, &steering, inputs.failover_by_service, inputs.health).is_empty());
    }

    #[test]
    fn warnings_say_what_an_operation_will_not_do_and_why() {
        let over = Duration::ZERO;
        let drain = |cluster| Action::Drain { cluster: name(cluster), over };
        let evacuate = |cluster| Action::Evacuate { service: cart(), cluster: name(cluster), over };
        let pin = |cluster| Action::Pin { service: cart(), cluster: name(cluster) };
        let drill = |cluster| Action::Drill { cluster: name(cluster) };
        let fail = Some(WhenNothingHealthy::Fail);
        for (action, failover_by_service, expected) in [
            (drain("eu"), failover_by_service(2, 2, fail), ""),
            (pin("us"), failover_by_service(2, 2, fail), ""),
            (drain("eu"), failover_by_service(2, 0, None), "only eu can serve shop/cart: its requests stay there"),
            (
                evacuate("eu"),
                failover_by_service(2, 0, fail),
                "only eu can serve shop/cart: its requests will be refused",
            ),
            (drill("eu"), failover_by_service(2, 0, fail), "only eu can serve shop/cart: the drill stops"),
            (
                evacuate("ap"),
                failover_by_service(2, 2, fail),
                "shop/cart: ap does not offer it: the evacuation has no effect",
            ),
            (pin("ap"), failover_by_service(2, 2, fail), "shop/cart: ap does not offer it: the pin has no effect"),
            (
                pin("us"),
                failover_by_service(2, 0, fail),
                "shop/cart: none of its endpoints in us is healthy: the pin has no",
            ),
        ] {
            let steering = decided_steering(&failover_by_service);
            let warnings = for_action(&action, &steering, &failover_by_service, &health()).join("; ");
            assert!(
                warnings.starts_with(expected) && warnings.is_empty() == expected.is_empty(),
                "{action}: {warnings}"
            );
        }
    }

    #[test]
    fn a_drain_does_not_warn_of_the_services_of_the_system() {
        let only_in_eu = failover_by_service(2, 0, None)[&cart()].clone();
        let names = ["isthmus-system/isthmus-control", "kube-system/kube-dns", "shop/cart"];
        let services = names.into_iter().map(|service| (service.parse().unwrap(), only_in_eu.clone())).collect();
        let drain = Action::Drain { cluster: name("eu"), over: Duration::ZERO };
        let warnings = for_action(&drain, &decided_steering(&services), &services, &health());
        assert_eq!(warnings, ["only eu can serve shop/cart: its requests stay there"]);
    }
}
