//! The resources of one service as control encoded them, and what is read from them.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};

use isthmus_mesh::{
    model::{
        Endpoints, Failover, HostDefinition, Import, Pods, Resource, Service, SpillRules, Splits, TrafficPolicy,
        UdpTargets, cluster_proxy::Listeners,
    },
    request::external_hosts::ExternalHost,
};
use isthmus_runtime::feed::Body;

use super::viewpoint::Viewpoint;

/// The resources of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Inputs {
    service: Option<Body>,
    endpoints: Option<Body>,
    failover: Option<Body>,
    /// The kinds that few services have, in their order. They take no room in the others.
    others: Box<[(Kind, Body)]>,
}

/// The kinds of a service's resources.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Service,
    Endpoints,
    /// For the cluster proxy, these are the endpoints that it serves.
    Unmeshed,
    /// It takes the place of the three above.
    External,
    Terminating,
    Failover,
    SpillRules,
    ConnectionRules,
    /// The routes, subsets and policy for callers in one namespace, if those of the service do not apply. A node proxy has one
    /// such resource for each namespace.
    CallerRouting,
    /// The same for all other callers, if the service has only a part of it.
    GeneralRouting,
    Import,
    Pods,
    UdpTargets,
    Splits,
    /// The ports on which the cluster proxy listens for it.
    Listeners,
}

/// What is needed of every service, called or not: its names, addresses and ports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Summary {
    /// True if it has a `svc.clusterset.local` name.
    pub(crate) clusterset: bool,
    /// True if the cluster's own DNS has a name for it. An imported service has none.
    pub(crate) has_cluster_host: bool,
    pub(crate) address_index: Option<u16>,
    pub(crate) clusterset_ip: Option<Ipv4Addr>,
    pub(crate) ports: Box<[(String, u16)]>,
    pub(super) cluster_ips: Box<[IpAddr]>,
    /// The addresses of its local endpoints.
    pub(super) workload_ips: Box<[IpAddr]>,
    pub(crate) external: Option<Arc<ExternalSummary>>,
    /// `None`: its `svc.clusterset.local` name needs no more than the fields above.
    pub(super) import: Option<Arc<Import>>,
}

/// A host of ServiceEntries or an ExternalName, as the workload sees it. [`HostDefinition`] describes the fields.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ExternalSummary {
    /// With the ports that the workload may call.
    pub(crate) host: Arc<ExternalHost>,
    pub(super) namespace: String,
    pub(crate) subject_alt_names: Vec<String>,
    pub(super) alias_of: Option<String>,
    pub(super) routes_only: bool,
    /// True if it has HTTP routes for the workload's namespace.
    pub(super) has_routes: bool,
    /// True for an ExternalName Service with a traffic policy and a DestinationRule of its own. A rule such as that for
    /// `*.local` is meant for the mesh, and would break the calls to a host outside it.
    pub(super) has_policy: bool,
}

/// The resources of an update as the feed has parsed them. They spare parsing their bodies again.
#[derive(Default)]
pub(super) struct Parsed(Vec<(Body, Resource)>);

impl Parsed {
    pub(super) fn add(&mut self, body: Body, resource: Resource) {
        self.0.reserve_exact(1);
        self.0.push((body, resource));
    }

    fn take_or_parse(&mut self, body: Option<&Body>) -> Option<Resource> {
        let position = self.0.iter().position(|(known, _)| Some(known) == body);
        position.map(|position| self.0.swap_remove(position).1).or_else(|| parse(body))
    }
}

impl Inputs {
    pub(super) fn get(&self, kind: Kind) -> Option<&Body> {
        match kind {
            Kind::Service => self.service.as_ref(),
            Kind::Endpoints => self.endpoints.as_ref(),
            Kind::Failover => self.failover.as_ref(),
            _ => self.others.iter().find(|(other, _)| *other == kind).map(|(_, body)| body),
        }
    }

    /// Replaces or removes the resource with a key. Returns true if that changes anything.
    pub(super) fn set(&mut self, kind: Kind, key: &str, body: Option<Body>) -> bool {
        let known = match kind {
            Kind::Service => &mut self.service,
            Kind::Endpoints => &mut self.endpoints,
            Kind::Failover => &mut self.failover,
            _ => return self.set_other(kind, key, body),
        };
        let has_changed = *known != body;
        *known = body;
        has_changed
    }

