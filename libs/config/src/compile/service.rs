//! Compiles one service.

mod alias;
pub(super) mod clusterset;
pub(super) mod compiled_service;
pub(super) mod destinations;
mod drained_zones;
pub(super) mod endpoints;
pub(super) mod export;
mod export_limits;
pub(super) mod head;
mod import;
pub(super) mod managed;
pub(super) mod references;
pub(super) mod rollout;
pub(super) mod slices;
pub(super) mod summaries;

use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
};

use isthmus_mesh::{
    mcs::ServiceProperties,
    model::{self, ALL_CALLERS, CallerRouting, Endpoint, Endpoints, Service, TransitExclusion},
    name::{ClusterName, ServiceName},
    split::{self, Split},
    statement::Content,
};

use self::{
    clusterset::ClusterSet,
    compiled_service::{CompiledService, Services},
    head::ServiceHead,
    import::Exports,
    rollout::ServiceRollout,
};
use super::{
    Inputs, ServiceFailover,
    context::Context,
    draft::{
        self, Draft,
        routed_host::RoutedHost,
        service_entry::Host,
        workload_entries::{Candidates, WorkloadEntries},
    },
    finding::{Finding, Kind},
    inputs::{
        local_objects::LocalObjects,
        located::Located,
        remote::{Exported, Remotes},
        rollouts::Rollouts,
        visibility::Visibility,
        workloads::Workloads,
    },
    routing::{
        locality::ServiceLocality,
        rules::{LostHost, Routing, Rules},
        service_traffic, traffic_distribution,
    },
    waypoints::{self, Waypoints},
};
use crate::resource::Body;

/// All inputs, by service.
#[derive(Clone, Copy)]
pub(super) struct Sources<'a> {
    pub(super) inputs: &'a Inputs<'a>,
    pub(super) context: &'a Context,
    pub(super) objects: &'a LocalObjects,
    pub(super) workloads: &'a Workloads,
    pub(super) entries: &'a WorkloadEntries,
    pub(super) remotes: &'a Remotes,
    pub(super) waypoints: &'a Waypoints,
}

impl<'a> Sources<'a> {
    pub(super) fn draft(&self, name: &ServiceName) -> Option<Draft> {
        let in_global_namespace = self.context.global_namespaces.contains(name.namespace());
        let is_imported = || self.remotes.is_imported(name, self.context.importer());
        let imported = LazyCell::new(|| self.imported_properties(name).unwrap_or_default());
        let for_import = || {
            let has_wildcards = self.objects.wildcards_for(name, &[]).next().is_some();
            let has_settings = imported.affinity_seconds.is_some() || imported.traffic_distribution.is_some();
            let has_defaults = has_wildcards || !self.context.default_export_to.is_empty();
            (has_settings || has_defaults && is_imported()).then(Draft::default)
        };
        let objects = self.objects.of_service(name);
        let mut draft = Draft::new(objects, in_global_namespace, &self.context.regions, &self.context.own_gateways)
            .or_else(for_import)?;
        let has_service = draft.defined || is_imported();
        if draft.visibility.is_none() && (has_service || draft.external) {
            draft.visibility =
                Some(Visibility::by_default(name, &self.context.default_export_to, &self.context.own_gateways));
        }
        let host = Host::new(name, objects, (has_service, &draft.ports), |namespace| self.candidates(namespace));
        let is_known = has_service || !host.definitions.is_empty();
        let routed = if is_known { RoutedHost::default() } else { RoutedHost::new(name, objects) };
        let definitions = if is_known { &host.definitions } else { &routed.definitions };
        let mut routing = Routing::new(name, &draft.ports, definitions, self.objects, &self.context.roots);
        let service = objects.iter().find(|located| matches!(located.object.body, Body::Service(_)));
        let entry = || objects.iter().find(|located| matches!(located.object.body, Body::ServiceEntry(_)));
        if let Some(defining) = service.or_else(|| entry().filter(|_| !host.definitions.is_empty())) {
            traffic_distribution::apply(&mut routing, defining, &self.context.distributing_namespaces);
            service_traffic::apply(&mut routing, defining);
        } else {
            traffic_distribution::apply_imported(&mut routing, name, &imported);
            service_traffic::apply_imported(&mut routing, &imported);
        }
        let rollouts = Rollouts::new(name, objects, self.objects.rollouts_in(name.namespace()));
        Some(Draft { routing, host, routed, rollouts, ..draft })
    }

