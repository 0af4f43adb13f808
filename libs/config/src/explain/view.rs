//! The services and Gateways that one proxy knows, with the routing for its namespace and labels.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::{Arc, OnceLock},
};

use isthmus_mesh::{
    clusterset_ip,
    mcs::PortProtocol,
    model::{
        ALL_CALLERS, Endpoint, Failover, Group, HostDefinition, Import, NodePod, Resource, Service, SidecarScope,
        Sidecars, SpillRules, TrafficPolicy, WeightedDestination, caller_routing_key,
        filter::{Filter, Filters},
        ingress::{Ingress, Settings},
        proxy::Proxy,
        security::{Applied, Security, internal::IngressPolicies},
    },
    name::{ClusterName, HostScope, ServiceName, SpiffeId},
    persistent_map::internal::Slot,
    request::{
        authorization::TrustDomains,
        external_hosts::{ExternalHost, ExternalHosts, Naming},
        route::{RouteTable, Source},
    },
};

use crate::compile::{Resources, internal::local_endpoints, whole_gateways};

/// The most ExternalName Services that a proxy follows from one to the next.
const MAX_ALIASES: usize = 4;

/// A service as one proxy sees it.
#[derive(Clone, Debug)]
pub struct KnownService {
    /// The service, with the routes, subsets and policy for this proxy.
    pub service: Service,
    pub(crate) definition: Option<HostDefinition>,
    pub(crate) local: Vec<Endpoint>,
    /// Its [`Resource::Endpoints`]. It is unpacked only on demand, because it may have the groups of a hundred clusters.
    endpoints: Option<Slot<Arc<Resource>>>,
    /// `None`: the service says it all.
    pub(crate) import: Option<Import>,
}

impl KnownService {
    /// Returns its endpoints in other clusters.
    pub(crate) fn remote(&self) -> &BTreeMap<ClusterName, Vec<Group>> {
        static NONE: BTreeMap<ClusterName, Vec<Group>> = BTreeMap::new();
        match self.endpoints.as_ref().map(|slot| &**slot.get()) {
            Some(Resource::Endpoints(endpoints)) => &endpoints.remote,
            _ => &NONE,
        }
    }

    /// Returns its full host name.
    #[must_use]
    pub fn host(&self, scope: HostScope) -> String {
        match (&self.definition, scope) {
            (Some(definition), _) => definition.host.clone(),
            (None, HostScope::ClusterSet) if self.service.clusterset => self.service.name.clusterset_host(),
            (None, _) => self.service.name.cluster_host(),
        }
    }

    /// Returns the scope of a short name: the cluster, unless only other clusters have the service. On a host, the one
    /// address of a service leads to all clusters.
    pub(super) fn nearest_scope(&self, proxy: &Proxy) -> HostScope {
        if self.is_only_imported() || proxy.host_address.is_some() { HostScope::ClusterSet } else { HostScope::Cluster }
    }

    /// Returns true if only other clusters have the service.
    pub(super) fn is_only_imported(&self) -> bool {
        self.service.clusterset && self.service.exported.is_none() && self.local.is_empty()
    }

    /// Returns true if a port leads to another cluster that exports the service.
    pub(crate) fn port_leads_to(&self, port: u16, cluster: &ClusterName) -> bool {
        let port = self.service.target_of_added(port).unwrap_or(port);
        let leads_to = |import: &Import| import.port(PortProtocol::Tcp, port).is_some_and(|one| one.leads_to(cluster));
        self.import.as_ref().is_none_or(leads_to)
    }

    /// Returns true if a call to a port may reach the endpoints in the proxy's own cluster.
    pub(crate) fn leads_to_local(&self, port: u16, scope: HostScope, proxy: &Proxy) -> bool {
        let Service { clusterset, exported, global, .. } = &self.service;
        let is_in_pod = proxy.host_address.is_none() && proxy.ingress_ports.is_none();
        // In a pod, the name in the clusterset stands for the local Service only if that is exported or global.
        let is_left_out = is_in_pod && scope == HostScope::ClusterSet && *clusterset && exported.is_none() && !global;
        !is_left_out && self.import.as_ref().is_none_or(|import| !import.remote_only_ports.contains(&port))
    }

    /// Returns true for a host that has neither a Service nor a ServiceEntry.
    pub(super) fn has_only_routes(&self) -> bool {
        self.definition.as_ref().is_some_and(|definition| definition.routes_only)
    }

    pub(crate) fn policy(&self, subset: Option<&str>, port: u16) -> &TrafficPolicy {
        let own = subset.and_then(|name| self.service.subsets.get(name)?.policy.as_deref());
        own.unwrap_or(&self.service.policy).for_port(port)
    }

