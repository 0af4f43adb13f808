//! Writes waypoints as [`Mark`]s on the targets of policies. One form serves two wire versions: if a policy has marked
//! targets, a proxy of version 2 follows only those, and a proxy of version 1 follows only the unmarked targets.

use std::collections::BTreeSet;

use isthmus_mesh::{
    json_size::json_size,
    model::security::{
        Security, Target, Targeted,
        authorization::AuthorizationPolicy,
        waypoint::{Mark, Waypoints},
    },
};

use super::single_stage::{Effects, Others};

/// The name of the denial that the bindings travel with.
const NEEDS_UPGRADE: &str = "waypoint-needs-newer-proxy";
/// Bytes of the policies of a namespace, as in the compiler. More would not fit into one message with those of the mesh.
pub(super) const MAX_BYTES: usize = (6 << 20) + (256 << 10);

/// Returns the policies of a namespace without the field `waypoints`. `mesh` has the policies of the root namespaces.
pub(super) fn as_marks(own: &Security, mesh: Option<&Security>) -> Security {
    let namespace = own.namespace.as_deref().unwrap_or("*");
    let denial = |targets| Targeted { targets, policy: AuthorizationPolicy::deny_all(namespace, NEEDS_UPGRADE) };
    let mut old = own.clone();
    let waypoints = std::mem::take(&mut old.waypoints);
    let bindings = waypoints.bindings.iter().map(|bound| Mark::Binding(bound.binding()).on(&bound.target, &[]));
    let ingresses = waypoints.ingresses.iter().map(|one| Mark::Ingress(one.as_account()).on(&Target::default(), &[]));
    let denied = unsafe_without_stages(&waypoints, &Others::new(namespace, mesh, own));
    old.authorization.push(denial(bindings.chain(denied).chain(ingresses).collect()));
    old.authorization.extend(waypoints.authorization.iter().map(with_marks));
    old.jwt.extend(waypoints.jwt.iter().map(with_marks));
    if json_size(&old) > MAX_BYTES {
        tracing::warn!(
            namespace,
            "older proxies deny all requests behind waypoints, whose policies are too large for them"
        );
        let bound = waypoints.bindings.iter().map(|bound| &bound.target);
        let all: BTreeSet<_> = bound.chain(policy_targets(&waypoints).map(|(target, _)| target)).map(widened).collect();
        old.jwt.truncate(own.jwt.len());
        old.authorization.truncate(own.authorization.len());
        old.authorization.push(denial(all.into_iter().collect()));
    }
    old
}

fn with_marks<T: Clone>(one: &Targeted<T>) -> Targeted<T> {
    let targets = one.targets.iter().flat_map(|target| [Mark::Policy.on(target, &[]), widened(target)]);
    Targeted { targets: targets.collect(), policy: one.policy.clone() }
}

/// Returns the targets at which a proxy of version 1 could allow more than the stages do.
fn unsafe_without_stages(waypoints: &Waypoints, others: &Others) -> BTreeSet<Target> {
    let is_unsafe = |(target, effects): &(&Target, Effects)| {
        // That proxy cannot tell that a pod lacks a label, so it would join the policies of two waypoints.
        let is_ambiguous = !target.without_labels.is_empty() && waypoints.gateways.len() > 1 && effects.is_enforced();
        is_ambiguous || others.would_mix(*effects, target)
    };
    policy_targets(waypoints).filter(is_unsafe).map(|(target, _)| widened(target)).collect()
}

/// Returns each target of each policy, with what that policy enforces.
fn policy_targets(waypoints: &Waypoints) -> impl Iterator<Item = (&Target, Effects)> {
    let authorization = waypoints.authorization.iter().map(|one| (&one.targets, Effects::of_policy(&one.policy)));
    let jwt = waypoints.jwt.iter().map(|one| (&one.targets, Effects::JWT));
    authorization.chain(jwt).flat_map(|(targets, effects)| targets.iter().map(move |target| (target, effects)))
}

/// Returns a target without the fields that older proxies refuse. It selects at least the same workloads.
fn widened(target: &Target) -> Target {
    Target { without_labels: BTreeSet::new(), services: BTreeSet::new(), service_port: None, ..target.clone() }
}
