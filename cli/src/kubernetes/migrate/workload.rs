//! Finds the workloads of a cluster, and how each of them takes part in Istio's mesh.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_inject::names::{
    INJECTED_LABEL, ISTIO_DATAPLANE_MODE, ISTIO_INJECT, ISTIO_INJECTION, ISTIO_PROXY_CONTAINER, ISTIO_REVISION,
    ISTIO_STATUS, ISTIO_TEMPLATES,
};
use serde::Serialize;
use serde_json::Value;

use super::{
    istio::Istio,
    objects::{Objects, annotation, kind_of, label, name_of, namespace_of},
};
use crate::kubernetes::{
    check::has_ended,
    json::{list_at, text_at},
};

/// The kinds that make pods, each with the path of the pod's template.
const KINDS: [(&str, &str); 7] = [
    ("Deployment", "/spec/template"),
    ("StatefulSet", "/spec/template"),
    ("DaemonSet", "/spec/template"),
    ("ReplicaSet", "/spec/template"),
    ("CronJob", "/spec/jobTemplate/spec/template"),
    ("Job", "/spec/template"),
    ("Pod", ""),
];

/// How a workload takes part in Istio's mesh.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    Sidecar,
    Ambient,
    /// An ingress, egress or east-west gateway.
    Gateway,
}

/// An object that makes pods and has no owner that does, or a pod without such an owner.
#[derive(Debug)]
pub struct Workload<'a> {
    pub object: &'a Value,
    /// The template of its pods, or the pod.
    pub template: &'a Value,
    /// Its pods that have not ended.
    pub pods: Vec<&'a Value>,
    /// `None` if it is outside Istio's mesh.
    pub mode: Option<Mode>,
}

/// The kind and the name of an object in a known namespace.
type Key<'a> = (&'a str, &'a str);

/// Returns the workloads of each namespace, but not Istio's node proxies and waypoints, which do not move.
pub fn by_namespace<'a>(objects: &'a Objects, istio: &Istio<'_>) -> BTreeMap<&'a str, Vec<Workload<'a>>> {
    let mut candidates = BTreeMap::<_, Vec<_>>::new();
    for (kind, path) in KINDS {
        for object in objects.of_kind(kind) {
            let Some(template) = object.pointer(path) else { continue };
            let workload = Workload { object, template, pods: vec![], mode: None };
            candidates.entry(namespace_of(object)).or_default().push(workload);
        }
    }
    let mut workloads = BTreeMap::new();
    for namespace in objects.of_kind("Namespace") {
        let mut own = with_their_pods(candidates.remove(name_of(namespace)).unwrap_or_default());
        own.retain(|workload| !has_proxy_role(workload.template, "ztunnel"));
        own.retain(|workload| !has_proxy_role(workload.template, "waypoint"));
        for workload in &mut own {
            workload.mode = mode(workload, namespace, istio);
        }
        workloads.insert(name_of(namespace), own);
    }
    workloads
}

/// Gives each pod to its topmost owner, and drops the objects that are owned or that will make no pod again.
fn with_their_pods<'a>(candidates: Vec<Workload<'a>>) -> Vec<Workload<'a>> {
    let key = |object: &'a Value| -> Key<'a> { (kind_of(object), name_of(object)) };
    let known: BTreeSet<_> = candidates.iter().map(|candidate| key(candidate.object)).collect();
    let mut owners = BTreeMap::new();
    for candidate in &candidates {
        let references = list_at(candidate.object, "/metadata/ownerReferences").iter();
        let mut keys = references.map(|owner| (text_at(owner, "/kind"), text_at(owner, "/name")));
        if let Some(owner) = keys.find(|owner| known.contains(owner)) {
            owners.insert(key(candidate.object), owner);
        }
    }
    let mut pods = BTreeMap::<Key<'a>, Vec<&'a Value>>::new();
    for pod in candidates.iter().map(|it| it.object).filter(|it| kind_of(it) == "Pod" && !has_ended(it)) {
        // The longest chain has two owners, as from a pod over its ReplicaSet to its Deployment.
        let owner = owners.get(&key(pod)).copied().unwrap_or(key(pod));
        pods.entry(owners.get(&owner).copied().unwrap_or(owner)).or_default().push(pod);
    }
    let mut workloads = vec![];
    for mut workload in candidates.into_iter().filter(|it| !owners.contains_key(&key(it.object))) {
        workload.pods = pods.remove(&key(workload.object)).unwrap_or_default();
        let is_spent = workload.pods.is_empty() && ["Pod", "Job", "ReplicaSet"].contains(&kind_of(workload.object));
        if !is_spent {
            workloads.push(workload);
        }
    }
    workloads
}