    pub(super) fn is_in(&self, subset: Option<&str>, labels: &BTreeMap<String, String>) -> bool {
        let has_all = |wanted: &BTreeMap<_, _>| wanted.iter().all(|(name, value)| labels.get(name) == Some(value));
        subset.is_none_or(|name| self.service.subsets.get(name).is_some_and(|subset| has_all(&subset.labels)))
    }
}

/// Why the control plane has decided on the failover of a service as it has. Proxies get only the decision.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct FailoverReasons {
    /// The FailoverPolicies of the service.
    pub policies: Vec<String>,
    /// The reason for each cluster that is excluded, or that gets less than its normal traffic.
    pub clusters: BTreeMap<String, String>,
}

/// What one proxy knows.
pub struct ProxyView {
    pub(crate) proxy: Proxy,
    pub(crate) scope: SidecarScope,
    resources: Resources,
    gateways: Vec<Ingress>,
    /// The index of ServiceEntries. Proxies with the same namespace and Sidecar object can share it.
    pub(crate) external_hosts: Arc<OnceLock<ExternalHosts>>,
    /// True if it is the proxy of a node, which serves a pod in ambient mode.
    pub(super) is_ambient: bool,
    ambient_addresses: OnceLock<BTreeSet<IpAddr>>,
    /// True if the application connects to the one address that its sidecar gives out for all names of a service.
    pub(super) calls_by_address: bool,
    pub(super) failover_reasons: BTreeMap<ServiceName, FailoverReasons>,
}

impl ProxyView {
    /// Takes the resources of a proxy, or those of its whole cluster.
    #[must_use]
    pub fn new(proxy: Proxy, resources: impl Iterator<Item = Arc<Resource>>) -> Self {
        Self::sharing(proxy, resources.map(|resource| (Arc::from(resource.key()), resource)).collect())
    }

    /// The same for a map whose content the view shares with others, so that its size costs nothing.
    pub(crate) fn sharing(proxy: Proxy, resources: Resources) -> Self {
        let scope = Sidecars::scope_of(&proxy.namespace, &proxy.labels, |key| match &**resources.get(key)? {
            Resource::Sidecars(sidecars) if proxy.ingress_ports.is_none() => Some(sidecars.clone()),
            _ => None,
        });
        let mut gateways = if proxy.ingress_ports.is_some() { whole_gateways(&resources) } else { vec![] };
        gateways.retain(|gateway| gateway.selects(&proxy.namespace, &proxy.labels));
        Self {
            proxy,
            scope,
            resources,
            gateways,
            external_hosts: Arc::default(),
            is_ambient: false,
            ambient_addresses: OnceLock::new(),
            calls_by_address: false,
            failover_reasons: BTreeMap::new(),
        }
    }

    /// Returns true if it would have other filters in ambient mode. Then it needs [`Self::read_mode_from`].
    #[must_use]
    pub fn depends_on_mode(&self) -> bool {
        self.proxy.ingress_ports.is_none() && self.filters(self.source(), true) != self.filters(self.source(), false)
    }

    /// Finds out from the resources of its whole cluster whether its pod is in ambient mode.
    pub fn read_mode_from(&mut self, cluster: &Self) {
        self.is_ambient = self.proxy.address.is_some_and(|address| cluster.has_ambient_pod(address));
    }

    pub(super) fn has_ambient_pod(&self, address: IpAddr) -> bool {
        let addresses = self.ambient_addresses.get_or_init(|| {
            let pods = self.resources.with_prefix(NodePod::KEY_PREFIX).filter_map(|(_, resource)| match &**resource {
                Resource::NodePod(pod) => pod.ambient(),
                _ => None,
            });
            pods.flat_map(|pod| &pod.addresses).copied().collect()
        });
        addresses.contains(&address)
    }

    /// Returns the filters that the proxy of a workload runs.
    pub(crate) fn filters(&self, workload: Source<'_>, is_ambient: bool) -> Vec<&Filter> {
        let of_namespace = |namespace| match self.resource(&Filters::key(namespace)) {
            Some(Resource::Filters(all)) if is_ambient => all.for_shared_process(),
            Some(Resource::Filters(all)) => all.current().collect(),
            _ => vec![],
        };
        let selects =
            |filter: &&Filter| filter.labels.iter().all(|(name, value)| workload.labels.get(name) == Some(value));
        [None, Some(workload.namespace)].into_iter().flat_map(of_namespace).filter(selects).collect()
    }

    pub(crate) fn resource(&self, key: &str) -> Option<&Resource> {
        self.resources.get(key).map(AsRef::as_ref)
    }

