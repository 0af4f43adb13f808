//! Asks the injector about each workload, and finds the workloads that a rolling restart does not move cleanly.

use std::{collections::BTreeMap, sync::LazyLock};

use isthmus_access::json::{list_at, text_at};
use isthmus_config::analysis::Level;
use isthmus_inject::{
    Decision,
    annotation::Key,
    decide, inject,
    names::{INJECT, ISTIO_DATAPLANE_MODE, ISTIO_STATUS},
    traffic::{EXCLUDE_INBOUND, INCLUDE_INBOUND},
};
use isthmus_output::list::join_some;
use regex::Regex;
use serde_json::Value;

use crate::{
    finding::Finding,
    mesh::{Mesh, Namespace},
    objects::{annotation, kind_of, label, namespace_of, strings, title},
    workload::{Mode, Workload, is_labelled, own_containers},
};

/// A request to Envoy's admin port or to Istio's agent, with the first segment of its path.
#[expect(clippy::expect_used, reason = "the expression is a constant, which the tests use")]
static ADMIN_REQUEST: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"(?:localhost|127\.0\.0\.1):150(?:00|20)/([a-z_]+)").expect("it is valid"));

/// Returns the findings of all workloads, without repeating the `earlier` findings of the configuration.
pub fn findings(mesh: &Mesh<'_>, earlier: &[Finding]) -> Vec<Finding> {
    let mut findings = vec![];
    for namespace in mesh.namespaces.values() {
        for workload in namespace.in_mode(Mode::Sidecar) {
            findings.extend(injection(workload, mesh, earlier));
            findings.extend(admin_requests(workload));
            findings.extend(excluded_ports(workload, mesh));
        }
        for workload in namespace.in_mode(Mode::Sidecar).chain(namespace.in_mode(Mode::Ambient)) {
            findings.extend(restart(workload));
            findings.extend(selected_by_mode(workload));
        }
        findings.extend(partly_injected(namespace, mesh));
        findings.extend(ambient(namespace));
    }
    findings
}

fn injection(workload: &Workload<'_>, mesh: &Mesh<'_>, earlier: &[Finding]) -> Vec<Finding> {
    let finding = |level, reason: String| Finding::new(level, "Injection", workload.object, reason);
    // A pod has Istio's containers already, and its manifest is not in the cluster.
    if kind_of(workload.object) == "Pod" {
        return vec![];
    }
    if annotation(workload.template, ISTIO_STATUS).is_some() {
        let reason = "its template has Istio's sidecar, as `istioctl kube-inject` writes it, so no label moves it";
        return vec![finding(Level::Error, reason.into()).remedy("apply its manifest from before the injection")];
    }
    let labels = BTreeMap::from([(INJECT.to_owned(), "true".to_owned())]);
    let namespace = isthmus_inject::Namespace { name: namespace_of(workload.object), labels: &labels };
    let refusal = match decide(workload.template, namespace, &mesh.injection) {
        Decision::Refuse(refusal) => refusal.to_string(),
        Decision::Skip(skip) => skip.to_string(),
        Decision::Inject => match inject(&without_explained_keys(workload, earlier), &mesh.injection) {
            Ok(injected) => {
                return injected.warnings.into_iter().map(|warning| finding(Level::Warning, warning)).collect();
            }
            Err(error) => error.to_string(),
        },
    };
    let remedy = "change the template of its pods, or leave its namespace with Istio";
    vec![finding(Level::Error, format!("its pods would get no sidecar: {refusal}")).remedy(remedy)]
}

/// Returns the template of a workload without the labels and annotations of which an earlier finding says that they have
/// no effect. The injector would warn of them again.
fn without_explained_keys(workload: &Workload<'_>, earlier: &[Finding]) -> Value {
    let object = title(workload.object);
    let own: Vec<_> =
        earlier.iter().filter(|finding| finding.object == object && finding.code == "Unsupported").collect();
    let mut template = workload.template.clone();
    for place in ["labels", "annotations"] {
        if let Some(Value::Object(entries)) = template.pointer_mut(&format!("/metadata/{place}")) {
            entries.retain(|key, _| {
                !own.iter().any(|finding| finding.field.ends_with(&format!("template.metadata.{place}[{key}]")))
            });
        }
    }
    template
}

fn admin_requests(workload: &Workload<'_>) -> Vec<Finding> {
    let texts = own_containers(workload.template).flat_map(strings);
    let requests = texts.flat_map(|text| ADMIN_REQUEST.captures_iter(text));
    let mut paths: Vec<_> = requests.filter_map(|request| Some(request.get(1)?.as_str())).collect();
    paths.sort_unstable();
    paths.dedup();
    let of_path = |path| {
        let finding = |level, reason: String| Finding::new(level, "AdminPort", workload.object, reason);
        match path {
            "healthz" | "ready" | "server_info" => None,
            "quitquitquit" => Some(finding(
                Level::Info,
                "its request to /quitquitquit succeeds, but the sidecar ends only after the application".into(),
            )),
            _ => Some(
                finding(Level::Warning, format!("it calls /{path} of Istio's proxy, which differs or is missing here"))
                    .remedy("remove the call; the sidecar starts before the application, and ends after it"),
            ),
        }
    };
    paths.into_iter().filter_map(of_path).collect()
}

