//! Pure: chooses the nodes and the test pods, and writes their manifests.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context, Result, ensure};
use isthmus_access::{
    ambient::membership::{Decider, Membership},
    json::has_condition,
};
use isthmus_inject::{
    Values,
    names::{DATAPLANE_MODE, INJECT},
};
use isthmus_kubernetes::kubectl::reference::Reference;
use k8s_openapi::api::core::v1::Node;
use serde_json::{Value, json};

use super::report::{POD_PORT, SERVICE_PORT};
use crate::{
    objects::{list, name_of, read, system_of},
    scope::Injector,
    test_pod,
};

/// The label of all objects. Its value is the name of the pod.
pub const LABEL: &str = "isthmus.dev/check";
/// The container with the program.
pub const CONTAINER: &str = "check";
/// The most nodes that are tested unless the user names them.
const MAX_NODES: usize = 5;
/// A pod ends so many seconds after its time to start, in case the command was killed and has not deleted it.
const EXTRA_LIFETIME: u64 = 300;

/// How a pod is in the mesh.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Sidecar,
    Ambient,
    /// It is not, so it shows what the cluster's own DNS answers.
    Outside,
}

/// A pod, and the Service of the same name.
#[derive(Clone, Debug)]
pub struct TestPod {
    pub name: String,
    pub node: String,
    pub mode: Mode,
    /// The name of the pod that it calls.
    pub callee: String,
    labels: Value,
}

/// One run of the test.
#[derive(Debug)]
pub struct Plan<'a> {
    pub namespace: &'a str,
    pub values: &'a Values,
    pub limit_ranges: Vec<&'a Value>,
    pub start_timeout: Duration,
    /// True if pods outside the mesh are meant to resolve `clusterset.local`.
    pub expects_zone: bool,
    pub pods: Vec<TestPod>,
}

/// Returns the nodes that the user has named, or else one of each kind among those that take any pod.
pub fn choose_nodes<'a>(nodes: &'a [Value], named: &[String]) -> Result<Vec<&'a str>> {
    if !named.is_empty() {
        let find = |name: &String| {
            let found = nodes.iter().map(name_of).find(|found| *found == name.as_str());
            found.with_context(|| format!("the node {name} was not found; `kubectl get nodes` lists them"))
        };
        return named.iter().map(find).collect();
    }
    let mut kinds = BTreeSet::new();
    let (distinct, alike): (Vec<_>, Vec<_>) =
        nodes.iter().filter(|node| takes_pods(node)).partition(|node| kinds.insert(kind_of(node)));
    ensure!(!distinct.is_empty(), "no ready Linux node without taints was found; name a node with --node");
    // With a second node, calls cross the network between nodes.
    let count = distinct.len().clamp(2, MAX_NODES);
    Ok(distinct.into_iter().chain(alike).take(count).map(name_of).collect())
}

fn takes_pods(node: &Value) -> bool {
    let taints = read::<Node>(node).spec.and_then(|spec| spec.taints);
    has_condition(node, "Ready")
        && system_of(node).operating_system != "windows"
        && list(&taints).iter().all(|taint| taint.effect == "PreferNoSchedule")
}

fn kind_of(node: &Value) -> [String; 4] {
    let system = system_of(node);
    [system.os_image, system.kernel_version, system.container_runtime_version, system.architecture]
}