    pub(crate) fn endpoints(&self, service: &ServiceName) -> Option<&Slot<Arc<Resource>>> {
        self.resources.slot(format!("endpoints/{service}").as_str())
    }

    pub(crate) fn local_endpoints(&self, service: &ServiceName) -> &[Endpoint] {
        local_endpoints(&self.resources, service)
    }

    pub(crate) fn source(&self) -> Source<'_> {
        Source { namespace: &self.proxy.namespace, labels: &self.proxy.labels }
    }

    /// Returns the name of its cluster.
    #[must_use]
    pub fn cluster(&self) -> &str {
        if let Some(Resource::Mesh(mesh)) = self.resource("mesh") { mesh.cluster.as_str() } else { "local" }
    }

    pub(crate) fn identity(&self) -> Option<SpiffeId> {
        let TrustDomains { mesh, cluster, .. } = self.trust_domains(&[])?;
        let domain = self.proxy.cluster.as_ref().unwrap_or(&cluster).trust_domain(&mesh);
        SpiffeId::new(domain, &self.proxy.namespace, &self.proxy.service_account).ok()
    }

    pub(crate) fn trust_domains(&self, aliases: &[String]) -> Option<TrustDomains> {
        let Resource::Mesh(mesh) = self.resource("mesh")? else { return None };
        Some(TrustDomains { mesh: mesh.domain.clone(), cluster: mesh.cluster.clone(), aliases: aliases.to_vec() })
    }

    /// Returns the security policies of a workload.
    pub(crate) fn policies(&self, namespace: &str, labels: &BTreeMap<String, String>) -> Applied<'_> {
        Applied::new(self.security(namespace), namespace, labels)
    }

    /// Returns the security policies of an ingress, which depend on the Gateway of a call.
    pub(crate) fn ingress_policies<'a>(
        &'a self,
        namespace: &'a str,
        labels: &BTreeMap<String, String>,
    ) -> IngressPolicies<'a> {
        IngressPolicies::new(self.security(namespace), namespace, labels)
    }

    fn security(&self, namespace: &str) -> Vec<&Security> {
        let of_scope = |scope| match self.resource(&Security::key(scope))? {
            Resource::Security(security) => Some(&**security),
            _ => None,
        };
        [None, Some(namespace)].into_iter().filter_map(of_scope).collect()
    }

    /// Returns `None` if the proxy is no ingress.
    pub(crate) fn own_ingress_policies(&self) -> Option<IngressPolicies<'_>> {
        let labels = self.proxy.current_labels.as_ref().unwrap_or(&self.proxy.labels);
        self.proxy.ingress_ports.is_some().then(|| self.ingress_policies(&self.proxy.namespace, labels))
    }

    pub(crate) fn own_policies(&self) -> Applied<'_> {
        self.policies(&self.proxy.namespace, self.proxy.current_labels.as_ref().unwrap_or(&self.proxy.labels))
    }

    pub(super) fn failover(&self, name: &ServiceName) -> Option<&Failover> {
        if let Resource::Failover(failover) = self.resource(&format!("failover/{name}"))? {
            Some(failover)
        } else {
            None
        }
    }

    /// Returns true if a call to this host may leave the cluster, although its name is in `cluster.local`.
    pub(super) fn loses_scope_of(&self, host: &str) -> bool {
        self.calls_by_address && ServiceName::from_host(host).is_some()
    }

    pub(super) fn spill_rules(&self, name: &ServiceName) -> Option<&SpillRules> {
        if let Resource::SpillRules(rules) = self.resource(&SpillRules::key(name))? { Some(rules) } else { None }
    }

    pub(crate) fn ingress_settings(&self) -> Settings {
        if let Some(Resource::IngressSettings(settings)) = self.resource(Settings::KEY) {
            *settings
        } else {
            Settings::default()
        }
    }

    /// Returns the Gateways that it serves.
    pub(super) fn gateways(&self) -> impl Iterator<Item = &Ingress> {
        self.gateways.iter()
    }

    /// Returns the port on which it serves a port of a Gateway.
    pub(super) fn target_port(&self, gateway: &Ingress, port: u16) -> u16 {
        let own = || self.proxy.ingress_ports.as_ref()?.get(&port).copied();
        gateway.target_port(port, &self.proxy.namespace, &self.proxy.labels).or_else(own).unwrap_or(port)
    }

    /// Returns all services, also those that its Sidecar leaves out.
    pub(super) fn services(&self) -> impl Iterator<Item = KnownService> {
        self.resources.values().filter_map(|resource| self.known(resource))
    }

    pub(crate) fn service(&self, name: &ServiceName) -> Option<KnownService> {
        ["service", "external"].iter().find_map(|kind| self.known(self.resource(&format!("{kind}/{name}"))?))
    }

    fn known(&self, resource: &Resource) -> Option<KnownService> {
        let imports = |one: &HostDefinition| self.scope.imports(&one.namespace, &[&one.host], None);
        let (mut service, definition) = match resource {
            // A rule for a host that does not exist makes a service without ports. An import may have only UDP ports.
            Resource::Service(service)
                if service.clusterset || !service.ports.is_empty() || !service.routes.is_empty() =>
            {
                (self.routed(service), None)
            }
            Resource::ExternalService(one) => {
                (self.routed(&one.service), Some(one.seen_from(&self.proxy.namespace, imports)?))
            }
            _ => return None,
        };
        let endpoints = self.endpoints(&service.name).cloned();
        let mut local = self.local_endpoints(&service.name).to_vec();
        if let Some(Resource::UnmeshedEndpoints(more)) = self.resource(&format!("unmeshed/{}", service.name)) {
            local.extend_from_slice(&more.endpoints);
        }
        if let Some(definition) = &definition {
            (service.ports, local) = (definition.ports.clone(), definition.endpoints.clone());
        }
        let import = match self.resource(&Import::key(&service.name)) {
            Some(Resource::Import(import)) => Some(Import::clone(import)),
            _ => None,
        };
        Some(KnownService { service, definition, local, endpoints, import })
    }

    fn routed(&self, service: &Service) -> Service {
        let keys = [&self.proxy.namespace, ALL_CALLERS].map(|callers| caller_routing_key(callers, &service.name));
        let mut service = match keys.iter().find_map(|key| self.resource(key)) {
            Some(Resource::CallerRouting(routing)) => service.clone().with_routing(routing.clone().into_routing()),
            _ => service.clone(),
        };
        if let Some(own) = service.policy.for_workload(&self.proxy.namespace, &self.proxy.labels).cloned() {
            (service.subsets, service.policy) = (own.subsets, own.policy);
        }
        service
    }

    /// Returns true if the annotation `networking.istio.io/exportTo` of a Service leaves out the proxy's namespace.
    fn is_hidden(&self, name: &ServiceName) -> bool {
        let general = self.resource(&caller_routing_key(ALL_CALLERS, name));
        matches!(general, Some(Resource::CallerRouting(routing)) if routing.hides_from(&self.proxy.namespace))
    }

    /// Returns the first hidden service among a service and those that it leads to as an ExternalName.
    pub(crate) fn first_hidden(&self, known: &KnownService) -> Option<ServiceName> {
        let is_alias = known.definition.as_ref().is_some_and(|definition| definition.alias_of.is_some());
        let name = match is_alias {
            true => self.follow_aliases(known.clone(), |alias| self.is_hidden(&alias.service.name)).service.name,
            false => known.service.name.clone(),
        };
        self.is_hidden(&name).then_some(name)
    }

    /// Returns true unless the service is hidden, or its Sidecar leaves out the service, at this port or at all.
    pub(super) fn imports(&self, known: &KnownService, port: Option<u16>) -> bool {
        if self.is_hidden(&known.service.name) {
            return false;
        }
        match &known.definition {
            Some(definition) => self.scope.imports(&definition.namespace, &[&definition.host], port),
            None => self.scope.imports_service(&known.service.name, port),
        }
    }

    /// Returns the service of a full or short host name or of an address, and the scope if the name gives one.
    #[must_use]
    pub fn resolve(&self, host: &str, port: u16) -> Option<(KnownService, Option<HostScope>)> {
        if let Ok(address) = host.trim_matches(['[', ']']).parse() {
            return self.resolve_address(address, port);
        }
        if let Some((name, scope)) = ServiceName::from_host(host) {
            let exists = |known: &KnownService| scope == HostScope::Cluster || known.service.clusterset;
            return Some((self.service(&name).filter(exists)?, Some(scope)));
        }
        let short = host.strip_suffix(".svc").unwrap_or(host);
        let short = if short.contains('.') { short.to_owned() } else { format!("{short}.{}", self.proxy.namespace) };
        let by_wildcard = || self.entry_by_name(host, port).or_else(|| self.routed_by_wildcard(host));
        Some((self.service(&ServiceName::of_host(&short).ok()?).or_else(by_wildcard)?, None))
    }

    /// Returns the host of a ServiceEntry that has this name or covers it.
    pub(super) fn entry_by_name(&self, host: &str, port: u16) -> Option<KnownService> {
        self.service(&self.external_hosts().by_name(host, Some(port), Naming::Connect)?.service)
    }

    /// Returns the host of a ServiceEntry that takes the connections to an address.
    pub(crate) fn entry_by_address(&self, address: IpAddr, port: u16) -> Option<KnownService> {
        self.service(&self.external_hosts().find((address, port).into(), None)?.service)
    }

    /// Returns the longest wildcard that covers a name, among the hosts that only routes make known.
    fn routed_by_wildcard(&self, host: &str) -> Option<KnownService> {
        let domains = host.match_indices('.').filter_map(|(dot, _)| host.get(dot..));
        let names = domains.filter_map(|domain| ServiceName::of_host(&format!("*{domain}")).ok());
        names.filter_map(|name| self.service(&name)).find(KnownService::has_only_routes)
    }

    /// Returns true if some HTTP route of a service is for this proxy and port.
    pub(crate) fn has_routes(&self, known: &KnownService, port: u16) -> bool {
        RouteTable::new(known.service.routes.clone()).applies_to(port, self.source())
    }

    /// Returns the service that an ExternalName Service names, if the mesh knows it, and any other service itself.
    pub(crate) fn behind_aliases(&self, known: KnownService) -> KnownService {
        self.follow_aliases(known, |_| false)
    }

    /// Returns the service whose routes a call follows: the first alias on the way that has routes, else the last service.
    pub(crate) fn routing_service(&self, known: KnownService, port: u16) -> KnownService {
        self.follow_aliases(known, |alias| self.has_routes(alias, port) || !alias.service.stream_routes.is_empty())
    }

    fn follow_aliases(&self, mut known: KnownService, stops_at: impl Fn(&KnownService) -> bool) -> KnownService {
        for _ in 0..MAX_ALIASES {
            let alias = known.definition.as_ref().and_then(|definition| definition.alias_of.as_ref());
            match alias.filter(|_| !stops_at(&known)).and_then(|host| self.resolve(host, 0)) {
                Some((named, _)) if named.service.name.name() != "*" && !named.has_only_routes() => known = named,
                _ => break,
            }
        }
        known
    }

    fn resolve_address(&self, address: IpAddr, port: u16) -> Option<(KnownService, Option<HostScope>)> {
        let with_address = |resource: &Arc<Resource>| {
            let scope = self.scope_of_address(resource, address)?;
            Some((self.known(resource)?, Some(scope)))
        };
        let mut services =
            ["external/", "service/"].into_iter().flat_map(|kind| self.resources.slots_with_prefix(kind));
        let of_service = services.find_map(|(_, slot)| slot.read(with_address));
        of_service.or_else(|| Some((self.entry_by_address(address, port)?, None)))
    }

    /// Returns the scope in which a service has an address. It leaves packed imports packed.
    fn scope_of_address(&self, resource: &Resource, address: IpAddr) -> Option<HostScope> {
        let service = match resource {
            Resource::Service(service) => service,
            Resource::ExternalService(external) => &external.service,
            _ => return None,
        };
        let has_proxy_ip = |import: &Arc<Resource>| matches!(&**import, Resource::Import(import) if import.proxy_ips.contains(&address));
        let is_of_set = service.clusterset_ip.is_some_and(|own| own == clusterset_ip::to_ipv4(address))
            || self.resources.slot(Import::key(&service.name).as_str()).is_some_and(|import| import.read(has_proxy_ip));
        if is_of_set {
            Some(HostScope::ClusterSet)
        } else {
            service.cluster_ips.contains(&address).then_some(HostScope::Cluster)
        }
    }

    /// Returns the import that is the only endpoint of a ServiceEntry.
    pub(crate) fn import_behind(&self, known: &KnownService, port: u16) -> Option<WeightedDestination> {
        let [endpoint] = known.local.as_slice() else { return None };
        let name = known.definition.as_ref().and(endpoint.import())?;
        self.service(&name).filter(|import| import.service.clusterset && import.definition.is_none())?;
        let port = Some(*endpoint.targets.get(&port)?);
        Some(WeightedDestination { port, scope: Some(HostScope::ClusterSet), ..WeightedDestination::new(name) })
    }

    fn external_hosts(&self) -> &ExternalHosts {
        self.external_hosts.get_or_init(|| {
            let host = |known: KnownService| Some(Arc::new(ExternalHost::new(&known.service, &known.definition?)));
            let entries = self.resources.with_prefix("external/").filter_map(|(_, resource)| self.known(resource));
            let hosts: Vec<_> = entries.filter(|known| !known.has_only_routes()).filter_map(host).collect();
            ExternalHosts::new(&hosts, &ExternalHosts::default())
        })
    }
}