fn excluded_ports(workload: &Workload<'_>, mesh: &Mesh<'_>) -> Option<Finding> {
    let ports_of = |key: Key| annotation(workload.template, &key.istio_name()?);
    let excluded = ports_of(EXCLUDE_INBOUND).filter(|ports| !ports.trim().is_empty());
    let included = ports_of(INCLUDE_INBOUND).filter(|ports| ports.trim() != "*");
    let has_policies = !mesh.objects.of_kind("AuthorizationPolicy").is_empty();
    (has_policies && excluded.or(included).is_some()).then(|| {
        let reason = "it keeps ports from its sidecar, but moved callers of its Services pass that sidecar and its \
                      AuthorizationPolicies at these ports too";
        let remedy = "if a policy selects the workload, let it allow these ports";
        Finding::new(Level::Warning, "ExcludedPort", workload.object, reason).remedy(remedy)
    })
}

fn restart(workload: &Workload<'_>) -> Option<Finding> {
    let object = workload.object;
    let has_one_replica = object.pointer("/spec/replicas").is_none_or(|replicas| replicas == 1);
    let strategy = text_at(object, "/spec/strategy/type");
    let surge = object.pointer("/spec/strategy/rollingUpdate/maxSurge");
    let has_no_surge = surge.is_some_and(|surge| surge == 0 || surge == "0%");
    let (reason, remedy) = match kind_of(object) {
        "Deployment" if strategy == "Recreate" && !workload.pods.is_empty() => (
            "its pods all end before new ones start, so calls fail meanwhile",
            "use RollingUpdate, or plan for the outage",
        ),
        "Deployment" if has_one_replica && has_no_surge => (
            "its only pod ends before the new one starts, so calls fail meanwhile",
            "set maxSurge to 1, or add a replica",
        ),
        "StatefulSet" | "DaemonSet" if text_at(object, "/spec/updateStrategy/type") == "OnDelete" => {
            ("with OnDelete, a restart replaces no pod", "delete its pods one by one after the namespace has moved")
        }
        "StatefulSet" if has_one_replica => {
            ("its only pod ends before the new one starts, so calls fail meanwhile", "plan for the outage")
        }
        "Job" | "CronJob" if !workload.pods.is_empty() => {
            ("it is running, and its pods keep Istio's proxy until they end", "let it finish before you remove Istio")
        }
        "Pod" | "ReplicaSet" if !list_at(object, "/metadata/ownerReferences").is_empty() => (
            "`kubectl rollout restart` does not know its owner",
            "restart it through its owner after the namespace has moved",
        ),
        "Pod" | "ReplicaSet" => {
            ("no rollout replaces it, so it keeps Istio's proxy", "create it again after the namespace has moved")
        }
        _ => return None,
    };
    Some(Finding::new(Level::Warning, "Restart", object, reason).remedy(remedy))
}

fn selected_by_mode(workload: &Workload<'_>) -> Option<Finding> {
    let selected = workload.object.pointer("/spec/selector/matchLabels")?.get(ISTIO_DATAPLANE_MODE)?;
    (selected != "none").then(|| {
        let reason = format!("its selector has {ISTIO_DATAPLANE_MODE}, which moved pods have with the value none");
        let remedy = "create the workload again without that label in its selector";
        Finding::new(Level::Error, "Injection", workload.object, reason).remedy(remedy)
    })
}

/// Reports a namespace in which only the workloads with Istio's label have a sidecar.
fn partly_injected(namespace: &Namespace<'_>, mesh: &Mesh<'_>) -> Option<Finding> {
    let is_whole = is_labelled(namespace.object) && mesh.istio.injects_by_default();
    if !namespace.has(Mode::Sidecar) || is_whole || label(namespace.object, INJECT).is_some() {
        return None;
    }
    let outside = namespace.workloads.iter().filter(|workload| workload.mode.is_none());
    let names: Vec<_> = outside.map(Workload::key).collect();
    (!names.is_empty()).then(|| {
        let reason = format!(
            "Istio injects only some workloads; `migrate move` sets {INJECT}=istio-labelled, which leaves out {}",
            join_some(&names)
        );
        Finding::new(Level::Info, "Injection", namespace.object, reason)
    })
}

fn ambient(namespace: &Namespace<'_>) -> Option<Finding> {
    let object: &Value = namespace.object;
    namespace.has(Mode::Ambient).then(|| {
        let reason = "Istio's ztunnel serves its pods, which moved pods reach by HBONE; they move by a restart too";
        let remedy = "`migrate move` gives them sidecars; add --ambient to keep them without";
        Finding::new(Level::Info, "Ambient", object, reason).remedy(remedy)
    })
}
