//! What one cluster has compiled, with the indexes that judging many services needs.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, OnceLock, PoisonError},
};

use isthmus_mesh::{
    model::{Endpoint, Resource, ingress::Ingress, internal::InboundPools, proxy::Proxy},
    name::{ClusterName, EndpointId, HostScope, MeshDomain, ServiceName},
    readiness::Caller,
    request::{authorization::TrustDomains, external_hosts::ExternalHosts},
};
use serde::Serialize;

use super::{
    declared::{self, CallerRoutings, Declared},
    network::NetworkPolicies,
    published::{self, Entrances, GatewayHost, Published},
};
use crate::{
    compile::{AcceptedLosses, Compilation, FailoverByService, Files, Resources, ServiceObjects, WorkloadSet},
    explain::{KnownService, ProxyView},
    resource::{
        Body,
        istio::security::{AUTHORIZATION, SecuritySpec},
    },
};

pub(super) type Labels = BTreeMap<String, String>;

/// The indexes of ServiceEntries, by the namespace and the Sidecar object of the proxies that see them.
type EntryIndexes = BTreeMap<(String, String), Arc<OnceLock<ExternalHosts>>>;

/// The RequestAuthentications by issuer and namespace.
type Authentications = BTreeMap<String, BTreeMap<String, BTreeSet<Authentication>>>;

/// One issuer of a RequestAuthentication.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct Authentication {
    issuer: String,
    namespace: String,
    name: String,
    selector: Labels,
}

/// The configuration of the local cluster at one moment. It shares its content with the compilation.
pub struct Configuration {
    pub(super) cluster: ClusterName,
    pub(super) mesh: MeshDomain,
    pub(super) resources: Resources,
    pub(super) failover: FailoverByService,
    /// The tiers that proxies get. Those of a single-active service have only its active cluster.
    pub(super) tiers_in_force: FailoverByService,
    pub(super) accepted: AcceptedLosses,
    /// The view of a proxy that has no routes and no Sidecar object of its own.
    pub(super) view: ProxyView,
    pub(super) files: Arc<Files>,
    services: ServiceObjects,
    pub(super) workloads: WorkloadSet,
    /// The pools of the Sidecar objects, by the `origin` of their scope.
    pub(super) inbound_pools: Option<Arc<BTreeMap<String, InboundPools>>>,
    /// `None`: the cluster has no NetworkPolicies, or they cannot be read.
    pub(super) network: Option<Arc<dyn NetworkPolicies>>,
    entries: Mutex<EntryIndexes>,
    published: OnceLock<Published>,
    ambient_pods: OnceLock<BTreeSet<EndpointId>>,
    authentications: OnceLock<Authentications>,
    caller_routings: OnceLock<CallerRoutings>,
}

impl Configuration {
    /// Takes the result of a compilation, in constant time. `None`: nothing has been compiled yet.
    #[must_use]
    pub fn new(compilation: &Compilation) -> Option<Self> {
        let resources = &compilation.compiled.resources;
        let Resource::Mesh(mesh) = &**resources.get("mesh")? else { return None };
        Some(Self {
            cluster: mesh.cluster.clone(),
            mesh: mesh.domain.clone(),
            resources: resources.clone(),
            failover: compilation.compiled.failover.clone(),
            tiers_in_force: compilation.compiled.failover.clone(),
            accepted: compilation.accepted_losses(),
            view: ProxyView::sharing(Proxy::default(), resources.clone()),
            files: Arc::clone(compilation.files()),
            services: compilation.service_objects().clone(),
            workloads: compilation.workloads().clone(),
            inbound_pools: compilation.inbound_pools().cloned(),
            network: None,
            entries: Mutex::default(),
            published: OnceLock::new(),
            ambient_pods: OnceLock::new(),
            authentications: OnceLock::new(),
            caller_routings: OnceLock::new(),
        })
    }

