//! Keeps the resources by which proxies reach the workloads of an Istio that runs beside the mesh: its settings, its
//! pods, and the Services and pods behind its waypoints.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use isthmus_mesh::{
    model::{
        CapturedPorts, Resource,
        istio::{self, Account, Installation, Membership, Pod, Proxy, Settings},
        security::{Applied, MtlsMode, Security},
    },
    name::{MeshDomain, ServiceName},
    telemetry::MeshConfig,
};

use super::{
    Resources, SidecarState, Workload,
    compiled::put,
    gateway_api::status::GATEWAY_LABEL,
    inputs::{workload_changes::WorkloadChange, workloads::Workloads},
    waypoints::{Binding, Waypoint, Waypoints},
};
use crate::resource::Body;

/// What the resources are made of.
pub(super) struct Sources<'a> {
    pub(super) installation: &'a Installation,
    pub(super) mesh: &'a MeshDomain,
    pub(super) mesh_config: &'a MeshConfig,
    pub(super) workloads: &'a Workloads,
    pub(super) changes: &'a [WorkloadChange],
    pub(super) waypoints: &'a Waypoints,
}

/// What the resources were last made from.
#[derive(Clone, Debug, Default)]
pub(super) struct IstioResources {
    /// The security resources, by key. `None` until the first update.
    policies: Option<BTreeMap<Arc<str>, Arc<Resource>>>,
    waypoints_version: u64,
}

impl IstioResources {
    /// Brings the resources up to date. The security resources and the Services must be so already.
    pub(super) fn update(&mut self, sources: &Sources<'_>, resources: &mut Resources) {
        put(resources, Resource::IstioSettings(Box::new(settings(sources))));
        for change in sources.changes {
            if let Some(old) = change.old.as_deref().filter(|_| change.new.as_deref().and_then(membership).is_none()) {
                resources.remove(Pod::key(old.identity.namespace(), &old.id).as_str());
            }
            change.new.iter().for_each(|workload| put_pod(resources, workload));
        }
        let namespaces = self.namespaces_with_new_policies(sources.workloads, resources);
        for workloads in namespaces.iter().filter_map(|namespace| sources.workloads.in_namespace(namespace)) {
            workloads.iter().for_each(|workload| put_pod(resources, workload));
        }
        let version = sources.waypoints.version();
        if std::mem::replace(&mut self.waypoints_version, version) != version || !sources.changes.is_empty() {
            replace_waypoints(sources, resources);
        }
    }

    /// Removes all resources, because Istio is gone.
    pub(super) fn clear(&mut self, resources: &mut Resources) {
        if std::mem::take(self).policies.is_some() {
            remove_stale(resources, istio::KEY_PREFIX, &BTreeSet::new());
        }
    }

    fn namespaces_with_new_policies<'a>(&mut self, workloads: &'a Workloads, resources: &Resources) -> Vec<&'a str> {
        let current = resources.with_prefix(Security::KEY_PREFIX).map(|(key, one)| (Arc::clone(key), Arc::clone(one)));
        let current: BTreeMap<_, _> = current.collect();
        let has_changed = |namespace: Option<&str>| {
            let key = Security::key(namespace);
            let version = |all: &BTreeMap<Arc<str>, Arc<Resource>>| all.get(key.as_str()).map(Arc::as_ptr);
            self.policies.as_ref().is_none_or(|previous| version(previous) != version(&current))
        };
        let has_mesh_changed = has_changed(None);
        let namespaces =
            workloads.namespace_names().filter(|name| has_mesh_changed || has_changed(Some(name))).collect();
        self.policies = Some(current);
        namespaces
    }
}

fn settings(sources: &Sources<'_>) -> Settings {
    let config = sources.mesh_config;
    let own = config.trust_domain.as_deref().unwrap_or(istio::DEFAULT_TRUST_DOMAIN);
    // An alias may be the trust domain of a cluster of this mesh, for which Istio's root must never vouch.
    let is_of_mesh = |name: &&str| name.split_once('.').is_some_and(|(_, rest)| rest == sources.mesh.as_str());
    let names = [own].into_iter().chain(config.trust_domain_aliases.iter().map(String::as_str));
    let trust_domains = names.filter(|name| !is_of_mesh(name)).flat_map(str::parse).collect();
    Settings { installation: sources.installation.clone(), trust_domains }
}

fn membership(workload: &Workload) -> Option<&Membership> {
    workload.pod.as_ref()?.istio.as_deref()
}

fn put_pod(resources: &mut Resources, workload: &Workload) {
    let Some((pod, istio)) = workload.pod.as_ref().zip(membership(workload)) else { return };
    let proxy = match &istio.proxy {
        Proxy::Sidecar(captured) => Proxy::Sidecar(captured.intersection(&ports_with_tls(resources, workload))),
        // ztunnel ignores the mode DISABLE.
        other => other.clone(),
    };
    let mut labels = workload.labels.clone();
    labels.retain(|name, _| Pod::METRIC_LABELS.contains(&name.as_str()));
    let pod = Pod {
        id: workload.id.clone(),
        addresses: pod.addresses.clone(),
        account: Account::from(&workload.identity),
        proxy,
        workload: istio.workload.clone(),
        labels,
    };
    put(resources, Resource::IstioPod(Box::new(pod)));
}

