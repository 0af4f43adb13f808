//! What changes in pods while a running Istio shares the cluster: the labels by which Istio's proxies choose how to call a
//! pod, and the time that they need to learn of its end. It also tells which pods Istio's injector takes.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::model::istio::{TLS_MODE_LABEL, TUNNEL_LABEL};
use serde_json::{Value, json};

use crate::{
    annotation::{Annotations, InvalidAnnotation, Key},
    names::{DATAPLANE_MODE, ISTIO_DATAPLANE_MODE, ISTIO_INJECT, ISTIO_INJECTION, ISTIO_REVISION},
    pod::{Pod, name, object_at},
    values::{Istio, Values},
};

/// The audience of the token that Istio's certificate authority accepts.
pub const TOKEN_AUDIENCE: &str = "istio-ca";
/// The directory of that token in the container of a proxy. The file is called `token`.
pub const TOKEN_DIRECTORY: &str = "/var/run/secrets/isthmus-istio";
/// The volume of that token.
pub const TOKEN_VOLUME: &str = "isthmus-istio-token";

/// With the value `istio`, Istio's sidecars and gateways call the pod with mutual TLS.
const TLS_MODE: &str = TLS_MODE_LABEL.0;
/// With the value `http`, ztunnel and waypoints call the pod by HBONE.
const TUNNEL: &str = TUNNEL_LABEL.0;
/// The name and the revision of the pod's service in Istio's metrics.
const CANONICAL_NAME: &str = "service.istio.io/canonical-name";
const CANONICAL_REVISION: &str = "service.istio.io/canonical-revision";
/// All labels that a pod may get.
pub(crate) const LABELS: [&str; 5] = [TLS_MODE, TUNNEL, CANONICAL_NAME, CANONICAL_REVISION, ISTIO_DATAPLANE_MODE];
/// The most characters in the value of a label.
const MAX_LABEL_CHARS: usize = 63;

/// The annotation with the seconds for which an application keeps running after the deletion of its pod.
const SHUTDOWN_DELAY: Key = Key::isthmus("shutdownDelaySeconds");
/// Istio's proxies usually learn of a deleted pod within a second. Istio's own sidecar drains for this long.
const DEFAULT_DELAY_SECONDS: u64 = 5;
/// The default of `terminationGracePeriodSeconds`.
const DEFAULT_GRACE_SECONDS: u64 = 30;

/// The labels that were set, each with the value that it had before.
pub type OriginalLabels = BTreeMap<String, Option<String>>;

/// Returns true if Istio's injector adds its proxy to a new pod, by the selectors of its webhooks.
#[must_use]
pub fn is_injected_by_istio(pod: Pod<'_>, namespace_labels: &BTreeMap<String, String>) -> bool {
    if pod.label(ISTIO_INJECT).or_else(|| pod.annotation(ISTIO_INJECT)) == Some("false") {
        return false;
    }
    match namespace_labels.get(ISTIO_INJECTION) {
        Some(choice) => choice == "enabled",
        None => namespace_labels.contains_key(ISTIO_REVISION) || has_istios_request(pod),
    }
}

/// Returns true if a pod has one of the labels by which it asks Istio for a sidecar.
pub(crate) fn has_istios_request(pod: Pod<'_>) -> bool {
    pod.label(ISTIO_INJECT) == Some("true") || pod.label(ISTIO_REVISION).is_some()
}

/// Prepares a new ambient pod for Istio's callers. The pod also gets the label that makes it ambient, so that it stays in
/// this mesh when its namespace moves back. Without Istio it stays as it is.
///
/// # Errors
/// Fails if the annotation for the delay is invalid. The pod stays as it is then.
pub fn prepare_ambient_pod(pod: &mut Value, values: &Values) -> Result<(), InvalidAnnotation> {
    let Some(istio) = &values.istio else { return Ok(()) };
    let mut annotations = Annotations::from_pod(Pod(pod));
    let seconds = shutdown_delay(Pod(pod), &mut annotations);
    if let Some(error) = annotations.errors.pop() {
        return Err(error);
    }
    let mut labels = workload_labels(Pod(pod), Pod(pod).workload(), istio);
    labels.insert(DATAPLANE_MODE, "ambient".into());
    set_labels(pod, labels);
    delay_shutdown(pod, seconds);
    Ok(())
}