    fn set_other(&mut self, kind: Kind, key: &str, body: Option<Body>) -> bool {
        let is_replaced =
            |(other, known): &&(Kind, Body)| *other == kind && (kind != Kind::CallerRouting || known.key() == key);
        if self.others.iter().find(is_replaced).map(|(_, known)| known) == body.as_ref() {
            return false;
        }
        let kept = self.others.iter().filter(|other| !is_replaced(other)).cloned();
        self.others = kept.chain(body.map(|body| (kind, body))).collect();
        self.others.sort_by(|one, other| (one.0, one.1.key()).cmp(&(other.0, other.1.key())));
        true
    }

    /// Returns true if it is a host of ServiceEntries or an ExternalName, which each workload may see differently.
    pub(super) fn is_external(&self) -> bool {
        self.service.is_none() && self.get(Kind::External).is_some()
    }

    /// Returns true if both have the same service, with the same endpoints and addresses.
    pub(super) fn has_same_service(&self, other: &Self) -> bool {
        let kinds = [Kind::Service, Kind::Endpoints, Kind::Unmeshed, Kind::External, Kind::Import];
        kinds.iter().all(|kind| self.get(*kind) == other.get(*kind))
    }

    /// Returns the routing that applies to callers in a namespace, unless that of the service does.
    pub(super) fn routing_for(&self, namespace: &str) -> Option<&Body> {
        let mut of_callers = self.others.iter().filter(|(kind, _)| *kind == Kind::CallerRouting);
        let own = of_callers.find(|(_, body)| body.key().split('/').nth(1) == Some(namespace));
        own.map(|(_, body)| body).or_else(|| self.get(Kind::GeneralRouting))
    }

    /// Returns the service with its routing and all endpoints, as callers in a namespace see it. If it is a host of
    /// ServiceEntries, those count for which `imports` is true, and the third value has the rest of what they say.
    pub(super) fn read(
        &self,
        namespace: &str,
        imports: impl Fn(&HostDefinition) -> bool,
        mut parsed: Parsed,
    ) -> Option<(Service, Endpoints, Option<HostDefinition>)> {
        let mut parse = |body: Option<&Body>| parsed.take_or_parse(body);
        let (mut service, mut definition) = match parse(self.service.as_ref().or(self.get(Kind::External)))? {
            Resource::Service(service) => (service, None),
            Resource::ExternalService(external) => {
                let definition = external.seen_from(namespace, imports)?;
                (Service { ports: definition.ports.clone(), ..external.service }, Some(definition))
            }
            _ => return None,
        };
        if let Some(Resource::CallerRouting(routing)) = parse(self.routing_for(namespace)) {
            service = service.with_routing(routing.into_routing());
        }
        service.grpc_web_ports.extend(definition.iter().flat_map(|definition| &definition.grpc_web_ports));
        let mut endpoints = match parse(self.endpoints.as_ref()) {
            Some(Resource::Endpoints(endpoints)) => endpoints,
            _ => Endpoints { service: service.name.clone(), local: vec![], remote: BTreeMap::new() },
        };
        match parse(self.get(Kind::Unmeshed)) {
            Some(Resource::UnmeshedEndpoints(unmeshed)) => endpoints.local.extend(unmeshed.endpoints),
            Some(Resource::ClusterProxyEndpoints(served)) => endpoints.local.extend(served.endpoints),
            _ => {}
        }
        if let Some(Resource::TerminatingEndpoints(terminating)) = parse(self.get(Kind::Terminating)) {
            terminating.mark(&mut endpoints.local);
        }
        endpoints.local.extend(definition.iter_mut().flat_map(|definition| std::mem::take(&mut definition.endpoints)));
        Some((service, endpoints, definition))
    }

    /// Returns the namespaces whose callers know the service. `None`: all.
    pub(super) fn export_to(&self, parsed: &mut Parsed) -> Option<BTreeSet<String>> {
        match parsed.take_or_parse(Some(self.get(Kind::GeneralRouting)?))? {
            Resource::CallerRouting(all) => all.export_to,
            _ => None,
        }
    }

