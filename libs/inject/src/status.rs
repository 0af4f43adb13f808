//! The status annotation of an injected pod. It lists all additions, so that they can be removed exactly.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::{
    annotation::Annotations,
    istio::{self, OriginalLabels},
    names::{INJECTED_LABEL, ISTIO_PROXY_CONTAINER, ISTIO_STATUS, PREFIX, PROXY_CONTAINER, STATUS},
    placeholder::{self, Placeholder},
    pod::{Pod, name},
    prometheus, pull_secret,
    user_volume::UserVolumes,
};

/// The release of this build.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The original `httpGet` of lifecycle hooks, by container and hook.
pub type Hooks = BTreeMap<String, BTreeMap<String, Value>>;

/// The additions to a pod. Unknown fields from a later release are an error, because additions that cannot be read
/// cannot be removed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Status {
    /// The release that injected the pod.
    pub version: String,
    /// A digest of the added containers and volumes.
    pub digest: String,
    /// The added init containers.
    pub containers: BTreeSet<String>,
    /// The added volumes.
    pub volumes: BTreeSet<String>,
    /// True if `fsGroup` was added. Only earlier releases did that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fs_group: bool,
    /// Paths of the objects and lists that were created for the additions, parents first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[serde(rename = "made")]
    pub created_fields: Vec<String>,
    /// The original probes, by container and field.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub probes: BTreeMap<String, BTreeMap<String, Map<String, Value>>>,
    /// The original lifecycle hooks.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub hooks: Hooks,
    /// The labels that were set for Istio's proxies.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: OriginalLabels,
    /// The containers that got a `preStop` hook, which delays their shutdown.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub delayed: BTreeSet<String>,
    /// The added pull secrets.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pull_secrets: Vec<String>,
    /// The containers that customised Istio's, and were taken out of the pod.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub placeholders: Vec<Placeholder>,
    /// The original annotations for Prometheus. `None`: they were not changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prometheus: Option<BTreeMap<String, String>>,
}

/// The error for an invalid status annotation.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "metadata.annotations[{STATUS:?}] does not say what was added ({reason}); inject the pod as it was before, or \
     remove the annotation and all that begins with {PREFIX}"
)]
pub struct InvalidStatus {
    reason: String,
}

/// Paths of all objects and lists that injection may create, parents first.
const CREATABLE_FIELDS: [&str; 5] =
    ["metadata", "metadata.labels", "metadata.annotations", "spec.initContainers", "spec.volumes"];
/// The object that earlier releases created for `fsGroup`.
const SECURITY_CONTEXT: &str = "spec.securityContext";
/// Stands among the created fields for an empty `prometheus`. Releases without that field refuse it, and skip this.
const PROMETHEUS_ANNOTATIONS: &str = "prometheus.io/*";

impl Status {
    /// Reads the status of a pod; `None`: it is not injected.
    ///
    /// # Errors
    /// Fails if the annotation is invalid.
    pub fn from_pod(pod: Pod<'_>) -> Result<Option<Self>, InvalidStatus> {
        let Some(text) = pod.annotation(STATUS) else { return Ok(None) };
        let damaged = |error: serde_json::Error| InvalidStatus { reason: error.to_string() };
        let mut status: Self = serde_json::from_str(text).map_err(damaged)?;
        if status.created_fields.extract_if(.., |field| field == PROMETHEUS_ANNOTATIONS).count() > 0 {
            status.prometheus.get_or_insert_default();
        }
        Ok(Some(status))
    }

    /// Returns true if the sidecar has the name of Istio's.
    pub(crate) fn has_istio_names(&self) -> bool {
        self.containers.contains(ISTIO_PROXY_CONTAINER)
    }

    /// Returns the text of the annotation.
    pub(crate) fn to_annotation(&self) -> String {
        let mut status = self.clone();
        if status.prometheus.take_if(|originals| originals.is_empty()).is_some() {
            status.created_fields.push(PROMETHEUS_ANNOTATIONS.into());
        }
        // Serialisation cannot fail: a status has only texts and JSON.
        serde_json::to_string(&status).unwrap_or_default()
    }

    /// Returns true if both describe the same additions. The created fields are not compared, because others may have
    /// created them since.
    pub(crate) fn adds_same_as(mut self, other: &Self) -> bool {
        self.created_fields.clone_from(&other.created_fields);
        self == *other
    }

