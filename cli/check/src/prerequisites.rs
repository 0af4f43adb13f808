//! Pure: checks the Kubernetes cluster itself: version, permissions, nodes, storage, load balancer, and what others
//! have installed.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_access::json::has_condition;
use isthmus_install::cloud::Cloud;
use isthmus_kubernetes::kubectl::reference::ObjectKind;
use k8s_openapi::api::{
    admissionregistration::v1::MutatingWebhookConfiguration,
    core::v1::{PersistentVolume, Service},
};
use serde_json::Value;

use super::{
    finding::Finding,
    objects::{annotation_of, label_of, list, name_of, read, read_all, system_of, text},
};

/// The first version with ValidatingAdmissionPolicy.
const MIN_KUBERNETES: (u32, u32) = (1, 30);
/// The first version that copies the region and zone of a node to its pods.
const MIN_FOR_TOPOLOGY_LABELS: (u32, u32) = (1, 35);
/// The first kernel whose nf_tables has what traffic capture needs. Older ones need iptables.
const MIN_KERNEL_FOR_NFT: (u32, u32) = (4, 18);

/// The state of the Kubernetes cluster. A list is `None` if it could not be read.
#[derive(Debug, Default)]
pub struct Prerequisites {
    /// The version of the API server.
    pub version: String,
    /// Permissions that an installation needs and the user does not have, as verb and plural resource name.
    pub denied: Vec<(&'static str, String)>,
    /// True if the mesh is installed.
    pub is_installed: bool,
    /// The nodes.
    pub nodes: Option<Vec<Value>>,
    /// The StorageClasses.
    pub storage_classes: Option<Vec<Value>>,
    /// The PersistentVolumes.
    pub volumes: Option<Vec<Value>>,
    /// The Services of all namespaces.
    pub services: Option<Vec<Value>>,
    /// The pods of all namespaces.
    pub pods: Option<Vec<Value>>,
    /// The MutatingWebhookConfigurations.
    pub webhooks: Option<Vec<Value>>,
    /// The CustomResourceDefinitions.
    pub crds: Option<Vec<Value>>,
}

impl Prerequisites {
    /// Returns the cloud of the nodes, if it needs another exposure of the gateways than the default.
    pub fn cloud(&self) -> Option<Cloud> {
        Cloud::of(self.nodes.as_deref()?)
    }
}

/// Checks the Kubernetes cluster. Storage and load balancer are checked only before the installation: afterwards the
/// state of the mesh's own objects shows more.
pub fn findings(prerequisites: &Prerequisites) -> Vec<Finding> {
    let mut findings = vec![
        version_finding(&prerequisites.version),
        permission_finding(&prerequisites.denied, prerequisites.is_installed),
    ];
    findings.extend(prerequisites.nodes.iter().flat_map(|nodes| node_findings(nodes)));
    if !prerequisites.is_installed {
        let volumes = prerequisites.volumes.as_deref().unwrap_or_default();
        findings.extend(prerequisites.storage_classes.iter().map(|classes| storage_finding(classes, volumes)));
        match prerequisites.cloud() {
            Some(cloud) => findings.push(cloud_finding(cloud)),
            None => findings.extend(prerequisites.services.iter().map(|services| load_balancer_finding(services))),
        }
    }
    findings.extend(prerequisites.webhooks.iter().flatten().filter_map(istio_finding));
    findings.extend(prerequisites.crds.iter().flat_map(|crds| crd_findings(crds)));
    findings
}

/// Returns major and minor version: (1, 35) for `v1.35.4+k3s1`.
fn parse_version(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version.trim_start_matches('v').split(|character: char| !character.is_ascii_digit());
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

fn version_finding(version: &str) -> Finding {
    const SUBJECT: &str = "Kubernetes";
    match parse_version(version) {
        None => Finding::note(SUBJECT, format!("unknown version {version:?}")),
        Some(found) if found < MIN_KUBERNETES => {
            Finding::error(SUBJECT, format!("{version} is too old")).remedy("upgrade the cluster to 1.30 or later")
        }
        Some(found) if found < MIN_FOR_TOPOLOGY_LABELS => {
            Finding::note(SUBJECT, format!("{version} does not copy the region of nodes to pods"))
                .remedy("set cluster.region when you install the mesh")
        }
        Some(_) => Finding::ok(SUBJECT, version),
    }
}

fn permission_finding(denied: &[(&'static str, String)], is_installed: bool) -> Finding {
    const SUBJECT: &str = "Permissions";
    if denied.is_empty() {
        return Finding::ok(SUBJECT, "you have all permissions for an installation");
    }
    // Resources with the same missing verbs are listed together.
    let mut verbs = BTreeMap::<&str, BTreeSet<&str>>::new();
    for (verb, plural) in denied {
        verbs.entry(plural).or_default().insert(verb);
    }
    let mut resources = BTreeMap::<Vec<&str>, Vec<&str>>::new();
    for (plural, verbs) in verbs {
        resources.entry(verbs.into_iter().collect()).or_default().push(plural);
    }
    let missing = resources.iter().map(|(verbs, resources)| format!("{} {}", verbs.join("/"), resources.join(", ")));
    let message = format!("you may not {}", missing.collect::<Vec<_>>().join("; "));
    let finding = if is_installed { Finding::note(SUBJECT, message) } else { Finding::error(SUBJECT, message) };
    finding.remedy("installations and upgrades need the role cluster-admin")
}

fn node_findings(nodes: &[Value]) -> Vec<Finding> {
    let problems: Vec<_> = nodes.iter().filter_map(node_finding).collect();
    match nodes.len() {
        0 => vec![Finding::warning("Nodes", "the cluster has no nodes").remedy("add a node")],
        count if problems.is_empty() => {
            vec![Finding::ok("Nodes", format!("{count} ready, with recent enough kernels"))]
        }
        _ => problems,
    }
}

fn node_finding(node: &Value) -> Option<Finding> {
    let subject = format!("Node {}", name_of(node));
    let system = system_of(node);
    if system.operating_system == "windows" {
        return Some(Finding::note(subject, "pods on Windows nodes get no sidecar"));
    }
    if !has_condition(node, "Ready") {
        return Some(Finding::warning(subject, "it is not ready").remedy("see `kubectl describe node`"));
    }
    if parse_version(&system.kubelet_version).is_some_and(|kubelet| kubelet < MIN_KUBERNETES) {
        let message = format!("its kubelet {} is too old for sidecar containers", system.kubelet_version);
        return Some(Finding::error(subject, message).remedy("upgrade the node to 1.30 or later"));
    }
    let kernel = &system.kernel_version;
    parse_version(kernel).is_some_and(|kernel| kernel < MIN_KERNEL_FOR_NFT).then(|| {
        Finding::warning(
            subject,
            format!("its kernel {kernel} may lack nf_tables; traffic capture falls back to iptables"),
        )
        .remedy("upgrade the kernel to 4.18 or later")
    })
}

/// Checks that there is a volume for the federation member.
fn storage_finding(classes: &[Value], volumes: &[Value]) -> Finding {
    const SUBJECT: &str = "Storage";
    const IS_DEFAULT: &str = "storageclass.kubernetes.io/is-default-class";
    if let Some(class) = classes.iter().find(|class| annotation_of(class, IS_DEFAULT) == Some("true")) {
        return Finding::ok(SUBJECT, format!("the default StorageClass is {}", name_of(class)));
    }
    let statuses = volumes.iter().filter_map(|volume| read::<PersistentVolume>(volume).status);
    let available = statuses.filter(|status| text(&status.phase) == "Available").count();
    if available > 0 {
        return Finding::note(SUBJECT, format!("no default StorageClass, but {available} available PersistentVolumes"))
            .remedy("set federation.persistence.storageClass to - to use an available volume");
    }
    let names: Vec<_> = classes.iter().map(name_of).collect();
    let classes = if names.is_empty() { "there are no StorageClasses".into() } else { names.join(", ") };
    let message = format!("no default StorageClass ({classes}), so the federation member would not start");
    Finding::warning(SUBJECT, message)
        .remedy("set federation.persistence.storageClass, or mark a StorageClass as the default")
}

fn cloud_finding(cloud: Cloud) -> Finding {
    let message = format!("{}, so `isthmus install` chooses {}", cloud.limitation(), cloud.exposure());
    Finding::note("Load balancer", message).remedy(format!("with Helm, {}", cloud.remedy()))
}

/// Checks for a load balancer. The API shows one only by the addresses that it has assigned.
fn load_balancer_finding(services: &[Value]) -> Finding {
    const SUBJECT: &str = "Load balancer";
    let mut load_balanced: Vec<Service> = read_all(services);
    load_balanced.retain(|service| service.spec.as_ref().is_some_and(|spec| text(&spec.type_) == "LoadBalancer"));
    let has_address = |service: &&Service| {
        service.status.iter().flat_map(|status| &status.load_balancer).any(|status| !list(&status.ingress).is_empty())
    };
    if let Some(service) = load_balanced.iter().find(has_address) {
        let name = text(&service.metadata.name);
        return Finding::ok(SUBJECT, format!("available: it has assigned an address to Service {name}"));
    }
    let message = match load_balanced.len() {
        0 => "unknown, because no Service uses one yet".into(),
        count => format!("none of {count} Services of type LoadBalancer has an address"),
    };
    Finding::note(SUBJECT, message)
        .remedy("if the cluster has no load balancer, set gateway.exposure to NodePort or DialOut")
}

/// Reports Istio's injection webhook, which would add a second sidecar to the same pods.
fn istio_finding(configuration: &Value) -> Option<Finding> {
    let webhooks = read::<MutatingWebhookConfiguration>(configuration).webhooks?;
    webhooks.iter().any(|webhook| webhook.name.ends_with("sidecar-injector.istio.io")).then(|| {
        let name = name_of(configuration);
        let message = format!("Istio's MutatingWebhookConfiguration {name} injects pods with the same labels");
        Finding::warning("Istio", message).remedy(format!(
            "if Istio is in use, set injection.istioLabels=false; if it was removed, run `kubectl delete \
             mutatingwebhookconfiguration {name}`"
        ))
    })
}

/// Reports CRDs that another program has installed, and missing ones.
fn crd_findings(crds: &[Value]) -> Vec<Finding> {
    let find = |name: &str| crds.iter().find(|crd| name_of(crd) == name);
    let is_managed = |crd: &&Value| label_of(crd, "app.kubernetes.io/part-of") == "isthmus";
    let mut findings = vec![];
    for name in ["serviceexports.multicluster.x-k8s.io", "serviceimports.multicluster.x-k8s.io"] {
        if find(name).is_some_and(|crd| !is_managed(&crd)) {
            findings.push(
                Finding::note(format!("CRD {name}"), "another implementation of the MCS API has installed it")
                    .remedy("set crds.mcs=false if you keep that implementation"),
            );
        }
    }
    findings.extend(
        find("authorizationpolicies.security.istio.io").filter(|crd| !is_managed(crd)).map(|_| foreign_policy_crd()),
    );
    if find("virtualservices.networking.istio.io").is_none() {
        findings.push(
            Finding::note("CRDs of Istio", "not installed, so routes and security policies cannot be created")
                .remedy("set istioCRDs.enabled=true if you need them"),
        );
    }
    findings
}

/// Says what to know if the CRD of AuthorizationPolicy is Istio's. The API server drops the fields that it lacks.
fn foreign_policy_crd() -> Finding {
    let message =
        "this mesh enforces the existing ones too; Istio's CRD drops `clusters` and `notClusters` of a source";
    Finding::note("Security policies of Istio", message).remedy(
        "review `kubectl get security-istio-io -A`, and name clusters with the annotation isthmus.dev/source-clusters",
    )
}

/// Returns the permissions that an installation needs for objects of a kind, as verb and plural resource name.
pub fn required_permissions(kind: &ObjectKind) -> impl Iterator<Item = (&'static str, String)> {
    let plural = kind.plural();
    ["get", "list", "create", "patch", "delete"].into_iter().map(move |verb| (verb, plural.clone()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::finding::Severity;

    #[test]
    fn old_versions_and_denied_permissions_are_reported() {
        let severities = ["v1.29.9", "v1.30.0+k3s1", "v1.35.4", "next"].map(|text| version_finding(text).severity);
        assert_eq!(severities, [Severity::Error, Severity::Note, Severity::Ok, Severity::Note]);
        let denied = [("create", "roles".to_owned()), ("create", "pods".to_owned()), ("get", "roles".to_owned())];
        let finding = permission_finding(&denied, false);
        assert_eq!(finding.severity, Severity::Error);
        assert_eq!(finding.message, "you may not create pods; create/get roles");
        assert_eq!(permission_finding(&denied, true).severity, Severity::Note);
        assert_eq!(permission_finding(&[], false).severity, Severity::Ok);
    }

    #[test]
    fn unsuitable_nodes_are_reported_with_the_reason() {
        let finding = |kernel: &str, kubelet: &str, ready: &str| {
            node_finding(&json!({
                "metadata": { "name": "n1" },
                "status": { "nodeInfo": { "kernelVersion": kernel, "kubeletVersion": kubelet },
                            "conditions": [{ "type": "Ready", "status": ready }] },
            }))
        };
        assert_eq!(finding("6.1.0-13", "v1.35.0", "True"), None);
        assert!(finding("3.10.0-1160", "v1.35.0", "True").unwrap().message.contains("nf_tables"));
        assert_eq!(finding("6.1.0", "v1.28.1", "True").unwrap().severity, Severity::Error);
        assert_eq!(finding("6.1.0", "v1.35.0", "False").unwrap().severity, Severity::Warning);
    }

    #[test]
    fn missing_storage_class_and_load_balancer_are_reported() {
        let class = |default: &str| json!({ "metadata": { "name": "fast", "annotations": { "storageclass.kubernetes.io/is-default-class": default } } });
        assert_eq!(storage_finding(&[class("true")], &[]).severity, Severity::Ok);
        assert!(storage_finding(&[class("false")], &[]).message.contains("(fast)"));
        assert_eq!(storage_finding(&[], &[json!({ "status": { "phase": "Available" } })]).severity, Severity::Note);
        let service = |ingress: Value| json!({ "spec": { "type": "LoadBalancer" }, "status": { "loadBalancer": { "ingress": ingress } } });
        assert_eq!(load_balancer_finding(&[service(json!([{ "ip": "a" }]))]).severity, Severity::Ok);
        assert!(load_balancer_finding(&[service(json!([]))]).message.starts_with("none of 1 Services"));
    }

    #[test]
    fn the_exposure_for_the_cloud_is_named_before_the_installation() {
        let nodes = Some(vec![json!({ "spec": { "providerID": "gce://project/zone/node" } })]);
        let found = findings(&Prerequisites { nodes, ..Prerequisites::default() });
        let finding = found.iter().find(|finding| finding.subject == "Load balancer").unwrap();
        assert!(finding.remedy.as_ref().unwrap().contains("gateway.exposure=LoadBalancerPerProtocol"));
    }

    #[test]
    fn istio_webhooks_and_foreign_crds_are_reported() {
        let istio = json!({ "metadata": { "name": "istio-sidecar-injector" }, "webhooks": [{ "name": "namespace.sidecar-injector.istio.io" }] });
        assert!(istio_finding(&istio).unwrap().remedy.unwrap().contains("istio-sidecar-injector"));
        assert_eq!(istio_finding(&json!({ "webhooks": [{ "name": "namespace.injection.isthmus.dev" }] })), None);
        let mcs = json!({ "metadata": { "name": "serviceexports.multicluster.x-k8s.io" } });
        let subjects: Vec<_> = crd_findings(&[mcs]).into_iter().map(|finding| finding.subject).collect();
        assert_eq!(subjects, ["CRD serviceexports.multicluster.x-k8s.io", "CRDs of Istio"]);
    }
}