    /// Returns a configuration that has nothing but its arguments.
    pub(super) fn of_parts(
        cluster: ClusterName,
        mesh: MeshDomain,
        resources: Vec<Arc<Resource>>,
        ambient_pods: BTreeSet<EndpointId>,
        authentications: Vec<Authentication>,
    ) -> Self {
        let resources: Resources = resources.into_iter().map(|one| (Arc::from(one.key()), one)).collect();
        Self {
            cluster,
            mesh,
            view: ProxyView::sharing(Proxy::default(), resources.clone()),
            resources,
            failover: FailoverByService::default(),
            tiers_in_force: FailoverByService::default(),
            accepted: AcceptedLosses::default(),
            files: Arc::default(),
            services: ServiceObjects::default(),
            workloads: WorkloadSet::default(),
            inbound_pools: None,
            network: None,
            entries: Mutex::default(),
            published: OnceLock::new(),
            ambient_pods: ambient_pods.into(),
            authentications: index(authentications).into(),
            caller_routings: OnceLock::new(),
        }
    }

    /// Returns what the proxy of a local workload knows.
    pub(super) fn view_of(&self, caller: &Caller) -> ProxyView {
        let proxy = Proxy {
            namespace: caller.namespace.clone(),
            labels: caller.labels.clone(),
            service_account: caller.service_account.clone(),
            address: caller.address,
            ..Proxy::default()
        };
        let mut view = ProxyView::sharing(proxy, self.resources.clone());
        if caller.is_ingress {
            // The calls of an ingress are remembered behind its routes, so the view can do without its Gateways.
            view.proxy.ingress_ports = Some(BTreeMap::new());
            view.scope = Default::default();
        }
        let mut entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        view.external_hosts =
            Arc::clone(entries.entry((caller.namespace.clone(), view.scope.origin.clone())).or_default());
        view
    }

    /// Returns the region of the local workloads.
    pub(super) fn region(&self) -> &str {
        self.workloads.iter().next().map_or("", |workload| &workload.locality.region)
    }

    pub(super) fn exported(&self, service: &ServiceName) -> Option<KnownService> {
        self.view.service(service).filter(|known| known.service.exported.is_some())
    }

    /// Returns a service whose callers may move between clusters, by its export or by a public host.
    pub(super) fn rehearsable(&self, service: &ServiceName) -> Option<KnownService> {
        self.view.service(service).filter(|known| known.service.exported.is_some() || self.entrances(service).is_some())
    }

    pub(super) fn declared(&self, service: &ServiceName) -> Option<Declared> {
        self.services.get(service).map(|objects| Declared::by(objects))
    }

    pub(super) fn caller_routings(&self, service: &ServiceName) -> impl Iterator<Item = &Resource> {
        let all = self.caller_routings.get_or_init(|| declared::caller_routings(&self.resources));
        all.get(service).into_iter().flatten().map(Arc::as_ref)
    }

    /// Returns the first cluster in the tiers of a service, if no other cluster shares its tier.
    pub(super) fn cluster_in_use(&self, service: &ServiceName) -> Option<&ClusterName> {
        match self.tiers_in_force.get(service)?.tier_list.tiers.first()?.clusters.as_slice() {
            [only] => Some(&only.name),
            _ => None,
        }
    }

    /// Returns true if the cluster has an object such as `RateLimit shop/all`. The denial that stands for an invalid
    /// security policy is called an AuthorizationPolicy, whatever the kind of that policy is.
    pub(super) fn has_object(&self, kind_and_name: &str) -> bool {
        let Some((kind, name)) = kind_and_name.split_once(' ') else { return false };
        let Some((namespace, name)) = name.split_once('/') else { return false };
        let all = self.files.values().flat_map(|file| file.iter());
        let mut named = all.filter(|one| one.metadata.name == name && one.metadata.namespace == namespace);
        named.any(|one| one.kind() == kind || kind == AUTHORIZATION && matches!(one.body, Body::Security(_)))
    }