    /// Returns the paths that do not exist yet and will be created.
    pub(crate) fn missing_fields(pod: &Value, adds_pull_secrets: bool) -> Vec<String> {
        let is_missing = |path: &str| pod.pointer(&pointer(path)).is_none_or(Value::is_null);
        let fields = CREATABLE_FIELDS.into_iter().chain(adds_pull_secrets.then_some(pull_secret::PATH));
        fields.filter(|path| is_missing(path)).map(str::to_owned).collect()
    }

    /// Removes the additions from a pod, except for the probes and hooks.
    pub(crate) fn remove_from(&self, pod: &mut Value) {
        // The annotations of a Gateway's pods come from the Gateway, whose author may not choose what runs in them.
        let is_sidecar = |container: &Value| self.containers.contains(name(container));
        let init_containers = pod.pointer("/spec/initContainers").and_then(Value::as_array);
        let has_sidecar = init_containers.is_some_and(|containers| containers.iter().any(is_sidecar));
        // Only items that injection may have added: anyone can write the annotation, and it must not remove anything else.
        let asked_for = UserVolumes::from_annotations(&mut Annotations::from_pod(Pod(pod))).volumes;
        let lists = [
            ("/spec/initContainers", &self.containers, vec![ISTIO_PROXY_CONTAINER]),
            ("/spec/volumes", &self.volumes, asked_for.iter().map(name).collect()),
        ];
        for (list, added, without_prefix) in lists {
            let is_ours =
                |name: &str| added.contains(name) && (name.starts_with(PREFIX) || without_prefix.contains(&name));
            if let Some(items) = pod.pointer_mut(list).and_then(Value::as_array_mut) {
                items.retain(|item| !is_ours(name(item)));
            }
        }
        if has_sidecar {
            placeholder::restore(pod, &self.placeholders);
        }
        pull_secret::remove(pod, &self.pull_secrets);
        istio::restore_labels(pod, &self.labels);
        istio::remove_delay(pod, &self.delayed);
        let annotations = pod.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut);
        if let Some((annotations, originals)) = annotations.zip(self.prometheus.as_ref()) {
            prometheus::restore(annotations, originals);
        }
        let mut remove = |parent: &str, key: &str| {
            if let Some(object) = pod.pointer_mut(parent).and_then(Value::as_object_mut) {
                object.remove(key);
            }
        };
        remove("/metadata/labels", INJECTED_LABEL);
        remove("/metadata/annotations", STATUS);
        if self.has_istio_names() {
            remove("/metadata/annotations", ISTIO_STATUS);
        }
        if self.fs_group {
            remove("/spec/securityContext", "fsGroup");
        }
        let removable = CREATABLE_FIELDS.into_iter().chain([SECURITY_CONTEXT, pull_secret::PATH]).rev();
        for path in removable.filter(|path| self.created_fields.iter().any(|made| made == path)) {
            remove_empty(pod, path);
        }
    }
}

/// Returns the name that this mesh's sidecar has in a pod, if there is one. A container with the name of Istio's is this
/// mesh's only if the status says so.
#[must_use]
pub fn proxy_container(pod: &Value) -> &'static str {
    let status = Status::from_pod(Pod(pod)).ok().flatten();
    if status.is_some_and(|status| status.has_istio_names()) { ISTIO_PROXY_CONTAINER } else { PROXY_CONTAINER }
}

/// Removes an object or a list if it is empty.
fn remove_empty(pod: &mut Value, path: &str) {
    let is_empty = match pod.pointer(&pointer(path)) {
        Some(Value::Object(fields)) => fields.is_empty(),
        Some(Value::Array(items)) => items.is_empty(),
        _ => false,
    };
    let (parent, key) = path.rsplit_once('.').unwrap_or(("", path));
    if let Some(parent) = pod.pointer_mut(&pointer(parent)).and_then(Value::as_object_mut).filter(|_| is_empty) {
        parent.remove(key);
    }
}

/// Converts a path to a JSON pointer. None of its fields has characters that need escaping.
fn pointer(path: &str) -> String {
    if path.is_empty() { String::new() } else { format!("/{}", path.replace('.', "/")) }
}