    /// Returns what the exports of the other clusters say. It counts for a service that has no Service here.
    fn imported_properties(&self, name: &ServiceName) -> Option<ServiceProperties> {
        let published = self.remotes.published(name);
        let remote = published.accepted_exports(self.context.importer());
        let exports = Exports { local_cluster: &self.context.local_cluster, local: None, remote: &remote };
        exports.merge().map(|merged| merged.properties)
    }

    fn candidates(&self, namespace: &'a str) -> Candidates<'a> {
        let local = self.inputs.local_cluster;
        let (workloads, entries) = (self.workloads.in_namespace(namespace), self.entries.in_namespace(namespace));
        Candidates { namespace, trust_domain: local.cluster.trust_domain(&local.mesh), workloads, entries }
    }
}

/// The addresses of a service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Addresses {
    pub(super) index: Option<u16>,
    pub(super) clusterset_ip: Option<Ipv4Addr>,
}

/// What is compiled of a service besides the service itself.
pub(super) struct Outputs {
    pub(super) endpoints: Endpoints,
    pub(super) unmeshed: Vec<Endpoint>,
    pub(super) failover: ServiceFailover,
    pub(super) transit_exclusion: Option<TransitExclusion>,
    pub(super) clusterset: ClusterSet,
    pub(super) rollout: Option<ServiceRollout>,
}

impl CompiledService {
    pub(super) fn new(
        name: &ServiceName,
        mut draft: Option<Draft>,
        sources: Sources<'_>,
        addresses: Addresses,
    ) -> (Self, Outputs) {
        let Sources { inputs, context, objects, remotes, .. } = sources;
        let objects = objects.of_service(name);
        let published = remotes.published(name);
        let exports = published.accepted_exports(context.importer());
        let candidates = sources.candidates(name.namespace());
        let mut endpoints = endpoints::build(name, draft.as_ref(), &draft::slices(objects), &candidates, &exports);
        if let Some(draft) = &draft {
            drained_zones::mark(&mut endpoints, &context.drained_zones, draft);
        }
        let pins = inputs.pins.get(name).map_or(&[][..], Vec::as_slice);
        let policy = draft.as_ref().map(|draft| &draft.routing.general.policy);
        let locality =
            policy.and_then(|policy| ServiceLocality::new(policy, inputs.local_cluster, &endpoints, &exports));
        let failover =
            context.policies.resolve(name, draft.as_ref(), &endpoints, &exports, pins).with_locality(locality);
        let transit_exclusion = context.policies.transit_exclusion(name, &failover.policy, &context.remote_regions);
        let endpoint_labels = endpoint_labels(draft.as_ref(), &endpoints);
        let ready_labels = draft.as_ref().map(|draft| ready_labels(draft, &endpoints)).unwrap_or_default();
        let mut clusterset = ClusterSet::new(name, draft.as_ref(), sources, &published, &endpoints, addresses);
        let unmeshed = endpoints.local.extract_if(.., |endpoint| !endpoint.has_sidecar()).collect();
        let is_imported = !exports.is_empty();
        let mut findings = std::mem::take(&mut clusterset.findings);
        let rollout = ServiceRollout::new(name, draft.as_ref(), sources, &published, &mut findings);
        if let Some(draft) = &draft {
            findings.extend(draft.findings.iter().chain(&draft.routing.findings).chain(&draft.host.findings).cloned());
            endpoints::check_target_ports(draft, &endpoints.local, &mut findings);
            references::check_service(name, draft, &mut findings);
            references::check_consumers(objects, context, &mut findings);
        }
        // The checks above are about the routes as they were written.
        if let Some(draft) = &mut draft {
            findings.extend(waypoints::restrict(name, draft, sources.waypoints, sources.objects));
        }
        let service = service(name, draft.as_ref(), &clusterset, addresses);
        let is_local = draft.as_ref().is_some_and(|draft| draft.defined || !draft.host.definitions.is_empty());
        let compiled = Self {
            is_only_imported: is_imported && !is_local && endpoints.local.is_empty(),
            sole_port: sole_port(&service, draft.as_ref(), &exports),
            service,
            endpoint_labels,
            ready_labels,
            remote_splits: remote_splits(name, &exports),
            draft: draft.map(Box::new),
            is_imported,
            shadow_suffix: context.shadow_suffix,
            content_keys: clusterset.contents.iter().map(Content::key).collect(),
            findings,
            route_findings: vec![],
            missing_destinations: vec![],
            callers: BTreeSet::new(),
        };
        (compiled, Outputs { endpoints, unmeshed, failover, transit_exclusion, clusterset, rollout })
    }