    pub(super) fn bodies(&self) -> impl Iterator<Item = &Body> {
        let Self { service, endpoints, failover, others } = self;
        [service, endpoints, failover].into_iter().flatten().chain(others.iter().map(|(_, body)| body))
    }

    pub(super) fn failover(&self) -> Option<Failover> {
        match parse(self.failover.as_ref())? {
            Resource::Failover(failover) => Some(failover),
            _ => None,
        }
    }

    pub(super) fn spill_rules(&self) -> Option<SpillRules> {
        match parse(self.get(Kind::SpillRules))? {
            Resource::SpillRules(rules) => Some(rules),
            _ => None,
        }
    }

    pub(super) fn pods(&self) -> Option<Pods> {
        match parse(self.get(Kind::Pods))? {
            Resource::Pods(pods) => Some(pods),
            _ => None,
        }
    }

    pub(super) fn udp_targets(&self) -> Option<UdpTargets> {
        match parse(self.get(Kind::UdpTargets))? {
            Resource::UdpTargets(targets) => Some(targets),
            _ => None,
        }
    }

    pub(super) fn splits(&self) -> Option<Splits> {
        match parse(self.get(Kind::Splits))? {
            Resource::Splits(splits) => Some(splits),
            _ => None,
        }
    }

    pub(super) fn listeners(&self) -> Option<Listeners> {
        match parse(self.get(Kind::Listeners))? {
            Resource::ClusterProxyListeners(listeners) => Some(listeners),
            _ => None,
        }
    }

    fn import(&self) -> Option<Arc<Import>> {
        match parse(self.get(Kind::Import))? {
            Resource::Import(import) => Some(import.into()),
            _ => None,
        }
    }

    pub(super) fn summary(&self, viewpoint: &Viewpoint, parsed: Parsed) -> Summary {
        let Viewpoint { namespace, scope, has_automatic_addresses } = viewpoint;
        let imports = |one: &HostDefinition, port| scope.imports(&one.namespace, &[&one.host], port);
        // Only the routes of an external host say how it is called.
        let mut inputs = self.clone();
        if self.service.is_some() {
            let is_routing = |kind: &Kind| matches!(kind, Kind::CallerRouting | Kind::GeneralRouting);
            inputs.others = self.others.iter().filter(|(kind, _)| !is_routing(kind)).cloned().collect();
        }
        let read = inputs.read(namespace, |one| imports(one, None), parsed);
        let Some((service, endpoints, definition)) = read else { return Summary::default() };
        let external = definition.map(|mut definition| {
            definition.automatic_address &= *has_automatic_addresses;
            let mut host = ExternalHost::new(&service, &definition);
            host.ports.retain(|port, _| imports(&definition, Some(*port)));
            let HostDefinition { namespace, subject_alt_names, alias_of, routes_only, has_own_rule, .. } = definition;
            Arc::new(ExternalSummary {
                host: Arc::new(host),
                namespace,
                subject_alt_names,
                alias_of,
                routes_only,
                has_routes: !service.routes.is_empty(),
                has_policy: has_own_rule && service.policy != TrafficPolicy::default(),
            })
        });
        // DNS does not answer for a host that only routes make known, so the sidecar listens at none of its ports.
        if external.as_ref().is_some_and(|external| external.routes_only) {
            return Summary { external, ..Summary::default() };
        }
        let workloads = endpoints.local.iter().filter(|endpoint| external.is_none() || endpoint.has_sidecar());
        let mut workload_ips: Vec<_> = workloads.map(|endpoint| endpoint.address.ip()).collect();
        workload_ips.sort_unstable();
        workload_ips.dedup();
        let is_local = !service.clusterset || service.exported.is_some() || !workload_ips.is_empty();
        Summary {
            clusterset: service.clusterset,
            has_cluster_host: is_local && external.as_ref().is_none_or(|external| external.alias_of.is_some()),
            address_index: service.address_index,
            clusterset_ip: service.clusterset_ip,
            ports: service.ports.into_iter().map(|port| (port.name, port.port)).collect(),
            cluster_ips: service.cluster_ips.into(),
            workload_ips: workload_ips.into(),
            import: self.import(),
            external,
        }
    }
}

pub(super) fn parse(body: Option<&Body>) -> Option<Resource> {
    body?.resource()
}