fn mode(workload: &Workload<'_>, namespace: &Value, istio: &Istio<'_>) -> Option<Mode> {
    let template = workload.template;
    let is_ours = |pod: &&Value| label(pod, INJECTED_LABEL).is_some();
    if !workload.pods.is_empty() && workload.pods.iter().all(is_ours) {
        return None;
    }
    if annotation(template, ISTIO_TEMPLATES) == Some("gateway") || has_proxy_role(template, "router") {
        return Some(Mode::Gateway);
    }
    // Running pods show what Istio did, also by selectors of its own. Labels show what it will do with new pods.
    let has_sidecar = |pod: &&Value| annotation(pod, ISTIO_STATUS).is_some();
    if has_sidecar(&template) || workload.pods.iter().any(has_sidecar) || is_injected(template, namespace, istio) {
        return Some(Mode::Sidecar);
    }
    let dataplane = label(template, ISTIO_DATAPLANE_MODE).or_else(|| label(namespace, ISTIO_DATAPLANE_MODE));
    (dataplane == Some("ambient") && !is_on_host_network(template)).then_some(Mode::Ambient)
}

/// Decides as the selectors of Istio's webhooks do.
fn is_injected(template: &Value, namespace: &Value, istio: &Istio<'_>) -> bool {
    if is_on_host_network(template) || label(namespace, ISTIO_INJECTION) == Some("disabled") {
        return false;
    }
    match label(template, ISTIO_INJECT) {
        Some(choice) => choice == "true",
        None if is_labelled(namespace) => match annotation(template, ISTIO_INJECT) {
            Some(choice) => choice == "true",
            None => istio.injects_by_default(),
        },
        // Without a label on the namespace, Istio's webhook is not called for an annotation.
        None => label(template, ISTIO_REVISION).is_some(),
    }
}

/// Returns true if a namespace asks for Istio's sidecars.
pub fn is_labelled(namespace: &Value) -> bool {
    match label(namespace, ISTIO_INJECTION) {
        Some(choice) => choice == "enabled",
        None => label(namespace, ISTIO_REVISION).is_some(),
    }
}

fn is_on_host_network(template: &Value) -> bool {
    template.pointer("/spec/hostNetwork") == Some(&Value::Bool(true))
}

/// Returns true if a pod runs `pilot-agent proxy ROLE` or its counterpart in ztunnel.
fn has_proxy_role(template: &Value, role: &str) -> bool {
    let is_proxy = |container: &Value| name_of_container(container) == ISTIO_PROXY_CONTAINER;
    list_at(template, "/spec/containers").iter().any(|it| is_proxy(it) && text_at(it, "/args/1") == role)
}

fn name_of_container(container: &Value) -> &str {
    text_at(container, "/name")
}

/// Returns the containers and init containers of a pod, but not those that Istio has added.
pub fn own_containers(template: &Value) -> impl Iterator<Item = &Value> {
    let containers = list_at(template, "/spec/initContainers").iter().chain(list_at(template, "/spec/containers"));
    let added = [ISTIO_PROXY_CONTAINER, "istio-init", "istio-validation"];
    containers.filter(move |container| !added.contains(&name_of_container(container)))
}
