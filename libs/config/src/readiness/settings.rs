//! Digests of the settings that apply to one service or one call. What real requests have proven ends when they change.
//!
//! They are the same in every run and on every replica. Addresses, the number of pods and their health are no part of
//! them, and neither are the objects of other services.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::{
    mcs::PodName,
    model::{
        Endpoint, Resource, Service, Sidecars,
        filter::{Action as FilterAction, Condition, Direction, Filter, Filters, Property},
        security::{
            Security, Target, Targeted,
            authorization::{Action, AuthorizationPolicy},
        },
    },
    name::{HostScope, ServiceName},
    readiness::{Call, Caller},
};
use serde::Serialize;

use super::{
    configuration::{Configuration, Labels},
    destination::Destination,
    digest::of_configuration,
    filters::Request,
    pods::Pods,
    routes::{End, Router, address, taken},
};

/// The local pods of a service, also those that do not run at the moment.
struct Servers<'a> {
    service: &'a ServiceName,
    selector: &'a Labels,
    endpoints: &'a [Endpoint],
}

impl Servers<'_> {
    /// Returns true if an object with this selector applies to them. A selector that agrees with that of the Service counts
    /// even while no pod meets it, so that scaling changes nothing.
    fn are_selected_by(&self, selector: &Labels) -> bool {
        let mut shared = selector.iter().filter_map(|(name, value)| Some(self.selector.get(name)? == value)).peekable();
        let agrees = shared.peek().is_some() && shared.all(|is_equal| is_equal);
        let selects = |pod: &Endpoint| selector.iter().all(|(name, value)| pod.labels.get(name) == Some(value));
        selector.is_empty() || agrees || self.endpoints.iter().any(selects)
    }

    fn are_target(&self, target: &Target) -> bool {
        if !target.services.is_empty() {
            return target.services.contains(self.service);
        }
        target.namespace.as_deref().is_none_or(|namespace| namespace == self.service.namespace())
            && self.are_selected_by(&target.labels)
    }

    /// Returns the policy with those of its targets that are these pods.
    fn narrow<'t, T>(&self, targeted: &'t Targeted<T>) -> Option<(Vec<&'t Target>, &'t T)> {
        let targets: Vec<_> = targeted.targets.iter().filter(|target| self.are_target(target)).collect();
        (!targets.is_empty()).then_some((targets, &targeted.policy))
    }

    fn run(&self, filter: &Filter) -> bool {
        let host = self.service.cluster_host();
        let may_meet = |condition: &Condition| {
            condition.property != Property::Host
                || condition.any_of.iter().any(|one| one.matches(&host)) != condition.is_negated
        };
        filter.directions.contains(&Direction::Inbound)
            && changes_requests(filter)
            && self.are_selected_by(&filter.labels)
            && filter.conditions.iter().all(may_meet)
    }
}

impl Configuration {
    /// Returns a digest of what the local pods of a service admit, and of how local clients reach the service.
    pub(super) fn service_digest(&self, name: &ServiceName) -> u32 {
        let service = match self.view.resource(&format!("service/{name}")) {
            Some(Resource::Service(service)) => Some(routing(service)),
            _ => None,
        };
        let routings: Vec<_> = self.caller_routings(name).collect();
        let of_ingresses = self.entrances(name).map(|entrances| &entrances.routes);
        of_configuration(&(service, routings, of_ingresses, self.admission_digest(name)))
    }

    /// Returns `None` if the cluster has no such Service.
    fn admission_digest(&self, service: &ServiceName) -> Option<u32> {
        let declared = self.declared(service).filter(|declared| !declared.targets.is_empty())?;
        let endpoints = self.view.local_endpoints(service);
        let servers = Servers { service, selector: &declared.selector, endpoints };
        let mut filters = vec![];
        let mut listeners = vec![];
        for namespace in [None, Some(service.namespace())] {
            if let Some(Resource::Filters(all)) = self.view.resource(&Filters::key(namespace)) {
                filters.extend(all.current().filter(|filter| servers.run(filter)));
            }
            if let Some(Resource::Sidecars(all)) = self.view.resource(&Sidecars::key(namespace)) {
                let scopes = all.scopes.iter().filter(|scope| servers.are_selected_by(&scope.selector));
                listeners.extend(scopes.flat_map(|scope| &scope.ingress));
            }
        }
        let security = self.security_digests(&servers);
        Some(of_configuration(&(&declared.selector, &declared.targets, security, filters, listeners)))
    }