    /// Follows objects that have only moved to other lines. Returns false if it has to be compiled again, because
    /// findings or routes have their lines.
    pub(super) fn follow_move(&mut self, objects: &[Located]) -> bool {
        let has_routes = |routing: &Routing| routing.all().any(|(_, rules)| rules.routes.locations().next().is_some());
        if self.findings().next().is_some() || !self.lost_hosts().is_empty() || self.routing().is_some_and(has_routes) {
            return false;
        }
        self.draft.iter_mut().for_each(|draft| draft.locate(objects));
        true
    }

    /// Returns the services that [`Self::resolve`] reads: those that its routes lead to, the one that it is an alias of,
    /// and those whose ports it has.
    pub(super) fn dependencies(&self) -> impl Iterator<Item = ServiceName> {
        let destinations =
            self.routing().into_iter().flat_map(Routing::all).flat_map(|(_, rules)| rules.routes.services());
        let siblings = self.routed_host().into_iter().flat_map(|routed| &routed.siblings);
        destinations.chain(siblings).cloned().chain(self.alias_target())
    }

    /// Returns the service and its routings as the feed has them, after checking the destinations of its routes.
    pub(super) fn resolve(
        &self,
        services: &Services,
        findings: &mut Vec<Finding>,
        missing: &mut Vec<compiled_service::MissingService>,
    ) -> (Service, Vec<CallerRouting>) {
        let mut service = self.service.to_service();
        let mut callers = vec![];
        if let Some(routed) = self.routed_host() {
            service.ports = routed.ports(|name| services.get(name).map_or(&[][..], |sibling| &sibling.service.ports));
        }
        self.check_alias(services, findings);
        for (namespace, rules) in self.routing().into_iter().flat_map(|routing| with_subset_owners(routing, services)) {
            let (mut routes, stream_routes) =
                rules.routes.resolve(services, Some(&service.name), namespace, findings, missing);
            self.shadow_suffix.apply(&mut routes);
            if namespace.is_none_or(|namespace| self.visibility().includes(namespace)) {
                let callers = namespace.map_or_else(|| self.visibility().clone(), Visibility::only);
                rules.routes.report_hidden(services, &callers, findings);
            }
            let (added_ports, subsets, policy) =
                (rules.added_ports.clone(), rules.subsets.clone(), rules.policy.clone());
            let grpc_web_ports = self.draft.iter().flat_map(|draft| &draft.grpc_web_ports).copied().collect();
            let routing = model::Routing { routes, stream_routes, added_ports, grpc_web_ports, subsets, policy };
            if namespace.is_none() {
                service = service.with_routing(routing.reduced());
            }
            let mut routing = CallerRouting::new(namespace.unwrap_or(ALL_CALLERS), service.name.clone(), routing);
            if namespace.is_none() {
                routing.export_to.clone_from(&self.visibility().0);
            }
            if namespace.is_some() || routing.complete.is_some() || routing.export_to.is_some() {
                callers.push(routing);
            }
        }
        (service, callers)
    }

    /// Returns its findings that miss a service, each with that service: a destination of its routes, or itself.
    pub(super) fn missing_services(&self) -> impl Iterator<Item = (&Finding, &ServiceName)> {
        let of_hosts = self.draft.iter().flat_map(|draft| &draft.routed.findings);
        let of_hosts = of_hosts.filter(|finding| finding.kind == Kind::NoService);
        let of_routes = self.missing_destinations.iter().map(|(finding, service)| (finding, service));
        of_hosts.map(|finding| (finding, &self.service.name)).chain(of_routes)
    }

    pub(super) fn findings(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().chain(&self.route_findings)
    }

    pub(super) fn lost_hosts(&self) -> &[LostHost] {
        self.routing().map_or(&[], |routing| &routing.lost_hosts)
    }
}

