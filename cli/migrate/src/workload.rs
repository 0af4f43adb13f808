//! Finds the workloads of a cluster, and how each of them takes part in Istio's mesh.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_access::{
    json::{list_at, text_at},
    pods::has_ended,
};
use isthmus_inject::names::{
    ISTIO_DATAPLANE_MODE, ISTIO_INJECT, ISTIO_INJECTION, ISTIO_PROXY_CONTAINER, ISTIO_REVISION, ISTIO_STATUS,
    ISTIO_TEMPLATES,
};
use serde::Serialize;
use serde_json::Value;

use super::{
    objects::{Objects, annotation, kind_of, label, name_of, namespace_of},
    side::{Side, has_proxy_role, is_on_host_network},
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

impl Workload<'_> {
    /// Returns its kind and its name, such as `Deployment web`.
    pub fn key(&self) -> String {
        format!("{} {}", kind_of(self.object), name_of(self.object))
    }

    /// Returns true for a gateway whose proxy comes from an injector, so that the namespace's labels choose its mesh.
    pub fn is_injected_gateway(&self) -> bool {
        annotation(self.template, ISTIO_TEMPLATES) == Some("gateway")
    }
}

/// The kind and the name of an object in a known namespace.
type Key<'a> = (&'a str, &'a str);

/// Returns the workloads of each namespace, but not Istio's node proxies and waypoints, which do not move.
///
/// `injects_by_default` is true if the label of a namespace is enough for its pods to get Istio's sidecars.
pub fn by_namespace(objects: &Objects, injects_by_default: bool) -> BTreeMap<&str, Vec<Workload<'_>>> {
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
            workload.mode = mode(workload, namespace, injects_by_default);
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

fn mode(workload: &Workload<'_>, namespace: &Value, injects_by_default: bool) -> Option<Mode> {
    let template = workload.template;
    let is_ours = |pod: &&Value| Side::of(pod, namespace) == Some(Side::Isthmus);
    if !workload.pods.is_empty() && workload.pods.iter().all(is_ours) {
        return None;
    }
    if workload.is_injected_gateway() || has_proxy_role(template, "router") {
        return Some(Mode::Gateway);
    }
    // Running pods show what Istio did, also by selectors of its own. Labels show what it will do with new pods.
    let has_sidecar = |pod: &&Value| annotation(pod, ISTIO_STATUS).is_some();
    if has_sidecar(&template)
        || workload.pods.iter().any(has_sidecar)
        || is_injected(template, namespace, injects_by_default)
    {
        return Some(Mode::Sidecar);
    }
    let dataplane = label(template, ISTIO_DATAPLANE_MODE).or_else(|| label(namespace, ISTIO_DATAPLANE_MODE));
    (dataplane == Some("ambient") && !is_on_host_network(template)).then_some(Mode::Ambient)
}

/// Decides as the selectors of Istio's webhooks do.
fn is_injected(template: &Value, namespace: &Value, injects_by_default: bool) -> bool {
    if is_on_host_network(template) || label(namespace, ISTIO_INJECTION) == Some("disabled") {
        return false;
    }
    match label(template, ISTIO_INJECT) {
        Some(choice) => choice == "true",
        None if is_labelled(namespace) => match annotation(template, ISTIO_INJECT) {
            Some(choice) => choice == "true",
            None => injects_by_default,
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

/// Returns true if a namespace asks for Istio's sidecars or for its ambient mode.
pub fn asks_for_istio(namespace: &Value) -> bool {
    is_labelled(namespace) || label(namespace, ISTIO_DATAPLANE_MODE) == Some("ambient")
}

/// Returns the containers and init containers of a pod, but not those that Istio has added.
pub fn own_containers(template: &Value) -> impl Iterator<Item = &Value> {
    let containers = list_at(template, "/spec/initContainers").iter().chain(list_at(template, "/spec/containers"));
    let added = [ISTIO_PROXY_CONTAINER, "istio-init", "istio-validation"];
    containers.filter(move |container| !added.contains(&text_at(container, "/name")))
}