/// Returns the labels of a pod that accepts mutual TLS from Istio's proxies. As in Istio, the pod's own values win.
pub(crate) fn workload_labels(pod: Pod<'_>, workload: Option<&str>, istio: &Istio) -> BTreeMap<&'static str, String> {
    let mut labels = gateway_labels(pod, workload);
    labels.insert(TLS_MODE, pod.label(TLS_MODE).unwrap_or(TLS_MODE_LABEL.1).into());
    if istio.ambient {
        labels.insert(TUNNEL, pod.label(TUNNEL).unwrap_or(TUNNEL_LABEL.1).into());
    }
    labels
}

/// Returns the labels of a gateway. Like Istio's own gateways it does not announce mutual TLS, because its listeners
/// decide what they accept.
pub(crate) fn gateway_labels(pod: Pod<'_>, workload: Option<&str>) -> BTreeMap<&'static str, String> {
    let first_of = |keys: [&str; 3]| keys.into_iter().find_map(|key| pod.label(key).filter(|value| !value.is_empty()));
    let pod_name = || pod.0.pointer("/metadata/name")?.as_str();
    let service = first_of([CANONICAL_NAME, "app.kubernetes.io/name", "app"]).or(workload).or_else(pod_name);
    let revision = first_of([CANONICAL_REVISION, "app.kubernetes.io/version", "version"]).unwrap_or("latest");
    // This label overrides the pod's own, because ztunnel would capture the pod a second time.
    let mut labels = BTreeMap::from([(ISTIO_DATAPLANE_MODE, "none".into()), (CANONICAL_REVISION, revision.into())]);
    labels.extend(service.map(|service| (CANONICAL_NAME, to_label_value(service))));
    labels
}

/// Cuts the name of an object, which may be longer than the value of a label.
fn to_label_value(name: &str) -> String {
    let start: String = name.chars().take(MAX_LABEL_CHARS).collect();
    start.trim_matches(['-', '_', '.']).to_owned()
}

/// Sets labels, and returns those that changed.
pub(crate) fn set_labels(pod: &mut Value, labels: BTreeMap<&str, String>) -> OriginalLabels {
    let mut originals = OriginalLabels::new();
    object_at(pod, "metadata");
    let Some(present) = pod.get_mut("metadata").and_then(|metadata| object_at(metadata, "labels")) else {
        return originals;
    };
    for (key, value) in labels {
        let before = present.insert(key.into(), value.as_str().into());
        let before = before.as_ref().and_then(Value::as_str);
        if before != Some(&value) {
            originals.insert(key.into(), before.map(str::to_owned));
        }
    }
    originals
}

/// Undoes [`set_labels`].
pub(crate) fn restore_labels(pod: &mut Value, originals: &OriginalLabels) {
    let Some(labels) = pod.pointer_mut("/metadata/labels").and_then(Value::as_object_mut) else { return };
    // Anyone can write the status annotation, and it must not change any other label.
    for (key, original) in originals.iter().filter(|(key, _)| LABELS.contains(&key.as_str())) {
        match original {
            Some(value) => labels.insert(key.clone(), value.as_str().into()),
            None => labels.remove(key),
        };
    }
}

/// Returns the seconds for which the application of a deleted pod keeps running.
pub(crate) fn shutdown_delay(pod: Pod<'_>, annotations: &mut Annotations<'_>) -> u64 {
    let grace = pod.0.pointer("/spec/terminationGracePeriodSeconds").and_then(Value::as_u64);
    let grace = grace.unwrap_or(DEFAULT_GRACE_SECONDS);
    // The pods of Jobs are not replaced while they serve.
    let is_job = pod.0.pointer("/spec/restartPolicy").and_then(Value::as_str).is_some_and(|policy| policy != "Always");
    match annotations.read::<u32>(SHUTDOWN_DELAY) {
        // The API server refuses a sleep that is longer than the grace period.
        Some(seconds) => u64::from(seconds).min(grace),
        None if is_job => 0,
        // The delay is a part of the grace period, and the application needs the rest for its own shutdown.
        None => DEFAULT_DELAY_SECONDS.min(grace / 3),
    }
}

/// Gives each container without a `preStop` hook one that sleeps, and returns their names. Istio's proxies send requests
/// to a deleted pod until istiod has told them. The sidecar needs no hook, because it stops after these containers.
pub(crate) fn delay_shutdown(pod: &mut Value, seconds: u64) -> BTreeSet<String> {
    let mut delayed = BTreeSet::new();
    for container in application_containers(pod).filter(|_| seconds > 0) {
        let container_name = name(container).to_owned();
        let Some(hooks) = object_at(container, "lifecycle") else { continue };
        if hooks.get("preStop").is_none_or(Value::is_null) {
            hooks.insert("preStop".into(), json!({ "sleep": { "seconds": seconds } }));
            delayed.insert(container_name);
        }
    }
    delayed
}

/// Undoes [`delay_shutdown`], except where someone has set another kind of hook since.
pub(crate) fn remove_delay(pod: &mut Value, delayed: &BTreeSet<String>) {
    let has_delay = |container: &&mut Value| {
        delayed.contains(name(container)) && container.pointer("/lifecycle/preStop/sleep").is_some()
    };
    for fields in application_containers(pod).filter(has_delay).filter_map(Value::as_object_mut) {
        let Some(hooks) = fields.get_mut("lifecycle").and_then(Value::as_object_mut) else { continue };
        hooks.remove("preStop");
        if hooks.is_empty() {
            fields.remove("lifecycle");
        }
    }
}

fn application_containers(pod: &mut Value) -> impl Iterator<Item = &mut Value> {
    pod.pointer_mut("/spec/containers").and_then(Value::as_array_mut).into_iter().flatten()
}