/// Returns a pod of each available mode for each node. They call each other in a ring. One more pod is outside the mesh.
pub fn pods(run: &str, injector: &Injector, namespace: &Value, nodes: &[&str]) -> Result<Vec<TestPod>> {
    let sidecar = injector.labels_for_sidecar(namespace).filter(|_| injector.webhooks.is_some());
    let mut modes = Vec::from_iter(sidecar.map(|labels| (Mode::Sidecar, labels)));
    let ambient = json!({ INJECT: "false", DATAPLANE_MODE: "ambient" });
    let membership =
        Decider::new(&injector.values).membership(namespace, &json!({ "metadata": { "labels": ambient } }));
    if matches!(membership, Membership::Ambient) {
        modes.push((Mode::Ambient, ambient));
    }
    ensure!(
        !modes.is_empty(),
        "pods of namespace {} get neither a sidecar nor ambient mode; choose another with --namespace",
        name_of(namespace)
    );
    let name = |number: usize| format!("isthmus-check-{run}-{number}");
    // A call of a pod to itself would not leave the pod.
    let count = (nodes.len() * modes.len()).max(2);
    let places = nodes.iter().flat_map(|node| modes.iter().map(move |mode| (*node, mode)));
    let meshed = places.cycle().take(count).enumerate().map(|(number, (node, (mode, labels)))| TestPod {
        name: name(number),
        node: node.to_owned(),
        mode: *mode,
        callee: name((number + 1) % count),
        labels: labels.clone(),
    });
    let outside = nodes.first().map(|node| TestPod {
        name: name(count),
        node: (*node).to_owned(),
        mode: Mode::Outside,
        // A pod of the mesh might refuse its plaintext, and raise an alert.
        callee: name(count),
        labels: json!({ INJECT: "false", DATAPLANE_MODE: "none" }),
    });
    Ok(meshed.chain(outside).collect())
}

impl Plan<'_> {
    pub fn reference(&self, kind: &str, pod: &TestPod) -> Reference {
        Reference::namespaced("v1", kind, self.namespace, &pod.name)
    }

    /// Returns the objects to create. The Services come first, so that no DNS server caches that their names are unknown.
    pub fn objects(&self) -> Vec<(Reference, Value)> {
        let services = self.pods.iter().map(|pod| (self.reference("Service", pod), self.service(pod)));
        services.chain(self.pods.iter().map(|pod| (self.reference("Pod", pod), self.pod(pod)))).collect()
    }

    fn service(&self, pod: &TestPod) -> Value {
        json!({
            "apiVersion": "v1", "kind": "Service",
            "metadata": { "name": pod.name, "namespace": self.namespace, "labels": { LABEL: pod.name } },
            "spec": {
                "selector": { LABEL: pod.name }, "ipFamilyPolicy": "PreferDualStack",
                "ports": [{ "name": "http", "port": SERVICE_PORT, "targetPort": POD_PORT }],
            },
        })
    }

    fn pod(&self, pod: &TestPod) -> Value {
        let mut labels = pod.labels.as_object().cloned().unwrap_or_default();
        labels.insert(LABEL.into(), pod.name.as_str().into());
        let container = json!({
            "name": CONTAINER, "image": self.values.image, "imagePullPolicy": self.values.image_pull_policy,
            "args": ["check-pod", format!("{}.{}.svc", pod.callee, self.namespace)],
            "ports": [{ "containerPort": POD_PORT }],
            "readinessProbe": { "httpGet": { "port": POD_PORT }, "periodSeconds": 1, "timeoutSeconds": 3 },
            "securityContext": test_pod::restricted(),
            "resources": test_pod::resources("50m", "64Mi", &self.limit_ranges),
            "terminationMessagePolicy": "FallbackToLogsOnError",
        });
        // With `nodeName` the pod would skip the scheduler, and get no labels of its zone.
        let term = json!({ "matchFields": [{ "key": "metadata.name", "operator": "In", "values": [pod.node] }] });
        let affinity = json!({ "requiredDuringSchedulingIgnoredDuringExecution": { "nodeSelectorTerms": [term] } });
        let secrets: Vec<_> = self.values.image_pull_secrets.iter().map(|name| json!({ "name": name })).collect();
        json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": { "name": pod.name, "namespace": self.namespace, "labels": labels },
            "spec": {
                "containers": [container], "imagePullSecrets": secrets, "automountServiceAccountToken": false,
                "affinity": { "nodeAffinity": affinity }, "tolerations": [{ "operator": "Exists" }],
                "restartPolicy": "Never", "terminationGracePeriodSeconds": 1,
                "activeDeadlineSeconds": self.start_timeout.as_secs().saturating_add(EXTRA_LIFETIME),
            },
        })
    }
}
