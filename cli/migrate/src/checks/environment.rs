//! Runs the checks of `isthmus check` for Pod Security, quotas and NetworkPolicies, as if every namespace had moved.

use isthmus_access::pods::has_ended;
use isthmus_check::{
    admission::{self, Admission},
    network_policies::{self, Network},
    scope::{ScopedNamespace, by_namespace},
};
use isthmus_config::analysis::Level;
use serde_json::Value;

use crate::{
    finding::Finding,
    mesh::Mesh,
    objects::name_of,
    side::Side,
    workload::{Mode, Workload},
};

pub fn findings(mesh: &Mesh<'_>) -> Vec<Finding> {
    let namespaces = after_the_move(mesh);
    let mut findings = admission_findings(mesh, &namespaces);
    let network = Network {
        policies: mesh.objects.of_kind("NetworkPolicy"),
        services: mesh.objects.of_kind("Service"),
        exports: mesh.objects.of_kind("ServiceExport"),
    };
    for (policy, found) in network_policies::of_policies(network, &namespaces) {
        // It is an error here, because calls that work with Istio would fail in the middle of the move.
        findings.extend(found.map(|found| convert(found, Level::Error, "NetworkPolicy", policy)));
    }
    findings
}

/// Returns all namespaces, with sidecars in the pods that either mesh serves.
fn after_the_move<'a>(mesh: &Mesh<'a>) -> Vec<ScopedNamespace<'a>> {
    let mut pods = by_namespace(mesh.objects.of_kind("Pod").iter().filter(|pod| !has_ended(pod)));
    let is_application = |workload: &&Workload<'a>| matches!(workload.mode, Some(Mode::Sidecar | Mode::Ambient));
    let mut namespaces = vec![];
    for object in mesh.objects.of_kind("Namespace") {
        let name = name_of(object);
        let moving = mesh.namespaces.get(name).filter(|namespace| !namespace.has_only_gateways());
        let applications = moving.into_iter().flat_map(|namespace| &namespace.workloads).filter(is_application);
        let pods = pods.remove(name).unwrap_or_default();
        let is_ours = |pod: &&Value| Side::of(pod, object) == Some(Side::Isthmus);
        // A caller that has moved already reaches a callee at another port once the callee moves too.
        let moved = pods.iter().copied().filter(is_ours);
        let to_move = applications.flat_map(|workload| workload.pods.iter().copied()).filter(|pod| !is_ours(pod));
        let meshed_pods = to_move.chain(moved).collect();
        namespaces.push(ScopedNamespace {
            name,
            object,
            is_injected: moving.is_some(),
            pods,
            meshed_pods,
            is_ambient: false,
            ambient_pods: vec![],
        });
    }
    namespaces
}

fn admission_findings(mesh: &Mesh<'_>, namespaces: &[ScopedNamespace<'_>]) -> Vec<Finding> {
    let quotas = by_namespace(mesh.objects.of_kind("ResourceQuota"));
    let limit_ranges = by_namespace(mesh.objects.of_kind("LimitRange"));
    let copies = |objects: Option<&Vec<&Value>>| Some(objects.into_iter().flatten().copied().cloned().collect());
    let mut findings = vec![];
    for namespace in namespaces.iter().filter(|namespace| namespace.is_injected) {
        let admission = Admission {
            quotas: copies(quotas.get(namespace.name)),
            limit_ranges: copies(limit_ranges.get(namespace.name)),
            ..Admission::default()
        };
        // Each old pod frees the quota of Istio's sidecar, so the move needs room for one sidecar and not for all.
        let without_pods = ScopedNamespace { pods: vec![], meshed_pods: vec![], ambient_pods: vec![], ..*namespace };
        for found in admission::findings(&admission, &[without_pods], &mesh.injection) {
            let level = if found.severity == isthmus_check::Severity::Error { Level::Error } else { Level::Warning };
            let message = format!("{}: {}", found.subject, found.message);
            findings.push(convert(isthmus_check::Finding { message, ..found }, level, "Admission", namespace.object));
        }
    }
    findings
}

fn convert(found: isthmus_check::Finding, level: Level, code: &'static str, object: &Value) -> Finding {
    Finding { remedy: found.remedy, manifest: found.manifest, ..Finding::new(level, code, object, found.message) }
}
