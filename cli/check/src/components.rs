//! Pure: checks the mesh's own workloads and their release.

use std::collections::BTreeMap;

use isthmus_access::{
    injection::injection_values,
    node_agents::{DAEMON_SET, has_gate, is_agent},
    pods::is_deleted,
};
use isthmus_inject::inject;
use isthmus_install::{
    release::VERSION,
    rollout::{self, SystemObjects, kind_and_name},
};
use isthmus_mesh::name::SYSTEM_NAMESPACE;
use isthmus_output::list::join_some;
use serde_json::json;

use super::{
    collect::InstalledMesh,
    finding::{Finding, Severity},
    objects::{data_of, first_image, label_of, name_of, namespace_of},
    test_pod,
};

/// The workloads of every installation.
const WORKLOADS: [&str; 3] = ["isthmus-control", "isthmus-federation", "isthmus-gateway"];
/// The workloads that are installed on request.
const OPTIONAL_WORKLOADS: [&str; 3] = ["isthmus-ingress", "isthmus-egress", "isthmus-cluster-proxy"];

pub fn findings(installed: &InstalledMesh) -> Vec<Finding> {
    let workloads = installed.system.workloads.iter().map(name_of);
    let optional = workloads.filter(|name| OPTIONAL_WORKLOADS.contains(name));
    let names = WORKLOADS.into_iter().chain(optional);
    let mut all: Vec<_> = names.map(|name| workload_finding(name, &installed.system)).collect();
    all.extend(node_agent_finding(installed));
    all.extend(version_findings(installed));
    all
}

/// Checks the DaemonSet of the node agents, if it exists or if new pods would wait for it.
fn node_agent_finding(installed: &InstalledMesh) -> Option<Finding> {
    if !installed.system.workloads.iter().any(|workload| name_of(workload) == DAEMON_SET) {
        let values = injection_values(&installed.config_map).ok()?;
        if values.ambient.as_ref().is_some_and(|ambient| ambient.enabled) {
            let finding = Finding::error(DAEMON_SET, "it does not exist, but ambient.enabled needs its proxies");
            return Some(finding.remedy("run `isthmus upgrade` or `helm upgrade` to restore it"));
        }
        let injected = inject(&test_pod::manifest("", &json!({}), &[]), &values).ok()?;
        return has_gate(&injected.pod).then(|| {
            Finding::error(DAEMON_SET, "it does not exist, but injection.capture=node makes new pods wait for it")
                .remedy("run `isthmus upgrade` or `helm upgrade` with node.enabled=true")
        });
    }
    let system = installed.namespaces.iter().find(|it| name_of(it) == SYSTEM_NAMESPACE);
    let level = system.map_or("", |it| label_of(it, "pod-security.kubernetes.io/enforce"));
    let finding = workload_finding(DAEMON_SET, &installed.system);
    if !["baseline", "restricted"].contains(&level) {
        return Some(finding);
    }
    let refusal = format!("the Pod Security Standard {level} of {SYSTEM_NAMESPACE} refuses new agents");
    let message = format!("{}; {refusal}", finding.message);
    // Agents that run are not evicted, and the cluster may exempt the namespace, so a complete DaemonSet is no error.
    let severity = finding.severity.max(Severity::Warning);
    Some(Finding { severity, message, ..finding }.remedy(format!(
        "run `kubectl label --overwrite namespace {SYSTEM_NAMESPACE} pod-security.kubernetes.io/enforce=privileged`"
    )))
}

fn workload_finding(name: &str, system: &SystemObjects) -> Finding {
    let Some(workload) = system.workloads.iter().find(|workload| name_of(workload) == name) else {
        return Finding::error(name, "it does not exist")
            .remedy("run `isthmus upgrade` or `helm upgrade` to restore it");
    };
    match rollout::unready_reason(workload, system) {
        None => Finding::ok(kind_and_name(workload), "all replicas are ready"),
        Some(reason) => {
            let namespace = namespace_of(workload);
            let component = name.trim_start_matches("isthmus-");
            let is_own = |pod: &&_| label_of(pod, "app.kubernetes.io/component") == component;
            let describe =
                || format!("see `kubectl -n {namespace} describe pods -l app.kubernetes.io/component={component}`");
            let remedy = system.pods.iter().filter(is_own).find_map(crate::image_pull::remedy).unwrap_or_else(describe);
            Finding::error(kind_and_name(workload), reason).remedy(remedy)
        }
    }
}