    /// Returns one digest for each policy, because their order does not matter.
    fn security_digests(&self, servers: &Servers<'_>) -> BTreeSet<u32> {
        let of_scope = |namespace| match self.view.resource(&Security::key(namespace))? {
            Resource::Security(security) => Some(&**security),
            _ => None,
        };
        let settings = of_scope(None).and_then(|mesh| mesh.settings.clone()).unwrap_or_default();
        let mut digests = BTreeSet::new();
        for security in [None, Some(servers.service.namespace())].into_iter().filter_map(of_scope) {
            let peers = security.peers.iter().filter(|peer| servers.are_selected_by(&peer.labels));
            digests.extend(peers.map(of_configuration));
            let policies = security.authorization.iter().chain(&security.waypoints.authorization);
            for (targets, policy) in policies.filter_map(|one| servers.narrow(one)).filter(|(_, one)| is_enforced(one))
            {
                let authorizer = policy.provider().and_then(|provider| settings.authorizers.get(provider));
                let reading = (&settings.normalization, &settings.trust_domain_aliases);
                digests.insert(of_configuration(&(targets, policy, authorizer, reading)));
            }
            let rules = security.jwt.iter().chain(&security.waypoints.jwt).filter_map(|one| servers.narrow(one));
            digests.extend(rules.map(|rules| of_configuration(&(rules, &settings.jwks_proxy))));
        }
        digests
    }

    /// Returns a digest of how the proxy of a local workload handles a call, whatever its methods are.
    pub(super) fn call_digest(&self, caller: &Caller, call: &Call) -> u32 {
        let mut call = call.clone();
        call.methods.clear();
        // The name of a pod comes and goes with the pod.
        if let Some((_, service)) = PodName::from_host(&call.host) {
            call.host = service.clusterset_host();
        }
        let view = self.view_of(caller);
        let called = address(&call).is_none().then(|| view.resolve(&call.host, call.port)).flatten();
        let branches = Router { configuration: self, view: &view, call: &call }.branches();
        let mut ends = vec![];
        for branch in taken(&branches, &call) {
            ends.push(match &branch.end {
                End::Reaches(to) => self.destination_digest(caller, to, call.port),
                End::Leaves(_) => of_configuration(&"leaves"),
                End::Answered => of_configuration(&"answered"),
                End::Fails(fault) => of_configuration(&(fault.kind, &fault.object)),
            });
        }
        of_configuration(&(called.as_ref().map(|(known, _)| routing(&known.service)), ends))
    }

    fn destination_digest(&self, caller: &Caller, to: &Destination, port: u16) -> u32 {
        let host = to.known.host(HostScope::Cluster);
        // Of this name, only the namespace matters.
        let pods = ServiceName::new(&caller.namespace, "caller")
            .map(|name| Pods::assumed(name, caller.service_account.clone(), caller.labels.clone(), BTreeMap::new()));
        let mut filters = pods.map_or_else(|_| vec![], |pods| Request::outbound(&pods, &host, port).filters(self));
        filters.retain(|filter| changes_requests(filter));
        let entry = to.known.definition.as_ref().map(|definition| {
            // The endpoints with a sidecar are pods, and the others are written in the object.
            let written = definition.endpoints.iter().filter(|endpoint| !endpoint.has_sidecar());
            let servers = Vec::from_iter(written.map(|one| (one.address, &one.reach, &one.targets)));
            (servers, &definition.subject_alt_names, &definition.policies)
        });
        // A service that fails over has a digest of its own in each cluster that may serve the call.
        let admission = if to.fails_over { None } else { self.admission_digest(to.service()) };
        of_configuration(&(routing(&to.known.service), filters, entry, admission))
    }
}

/// Returns a service without its addresses, and without the clusters that may use it.
fn routing(service: &Service) -> impl Serialize {
    let Service { global, ports, routes, stream_routes, added_ports, grpc_web_ports, subsets, policy, .. } = service;
    (global, ports, routes, stream_routes, added_ports, grpc_web_ports, subsets, policy)
}

fn is_enforced(policy: &AuthorizationPolicy) -> bool {
    !policy.dry_run && policy.action != Action::Audit
}

fn changes_requests(filter: &Filter) -> bool {
    !matches!(filter.action, FilterAction::AccessLog { .. })
}
