//! The resources of one service as control encoded them, and what is read from them.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};

use isthmus_core::{
    model::{
        Endpoints, Failover, HostDefinition, Import, Pods, Resource, Service, SidecarScope, TrafficPolicy, UdpTargets,
        cluster_proxy::Listeners, port_protocol,
    },
    request::external_hosts::ExternalHost,
    statement::Protocol,
};
use isthmus_runtime::feed::Body;

use super::build::Context;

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
    /// The routes, subsets and policy for callers in the workload's namespace, if those of the service do not apply.
    CallerRouting,
    /// The same for all other callers, if the service has only a part of it.
    GeneralRouting,
    Import,
    Pods,
    UdpTargets,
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
    /// Its target ports at this workload, if that is an endpoint, with their protocols.
    pub(super) own_ports: Box<[(u16, Protocol)]>,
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

    pub(super) fn set(&mut self, kind: Kind, body: Option<Body>) {
        match kind {
            Kind::Service => self.service = body,
            Kind::Endpoints => self.endpoints = body,
            Kind::Failover => self.failover = body,
            _ => {
                let kept = self.others.iter().filter(|(other, _)| *other != kind).cloned();
                self.others = kept.chain(body.map(|body| (kind, body))).collect();
                self.others.sort_by_key(|(kind, _)| *kind);
            }
        }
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
        if let Some(Resource::CallerRouting(routing)) =
            parse(self.get(Kind::CallerRouting).or(self.get(Kind::GeneralRouting)))
        {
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

    /// Returns true if callers in a namespace do not know the service.
    pub(super) fn hides_from(&self, namespace: &str, parsed: &Parsed) -> bool {
        let Some(body) = self.get(Kind::GeneralRouting) else { return false };
        let hides = |resource: &Resource| matches!(resource, Resource::CallerRouting(all) if all.hides_from(namespace));
        match parsed.0.iter().find(|(known, _)| known == body) {
            Some((_, resource)) => hides(resource),
            None => body.resource().as_ref().is_some_and(hides),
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

    pub(super) fn summary(&self, context: &Context, scope: &SidecarScope, parsed: Parsed) -> Summary {
        let imports = |one: &HostDefinition, port| scope.imports(&one.namespace, &[&one.host], port);
        // Only the routes of an external host say how it is called.
        let mut inputs = self.clone();
        if self.service.is_some() {
            inputs.set(Kind::CallerRouting, None);
            inputs.set(Kind::GeneralRouting, None);
        }
        let read = inputs.read(&context.namespace, |one| imports(one, None), parsed);
        let Some((service, endpoints, definition)) = read else { return Summary::default() };
        let external = definition.map(|mut definition| {
            definition.automatic_address &= context.has_automatic_addresses;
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
        let own = endpoints.local.iter().find(|endpoint| (context.is_own)(endpoint)).into_iter();
        let own_ports = own.flat_map(|endpoint| &endpoint.targets);
        Summary {
            own_ports: own_ports
                .map(|(port, target)| (*target, port_protocol(&service, *port).unwrap_or_default()))
                .collect(),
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
