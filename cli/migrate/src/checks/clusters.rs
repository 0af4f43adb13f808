//! Checks the services that Istio merges over several clusters.
//!
//! In this mesh a `svc.cluster.local` name stays in its cluster unless the Service is global, and a sidecar does not reach
//! Istio's pods in other clusters.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_access::json::text_at;
use isthmus_config::{analysis::Level, resource::kubernetes::GLOBAL_ANNOTATION};
use isthmus_output::list::join_some;
use serde_json::{Value, json};

use crate::{
    calls::ServiceKey,
    finding::Finding,
    mesh::Mesh,
    objects::{annotation, label, name_of, namespace_of},
    workload::{Mode, Workload},
};

/// The clusters in which each Service has pods in Istio's mesh.
#[derive(Debug)]
pub struct Endpoints<'a> {
    clusters_of: BTreeMap<ServiceKey<'a>, BTreeSet<&'a str>>,
    cluster_count: usize,
}

impl<'a> Endpoints<'a> {
    pub fn new(meshes: &[Mesh<'a>]) -> Self {
        let mut clusters_of = BTreeMap::<_, BTreeSet<_>>::new();
        for mesh in meshes {
            for service in mesh.objects.of_kind("Service").iter().filter(|service| has_pods(mesh, service)) {
                clusters_of.entry(key(service)).or_default().insert(mesh.objects.cluster_name());
            }
        }
        Self { clusters_of, cluster_count: meshes.len() }
    }

    fn clusters(&self, service: ServiceKey<'a>) -> Vec<&'a str> {
        self.clusters_of.get(&service).into_iter().flatten().copied().collect()
    }
}

fn key(service: &Value) -> ServiceKey<'_> {
    (namespace_of(service), name_of(service))
}

fn has_pods(mesh: &Mesh<'_>, service: &Value) -> bool {
    let Some(namespace) = mesh.namespaces.get(namespace_of(service)) else { return false };
    let selector = service.pointer("/spec/selector").and_then(Value::as_object);
    let Some(selector) = selector.filter(|selector| !selector.is_empty()) else { return false };
    // The pods of a workload have the same labels, apart from those of their revision.
    let is_selected = |workload: &Workload<'_>| {
        workload.pods.first().is_some_and(|pod| selector.iter().all(|(key, value)| label(pod, key) == value.as_str()))
    };
    namespace.in_mode(Mode::Sidecar).chain(namespace.in_mode(Mode::Ambient)).any(is_selected)
}

pub fn findings<'a>(mesh: &Mesh<'a>, endpoints: &Endpoints<'a>) -> Vec<Finding> {
    let mut findings = ambient_gateways(mesh);
    findings.extend(other_clusters_missing(mesh, endpoints));
    findings.extend(shared_services(mesh, endpoints));
    findings.extend(remote_callees(mesh, endpoints));
    findings
}

fn ambient_gateways(mesh: &Mesh<'_>) -> Vec<Finding> {
    let ambient =
        || mesh.namespaces.iter().filter(|(_, namespace)| namespace.has(Mode::Ambient)).map(|(name, _)| *name);
    let finding = |gateway| {
        let reason = "Istio's ambient mode calls other networks through it, and such calls do not reach moved pods";
        let remedy = "move these namespaces to Istio's sidecars first, or stop their calls between clusters";
        Finding::new(Level::Error, "AmbientNetworks", gateway, reason).remedy(remedy).in_namespaces(ambient())
    };
    let gateways = mesh.objects.of_kind("Gateway").iter();
    gateways.filter(|gateway| text_at(gateway, "/spec/gatewayClassName") == "istio-east-west").map(finding).collect()
}

/// The Secrets that name Istio's other clusters are not read, so the label of a network is the only sign of them.
fn other_clusters_missing(mesh: &Mesh<'_>, endpoints: &Endpoints<'_>) -> Option<Finding> {
    let mut namespaces = mesh.objects.of_kind("Namespace").iter();
    let labelled = namespaces.find(|namespace| label(namespace, "topology.istio.io/network").is_some())?;
    (endpoints.cluster_count == 1).then(|| {
        let reason = "it names a network, so Istio probably spans further clusters, which were not checked";
        let finding = Finding::new(Level::Warning, "OtherClusters", labelled, reason);
        finding.remedy("run `isthmus migrate check` with a --context for each cluster").in_all_namespaces()
    })
}

fn shared_services<'a>(mesh: &Mesh<'a>, endpoints: &Endpoints<'a>) -> Vec<Finding> {
    let here = mesh.objects.cluster_name();
    let exports: BTreeSet<_> = mesh.objects.of_kind("ServiceExport").iter().map(key).collect();
    let is_global = |object| label(object, GLOBAL_ANNOTATION).or(annotation(object, GLOBAL_ANNOTATION)) == Some("true");
    let mut findings = vec![];
    for service in mesh.objects.of_kind("Service") {
        let clusters = endpoints.clusters(key(service));
        let is_shared = clusters.len() > 1 || label(service, "istio.io/global") == Some("true");
        let Some(namespace) = mesh.namespaces.get(namespace_of(service)) else { continue };
        if !is_shared || !clusters.contains(&here) || is_global(service) || is_global(namespace.object) {
            continue;
        }
        let reason = format!(
            "Istio merges its pods in {}; moved callers reach only those of their own cluster, and have no failover until \
             the Service has moved everywhere and is global",
            join_some(&clusters)
        );
        let mut finding = Finding::new(Level::Warning, "SharedService", service, reason);
        let remedy = format!("give it the label {GLOBAL_ANNOTATION}=true");
        if exports.contains(&key(service)) {
            finding = finding.remedy(remedy);
        } else {
            finding = finding.remedy(format!("{remedy}, and add the ServiceExport that is printed below"));
            finding.manifest = Some(json!({
                "apiVersion": "multicluster.x-k8s.io/v1alpha1",
                "kind": "ServiceExport",
                "metadata": { "name": name_of(service), "namespace": namespace_of(service) },
            }));
        }
        findings.push(finding);
    }
    findings
}

fn remote_callees<'a>(mesh: &Mesh<'a>, endpoints: &Endpoints<'a>) -> Vec<Finding> {
    let here = mesh.objects.cluster_name();
    let mut findings = vec![];
    for (caller, services) in &mesh.calls.services {
        let Some(namespace) = mesh.namespaces.get(caller) else { continue };
        for &service in services {
            let clusters = endpoints.clusters(service);
            if clusters.is_empty() || clusters.contains(&here) {
                continue;
            }
            let name = format!("{}/{}", service.0, service.1);
            let places = join_some(&clusters);
            let reason =
                format!("it calls {name}, whose pods are all with Istio in {places}, where moved pods do not reach");
            let remedy =
                format!("first move {} there, and export the Service with {GLOBAL_ANNOTATION}=true", service.0);
            findings.push(Finding::new(Level::Error, "RemoteService", namespace.object, reason).remedy(remedy));
        }
    }
    findings
}