    /// Returns the Service of a host that proxies call by themselves, if that name leads to no endpoint.
    pub(super) fn without_endpoints(&self, host: &str) -> Option<ServiceName> {
        let (name, scope) = ServiceName::from_host(host)?;
        let has_endpoint = |known: KnownService| {
            let reaches_remote = scope == HostScope::ClusterSet || known.service.global;
            known.local.iter().any(|one| one.state.is_usable()) || reaches_remote && !known.remote().is_empty()
        };
        let is_alias = self.view.resource(&format!("external/{name}")).is_some();
        (!is_alias && !self.view.service(&name).is_some_and(has_endpoint)).then_some(name)
    }

    pub(super) fn entrances(&self, service: &ServiceName) -> Option<&Entrances> {
        self.published.get_or_init(|| published::index(&self.resources)).get(service)
    }

    /// Returns the hosts that lead to a service at an ingress, each with its Gateway.
    pub(super) fn published(&self, service: &ServiceName, ingress: &Caller) -> Vec<(&GatewayHost, &Ingress)> {
        let all = self.entrances(service).into_iter().flat_map(|entrances| &entrances.hosts);
        let served = all.filter(|(_, gateway)| gateway.selects(&ingress.namespace, &ingress.labels));
        served.map(|(host, gateway)| (host, &**gateway)).collect()
    }

    pub(super) fn trust_domains(&self, aliases: &[String]) -> TrustDomains {
        TrustDomains { mesh: self.mesh.clone(), cluster: self.cluster.clone(), aliases: aliases.to_vec() }
    }

    /// Returns a text with a placeholder for the name of the cluster, so that rules about "this cluster" compare equal.
    pub(super) fn without_own_name(&self, text: &str) -> String {
        text.replace(self.cluster.as_str(), "\0")
    }

    pub(super) fn is_ambient(&self, endpoint: &Endpoint) -> bool {
        let all = || self.workloads.iter().filter(|one| one.is_ambient()).map(|one| one.id.clone()).collect();
        self.ambient_pods.get_or_init(all).contains(&endpoint.id)
    }

    /// Names the RequestAuthentication that gives a workload an issuer. Compiled JWT rules do not have their origin.
    pub(super) fn authentication(&self, issuer: &str, namespace: &str, labels: &Labels) -> String {
        let selects = |one: &&Authentication| one.selector.iter().all(|(name, value)| labels.get(name) == Some(value));
        let selecting: Vec<_> = self.authentications_for(issuer, None).filter(selects).collect();
        let own: Vec<_> = selecting.iter().copied().filter(|one| one.namespace == namespace).collect();
        match (own.as_slice(), selecting.as_slice()) {
            ([only], _) | ([], [only]) => format!("RequestAuthentication {}/{}", only.namespace, only.name),
            _ => "a RequestAuthentication".into(),
        }
    }

    /// Returns the RequestAuthentications with an issuer: those of `namespace` if it has any, and else all.
    pub(super) fn authentications_for<'a>(
        &'a self,
        issuer: &str,
        namespace: Option<&str>,
    ) -> impl Iterator<Item = &'a Authentication> + use<'a> {
        let by_namespace = self.authentications.get_or_init(|| index(authentications(&self.files))).get(issuer);
        let own = namespace.and_then(|namespace| by_namespace?.get(namespace));
        let all = by_namespace.filter(|_| own.is_none()).into_iter().flat_map(BTreeMap::values);
        own.into_iter().chain(all).flatten()
    }
}

fn authentications(files: &Files) -> Vec<Authentication> {
    let mut all = vec![];
    for object in files.values().flat_map(|file| file.iter()) {
        let Body::Security(SecuritySpec::Request(spec)) = &object.body else { continue };
        all.extend(spec.jwt_rules.iter().map(|rule| Authentication {
            issuer: rule.issuer.clone(),
            namespace: object.metadata.namespace.clone(),
            name: object.metadata.name.clone(),
            selector: spec.selector.match_labels.clone(),
        }));
    }
    all
}

fn index(authentications: Vec<Authentication>) -> Authentications {
    let mut index = Authentications::new();
    for one in authentications {
        index.entry(one.issuer.clone()).or_default().entry(one.namespace.clone()).or_default().insert(one);
    }
    index
}