/// Returns all rules with their callers. The general rules come again for each namespace that alone has a subset to which
/// they lead, as with a DestinationRule for an egress gateway.
fn with_subset_owners<'a>(routing: &'a Routing, services: &'a Services) -> Vec<(Option<&'a str>, &'a Rules)> {
    let owners = routing.general.routes.destinations().flat_map(|to| destinations::subset_owners(to, services));
    let owners: BTreeSet<_> = owners.filter(|namespace| !routing.by_caller.contains_key(*namespace)).collect();
    routing.all().chain(owners.into_iter().map(|namespace| (Some(namespace), &routing.general))).collect()
}

/// Returns the labels that the subsets of a service select by.
fn subset_keys(draft: &Draft) -> BTreeSet<&String> {
    draft.routing.subsets().flat_map(|subset| subset.labels.keys()).collect()
}

fn only_keys(labels: &BTreeMap<String, String>, keys: &BTreeSet<&String>) -> BTreeMap<String, String> {
    keys.iter().filter_map(|key| Some(((*key).clone(), labels.get(*key)?.clone()))).collect()
}

fn ready_labels(draft: &Draft, endpoints: &Endpoints) -> BTreeSet<BTreeMap<String, String>> {
    if !draft.rollouts.is_managed() {
        return BTreeSet::new();
    }
    let keys = subset_keys(draft);
    let ready = endpoints.local.iter().filter(|endpoint| endpoint.state.is_usable());
    ready.map(|endpoint| only_keys(&endpoint.labels, &keys)).collect()
}

fn remote_splits(name: &ServiceName, exports: &[Exported<'_>]) -> BTreeMap<ClusterName, Vec<Split>> {
    let of_cluster = |exported: &Exported<'_>| {
        let published = &exported.export.details.as_ref()?.splits;
        let accepted = split::accept(published, name, &exported.remote.trust_domain);
        (!accepted.is_empty()).then(|| (exported.cluster.clone(), accepted))
    };
    exports.iter().filter(|exported| !exported.remote.stale).filter_map(of_cluster).collect()
}

fn endpoint_labels(draft: Option<&Draft>, endpoints: &Endpoints) -> BTreeSet<BTreeMap<String, String>> {
    let keys = draft.map(subset_keys).unwrap_or_default();
    if keys.is_empty() {
        return BTreeSet::new();
    }
    let remote = endpoints.remote.values().flatten().map(|group| &group.labels);
    let external = draft.into_iter().flat_map(|draft| &draft.host.definitions).flat_map(|one| &one.endpoints);
    let all = endpoints.local.iter().chain(external).map(|endpoint| &endpoint.labels).chain(remote);
    all.map(|labels| only_keys(labels, &keys)).collect()
}

/// Builds the service for clients. It has the ports of the local Service, and then those that only the import has.
fn service(name: &ServiceName, draft: Option<&Draft>, set: &ClusterSet, addresses: Addresses) -> ServiceHead {
    let defined = draft.filter(|draft| draft.defined);
    let clusterset = set.import.is_some();
    let mut ports = match (defined, draft) {
        (Some(draft), _) => draft.ports.clone(),
        (None, Some(draft)) if !clusterset => draft.host.ports(),
        _ => vec![],
    };
    let local: BTreeSet<_> = ports.iter().map(|port| port.port).collect();
    ports.extend(set.remote_ports.iter().filter(|port| !local.contains(&port.port)).cloned());
    let exported = defined.and_then(|draft| draft.exported.clone());
    ServiceHead {
        name: name.clone(),
        global: draft.is_some_and(|draft| draft.global),
        clusterset,
        address_index: addresses.index,
        clusterset_ip: addresses.clusterset_ip.filter(|_| clusterset),
        cluster_ips: draft.map(|draft| draft.addresses.clone()).unwrap_or_default(),
        ports,
        exported,
    }
}

/// Returns the only port of the local Service, or else of the first export, if other clusters have added ports.
fn sole_port(service: &ServiceHead, draft: Option<&Draft>, exports: &[Exported<'_>]) -> Option<u16> {
    let local = draft.filter(|draft| draft.defined).map(|draft| &draft.ports);
    let [only] = local.or_else(|| exports.first().map(|exported| &exported.export.ports))?.as_slice() else {
        return None;
    };
    (service.ports.len() > 1 && service.missing_port(only.port).is_none()).then_some(only.port)
}