/// Checks that this command, the mesh's own pods and new sidecars are of the same release.
fn version_findings(installed: &InstalledMesh) -> Vec<Finding> {
    const SUBJECT: &str = "Release";
    let installed_version = label_of(&installed.config_map, "app.kubernetes.io/version");
    let sidecar_image = data_of(&installed.config_map, "image");
    // There is an agent on every node, so one finding stands for all pods of an image.
    let mut others = BTreeMap::<String, Vec<&str>>::new();
    // An old generation keeps its image until it ends. The check of ambient pods names it.
    for pod in installed.system.pods.iter().filter(|pod| !(is_agent(pod) && is_deleted(pod))) {
        let image = first_image(pod);
        if image != sidecar_image {
            others.entry(image).or_default().push(name_of(pod));
        }
    }
    let mut findings = vec![];
    for (image, pods) in others {
        let verb = if pods.len() == 1 { "runs" } else { "run" };
        let message = format!("{} {verb} {image}, but new sidecars get {sidecar_image}", join_some(&pods));
        findings.push(
            Finding::warning(SUBJECT, message)
                .remedy("run `isthmus upgrade` or `helm upgrade` with one image for all of them"),
        );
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
    use super::*;
    use isthmus_install::{release::Release, render};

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
    fn the_node_agent_is_missed_only_if_pods_would_wait_for_it() {
        let finding = |settings: &[&str]| {
            let settings: Vec<_> = settings.iter().map(|text| text.parse().unwrap()).collect();
            let objects = render::manifests(&Release::new("east", "mesh.local", None, &settings), true).unwrap();
            let config_map = objects.into_iter().find(|it| it.matches("ConfigMap", "isthmus")).unwrap().document;
            node_agent_finding(&InstalledMesh { config_map, ..InstalledMesh::default() })
        };
        assert_eq!(finding(&[]), None);
        assert_eq!(finding(&["node.enabled=true", "injection.capture=node"]).unwrap().severity, Severity::Error);
    }

    #[test]
    fn the_node_agent_needs_a_privileged_namespace() {
        let finding = |level: &str, ready: u64| {
            let status = json!({
                "desiredNumberScheduled": 2, "currentNumberScheduled": ready, "updatedNumberScheduled": ready,
                "numberReady": ready, "numberAvailable": ready,
            });
            let labels = json!({ "pod-security.kubernetes.io/enforce": level });
            let mut installed = InstalledMesh::default();
            installed.namespaces.push(json!({ "metadata": { "name": SYSTEM_NAMESPACE, "labels": labels } }));
            let daemon_set = json!({ "kind": "DaemonSet", "metadata": { "name": DAEMON_SET }, "status": status });
            installed.system.workloads.push(daemon_set);
            node_agent_finding(&installed).unwrap()
        };
        assert_eq!(finding("privileged", 2).severity, Severity::Ok);
        assert_eq!(finding("restricted", 2).severity, Severity::Warning);
        let refused = finding("restricted", 0);
        assert!(refused.severity == Severity::Error && refused.remedy.unwrap().contains("enforce=privileged"));
    }

    #[test]
    fn pods_of_the_same_other_image_are_one_finding() {
        let pod = json!({ "metadata": { "name": "p" }, "spec": { "containers": [{ "image": "i:0" }] } });
        let mut installed = InstalledMesh::default();
        installed.system.pods.resize(5000, pod);
        let found = version_findings(&installed);
        assert!(found.len() == 2 && found[0].message.contains("and 4990 more run i:0"), "{found:?}");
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
