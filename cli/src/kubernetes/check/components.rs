//! Pure: checks the mesh's own workloads and their release.

use super::{collect::InstalledMesh, finding::Finding};
use crate::kubernetes::{
    install::release::VERSION,
    json::{list_at, text_at},
    rollout::{self, SystemObjects, kind_and_name},
};

/// The workloads of every installation.
const WORKLOADS: [&str; 3] = ["isthmus-control", "isthmus-federation", "isthmus-gateway"];
/// The workloads that are installed on request.
const OPTIONAL_WORKLOADS: [&str; 3] = ["isthmus-ingress", "isthmus-egress", "isthmus-cluster-proxy"];

pub fn findings(installed: &InstalledMesh) -> Vec<Finding> {
    let workloads = installed.system.workloads.iter().map(|workload| text_at(workload, "/metadata/name"));
    let optional = workloads.filter(|name| OPTIONAL_WORKLOADS.contains(name));
    let names = WORKLOADS.into_iter().chain(optional);
    let mut all: Vec<_> = names.map(|name| workload_finding(name, &installed.system)).collect();
    all.extend(version_findings(installed));
    all
}

fn workload_finding(name: &str, system: &SystemObjects) -> Finding {
    let Some(workload) = system.workloads.iter().find(|workload| text_at(workload, "/metadata/name") == name) else {
        return Finding::error(name, "it does not exist")
            .remedy("run `isthmus upgrade` or `helm upgrade` to restore it");
    };
    match rollout::unready_reason(workload, system) {
        None => Finding::ok(kind_and_name(workload), "all replicas are ready"),
        Some(reason) => Finding::error(kind_and_name(workload), reason).remedy(format!(
            "see `kubectl -n {} describe pods -l app.kubernetes.io/component={}`",
            text_at(workload, "/metadata/namespace"),
            name.trim_start_matches("isthmus-")
        )),
    }
}

/// Checks that this command, the mesh's own pods and new sidecars are of the same release.
fn version_findings(installed: &InstalledMesh) -> Vec<Finding> {
    const SUBJECT: &str = "Release";
    let installed_version = text_at(&installed.config_map, "/metadata/labels/app.kubernetes.io~1version");
    let sidecar_image = text_at(&installed.config_map, "/data/image");
    let mut findings = vec![];
    for pod in &installed.system.pods {
        let image = list_at(pod, "/spec/containers").first().map_or("", |container| text_at(container, "/image"));
        if image != sidecar_image {
            let name = text_at(pod, "/metadata/name");
            findings.push(
                Finding::warning(SUBJECT, format!("{name} runs {image}, but new sidecars get {sidecar_image}"))
                    .remedy("run `isthmus upgrade` or `helm upgrade` with one image for all of them"),
            );
        }
    }
    if installed_version != VERSION {
        let message = format!("{installed_version} is installed, but this command is of {VERSION}");
        let remedy = "upgrade the installation, or use the `isthmus` command of its release";
        findings.push(Finding::warning(SUBJECT, message).remedy(remedy));
    } else if findings.is_empty() {
        findings.push(Finding::ok(SUBJECT, format!("{installed_version}, image {sidecar_image}")));
    }
    findings
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kubernetes::check::finding::Severity;

    #[test]
    fn missing_or_unready_workload_is_an_error() {
        let mut system = SystemObjects::default();
        assert!(workload_finding("isthmus-control", &system).message.contains("does not exist"));
        system.workloads =
            vec![json!({ "kind": "Deployment", "metadata": { "name": "isthmus-control" }, "spec": { "replicas": 1 } })];
        let finding = workload_finding("isthmus-control", &system);
        assert_eq!(finding.message, "0 of 1 replicas are updated");
        assert!(finding.severity == Severity::Error && finding.remedy.unwrap().contains("component=control"));
        system.workloads[0]["status"] = json!({ "updatedReplicas": 1, "readyReplicas": 1, "replicas": 1 });
        assert_eq!(workload_finding("isthmus-control", &system).severity, Severity::Ok);
    }

    #[test]
    fn an_ingress_is_checked_in_its_own_namespace() {
        let metadata = json!({ "name": "isthmus-ingress", "namespace": "istio-system" });
        let mut installed = InstalledMesh::default();
        installed.system.workloads.push(json!({ "kind": "Deployment", "metadata": metadata }));
        let remedies: Vec<_> = findings(&installed).into_iter().filter_map(|finding| finding.remedy).collect();
        assert!(remedies.iter().any(|remedy| remedy.contains("-n istio-system describe pods")), "{remedies:?}");
    }

    #[test]
    fn version_mismatch_is_reported() {
        let installed = |version: &str, image: &str| InstalledMesh {
            config_map: json!({ "metadata": { "labels": { "app.kubernetes.io/version": version } }, "data": { "image": "i:1" } }),
            system: SystemObjects {
                pods: vec![json!({ "metadata": { "name": "p" }, "spec": { "containers": [{ "image": image }] } })],
                ..SystemObjects::default()
            },
            ..InstalledMesh::default()
        };
        let severities = |version: &str, image: &str| -> Vec<_> {
            version_findings(&installed(version, image)).iter().map(|finding| finding.severity).collect()
        };
        assert_eq!(severities(VERSION, "i:1"), [Severity::Ok]);
        assert_eq!(severities(VERSION, "i:0"), [Severity::Warning]);
        assert_eq!(severities("0.0.1", "i:1"), [Severity::Warning]);
    }
}
