//! Chooses the waypoint of a call, and its policies, by the service that the caller names.
//!
//! The caller may name any service of the workload, as it may call any in Istio. A call that names no bound service
//! passes only the waypoint of the pod there. Here it also meets the policies of all bound services, as one set, but it
//! does not count as their waypoints.

use std::collections::{BTreeMap, BTreeSet};

use super::{Applied, Selected, has_port};
use crate::{
    model::security::{
        Target,
        authorization::{Action, AuthorizationPolicy},
        waypoint::Called,
    },
    name::ServiceName,
};

impl<'a> Applied<'a> {
    /// Returns the calls to a port that pass the waypoint of a service.
    #[must_use]
    pub fn bound_calls(&self, port: Option<u16>) -> BTreeSet<Called<'a>> {
        let mut calls = BTreeSet::new();
        let bound: BTreeSet<&'a ServiceName> = self.bindings.at(port).flat_map(|one| &one.target.services).collect();
        for (&service, sources) in &self.bindings.routed_from {
            if sources.iter().any(|source| bound.contains(source)) {
                calls.insert(Called { service, port: None });
            }
        }
        calls.extend(bound.into_iter().map(|service| Called { service, port: None }));
        for target in self.targets_of_service_ports().filter(|target| has_port(target, port)) {
            calls.extend(target.services.iter().map(|service| Called { service, port: target.service_port }));
        }
        calls
    }

    /// Returns what applies to one call to a port. `None`: the call is for an address of the workload.
    #[must_use]
    pub fn for_call(&self, port: Option<u16>, called: Option<Called<'_>>) -> Self {
        let Some(Called { service, port: called_port }) = called else { return self.for_address(port) };
        // A port that the policies do not know yet must not be without them.
        let is_known = self.targets_of_service_ports().any(|target| {
            target.service_port == called_port && target.services.contains(service) && has_port(target, port)
        });
        // The caller has applied the routes, so it may have called any service that leads here.
        let sources = self.bindings.routed_from.get(service);
        let is_passed = |target: &Target| {
            if target.services.contains(service) {
                !is_known || target.service_port.is_none() || target.service_port == called_port
            } else {
                sources.is_some_and(|sources| !sources.is_disjoint(&target.services))
            }
        };
        if self.bindings.at(port).any(|bound| is_passed(&bound.target)) {
            self.narrowed(port, &is_passed, &is_passed)
        } else {
            self.for_address(port)
        }
    }

    /// Returns what applies to a call that comes from a waypoint which Istio runs.
    #[must_use]
    pub fn without_waypoints(&self, port: Option<u16>) -> Self {
        self.narrowed(port, &|_| false, &|_| false)
    }

    /// Returns the sets of ALLOW policies of which each must admit the call. Otherwise one service would open another.
    #[must_use]
    pub fn allow_sets(&self) -> &[Vec<&'a AuthorizationPolicy>] {
        &self.allow_sets
    }

    fn targets_of_service_ports(&self) -> impl Iterator<Item = &'a Target> {
        self.authorization.iter().flat_map(|one| &one.targets).copied().filter(|target| target.service_port.is_some())
    }

    fn for_address(&self, port: Option<u16>) -> Self {
        self.narrowed(port, &|_| true, &|target| target.services.is_empty())
    }

    /// Keeps the policies of waypoints that `judges` chooses, and the waypoints that the call would pass in Istio.
    fn narrowed(&self, port: Option<u16>, judges: Choice<'_>, is_passed: Choice<'_>) -> Self {
        let authorization = only(&self.authorization, port, judges);
        Self {
            settings: self.settings.clone(),
            peers: self.peers.clone(),
            allow_sets: allow_sets(&authorization, is_passed),
            authorization,
            jwt: only(&self.jwt, port, judges),
            bindings: self.bindings.only(port, is_passed),
            staged_ports: [None, port].into_iter().filter(|port| self.staged_ports.contains(port)).collect(),
        }
    }
}

/// Chooses among the targets of waypoints.
type Choice<'a> = &'a dyn Fn(&Target) -> bool;

fn only<'a, T>(all: &[Selected<'a, T>], port: Option<u16>, judges: Choice<'_>) -> Vec<Selected<'a, T>> {
    let mut kept = vec![];
    for one in all {
        let mut targets = one.targets.clone();
        targets.retain(|target| has_port(target, port) && (!one.is_of_waypoint || judges(target)));
        if !targets.is_empty() {
            kept.push(Selected { targets, ..*one });
        }
    }
    kept
}

/// Groups the enforced ALLOW policies by their service. A group that has all of them demands nothing more.
fn allow_sets<'a>(
    all: &[Selected<'a, AuthorizationPolicy>],
    is_passed: Choice<'_>,
) -> Vec<Vec<&'a AuthorizationPolicy>> {
    let mut by_service = BTreeMap::<_, Vec<_>>::new();
    let mut total = 0;
    for one in all.iter().filter(|one| one.is_of_waypoint && one.policy.action == Action::Allow && !one.policy.dry_run)
    {
        total += 1;
        let passed = one.targets.iter().filter(|target| is_passed(target));
        for names in BTreeSet::from_iter(passed.map(|target| &target.services)) {
            by_service.entry(names).or_default().push(one.policy);
        }
    }
    by_service.into_values().filter(|set| set.len() < total).collect()
}