/// Returns the ports whose PeerAuthentication is not DISABLE. At the others, Istio passes TLS on to the application.
fn ports_with_tls(resources: &Resources, workload: &Workload) -> CapturedPorts {
    let namespace = workload.identity.namespace();
    let security = |scope| match resources.get(Security::key(scope).as_str()).map(Arc::as_ref) {
        Some(Resource::Security(security)) => Some(&**security),
        _ => None,
    };
    let applied = Applied::new([None, Some(namespace)].into_iter().filter_map(security), namespace, &workload.labels);
    let has_tls = |port| applied.mtls(port).mode != MtlsMode::Disable;
    let is_default_tls = has_tls(None);
    let exceptions =
        applied.special_ports().into_iter().filter(|port| has_tls(Some(*port)) != is_default_tls).collect();
    if is_default_tls { CapturedPorts::AllExcept(exceptions) } else { CapturedPorts::Only(exceptions) }
}

fn replace_waypoints(sources: &Sources<'_>, resources: &mut Resources) {
    let namespaces: BTreeSet<_> = sources.waypoints.namespaces().collect();
    let bindings = namespaces.into_iter().flat_map(|namespace| sources.waypoints.bindings_in(namespace));
    let mut current: Vec<_> = bindings.filter_map(|binding| waypoint(binding, sources.workloads, resources)).collect();
    current.extend(waypoints_of_pods(sources));
    let keys = current.iter().map(|waypoint| istio::Waypoint::key(&waypoint.service)).collect();
    remove_stale(resources, istio::Waypoint::KEY_PREFIX, &keys);
    current.into_iter().for_each(|waypoint| put(resources, Resource::IstioWaypoint(Box::new(waypoint))));
}

/// Returns the waypoint of a Service that has a pod of Istio's. Our own pods enforce the waypoint's policies themselves.
fn waypoint(binding: &Binding, workloads: &Workloads, resources: &Resources) -> Option<istio::Waypoint> {
    let Body::Service(spec) = &binding.located.object.body else { return None };
    let namespace = binding.located.namespace();
    workloads.in_namespace(namespace)?.select(&spec.selector).find(|pod| pod.sidecar == SidecarState::Istio)?;
    let name = ServiceName::new(namespace, &binding.located.object.metadata.name).ok()?;
    let Resource::Service(service) = resources.get(format!("service/{name}").as_str())?.as_ref() else { return None };
    let addresses = service.cluster_ips.clone();
    Some(istio::Waypoint {
        addresses,
        serves_ingress: binding.serves_ingress,
        ..running(&binding.waypoint, name, workloads)
    })
}

/// Returns the waypoints to which ambient pods of Istio's are bound.
fn waypoints_of_pods(sources: &Sources<'_>) -> Vec<istio::Waypoint> {
    let Sources { workloads, waypoints, .. } = *sources;
    if !waypoints.all().any(|waypoint| waypoint.is_for_pods) {
        return vec![];
    }
    let mut found = BTreeMap::new();
    let all = workloads.namespace_names().filter_map(|name| workloads.in_namespace(name)).flat_map(|all| all.iter());
    for workload in all.filter(|one| membership(one).is_some_and(|istio| istio.proxy == Proxy::Ztunnel)) {
        let Some(waypoint) = waypoints.of_pod(workload.identity.namespace(), &workload.labels) else { continue };
        // Istio names the Service of a waypoint after its Gateway.
        let Ok(name) = ServiceName::new(waypoint.located.namespace(), &waypoint.located.object.metadata.name) else {
            continue;
        };
        let resource = found.entry(name.clone()).or_insert_with(|| running(waypoint, name, workloads));
        resource.bound_pods.extend(workload.pod.iter().flat_map(|pod| &pod.addresses));
    }
    found.into_values().collect()
}

/// Returns the resource of a waypoint with its ready pods, and with nothing behind it yet.
fn running(waypoint: &Waypoint, service: ServiceName, workloads: &Workloads) -> istio::Waypoint {
    let gateway = &waypoint.located;
    let selector = BTreeMap::from([(GATEWAY_LABEL.to_owned(), gateway.object.metadata.name.clone())]);
    let pods = workloads.in_namespace(gateway.namespace()).into_iter().flat_map(|all| all.select(&selector));
    let ready = pods.filter(|pod| pod.sidecar == SidecarState::Istio && pod.state.is_usable());
    istio::Waypoint {
        service,
        addresses: vec![],
        account: Account { namespace: gateway.namespace().to_owned(), name: waypoint.service_account.clone() },
        pods: ready.map(|pod| pod.address.ip()).collect(),
        serves_ingress: false,
        bound_pods: vec![],
    }
}

fn remove_stale(resources: &mut Resources, prefix: &str, current: &BTreeSet<String>) {
    let keys = resources.with_prefix(prefix).map(|(key, _)| Arc::clone(key));
    let stale: Vec<_> = keys.filter(|key| !current.contains(&**key)).collect();
    for key in stale {
        resources.remove(&*key);
    }
}
