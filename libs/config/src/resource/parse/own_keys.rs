//! The labels and annotations of Isthmus, and their near misses: a key that is almost right, or that is on an object
//! where nothing reads it.

use isthmus_mesh::{
    interception::CALL_FROM_POD_ADDRESS,
    model::credential::READERS_ANNOTATION,
    objective::{self, AVAILABILITY_ANNOTATION, LATENCY_ANNOTATION},
    rollout::{ANNOTATION_PREFIX as ROLLOUT_PREFIX, SOAK_ANNOTATION, WAVES_ANNOTATION},
};

use super::{MAX_FAULTS, spelling::nearest};
use crate::resource::{
    Body, Object, accept_loss,
    cluster_annotations::{CONSUMERS, NOT_SOURCE_CLUSTERS, SOURCE_CLUSTERS},
    gateway_api::Spec,
    istio::{metadata_keys::Place, script_limits},
    kubernetes::{CAPACITY_ANNOTATION, GLOBAL_ANNOTATION},
    manager_fences,
};

const PREFIX: &str = "isthmus.dev/";
/// The longest key in Kubernetes: a domain, a slash and a name.
const MAX_KEY_BYTES: usize = 253 + 1 + 63;
/// The kind of a pod, and of a template for pods.
pub(super) const POD: &str = "Pod";

/// A key that users write, with the kinds on which it is read as a label and as an annotation.
struct OwnKey {
    key: &'static str,
    label_of: &'static [&'static str],
    annotation_of: &'static [&'static str],
}

/// The injector has the list of the settings of sidecars, and warns of their near misses.
const KEYS: &[OwnKey] = &[
    OwnKey { key: WAVES_ANNOTATION, label_of: &[], annotation_of: &["ServiceExport"] },
    OwnKey { key: SOAK_ANNOTATION, label_of: &[], annotation_of: &["ServiceExport"] },
    OwnKey { key: script_limits::BODY_ANNOTATION, label_of: &[], annotation_of: &["EnvoyFilter", "TrafficExtension"] },
    OwnKey { key: script_limits::TIME_ANNOTATION, label_of: &[], annotation_of: &["EnvoyFilter", "TrafficExtension"] },
    OwnKey { key: GLOBAL_ANNOTATION, label_of: &["Service", "Namespace"], annotation_of: &["Service", "Namespace"] },
    OwnKey { key: CAPACITY_ANNOTATION, label_of: &[], annotation_of: &["Service"] },
    OwnKey { key: manager_fences::ANNOTATION, label_of: &[], annotation_of: &["FailoverPolicy"] },
    OwnKey { key: accept_loss::ANNOTATION, label_of: &[], annotation_of: accept_loss::KINDS },
    OwnKey { key: AVAILABILITY_ANNOTATION, label_of: &["Service"], annotation_of: &["Service"] },
    OwnKey { key: LATENCY_ANNOTATION, label_of: &[], annotation_of: &["Service"] },
    OwnKey { key: READERS_ANNOTATION, label_of: &[], annotation_of: &["Secret"] },
    OwnKey { key: CONSUMERS, label_of: &[], annotation_of: &["ServiceExport"] },
    OwnKey { key: SOURCE_CLUSTERS, label_of: &[], annotation_of: &["AuthorizationPolicy"] },
    OwnKey { key: NOT_SOURCE_CLUSTERS, label_of: &[], annotation_of: &["AuthorizationPolicy"] },
    OwnKey { key: CALL_FROM_POD_ADDRESS, label_of: &[], annotation_of: &[POD] },
    OwnKey { key: "isthmus.dev/inject", label_of: &["Namespace", POD], annotation_of: &[POD] },
    OwnKey { key: "isthmus.dev/dataplane-mode", label_of: &["Namespace", POD], annotation_of: &[] },
];

/// The names of the keys that the mesh, its chart and its commands write.
const WRITTEN_BY_MESH: &str = "allocated-addresses changed-by check configuration deleted-with-release dropped-field \
    import-name import-namespace import-pod injected managed-gateway migrated-from migration placeholder ports release \
    status uninstalling";

impl OwnKey {
    fn name(&self) -> &'static str {
        self.key.trim_start_matches(PREFIX)
    }

    fn kinds(&self, place: Place) -> &'static [&'static str] {
        if place == Place::Labels { self.label_of } else { self.annotation_of }
    }

    /// Says where it is read.
    fn home(&self) -> String {
        let place = if self.label_of.len() > self.annotation_of.len() { Place::Labels } else { Place::Annotations };
        format!("metadata.{} of a {}", place.field(), self.kinds(place).join(" or "))
    }
}

/// A key without effect.
pub(crate) struct NearMiss<'a> {
    pub(crate) key: &'a str,
    pub(crate) field: String,
    pub(crate) reason: String,
}

impl NearMiss<'_> {
    /// Returns true if its author has asked for a release in waves.
    pub(crate) fn is_about_waves(&self) -> bool {
        intended(self.key).is_some_and(|own| own.key.starts_with(ROLLOUT_PREFIX))
    }
}

/// Returns the near misses of an object that the mesh reads.
pub(crate) fn near_misses(object: &Object) -> Vec<NearMiss<'_>> {
    let kind = object.kind();
    let metadata = &object.metadata;
    let mut maps = vec![
        ("metadata.labels", kind, Place::Labels, &metadata.labels),
        ("metadata.annotations", kind, Place::Annotations, &metadata.annotations),
    ];
    if let Body::ServiceExport(spec) = &object.body {
        maps.push(("spec.exportedLabels", "ServiceImport", Place::Labels, &spec.exported_labels));
        maps.push(("spec.exportedAnnotations", "ServiceImport", Place::Annotations, &spec.exported_annotations));
    }
    let mut found = vec![];
    for (path, kind, place, entries) in maps {
        let misses = entries.keys().filter(|key| !is_for_pods(object, place, key)).filter_map(|key| {
            let reason = why_unread(kind, place, key)?;
            Some(NearMiss { key, field: format!("{path}[{key}]"), reason })
        });
        found.extend(misses.take(MAX_FAULTS));
    }
    found
}

/// Returns true for a key of pods that is on another object with good reason.
fn is_for_pods(object: &Object, place: Place, key: &str) -> bool {
    // The pods and the Service of a Gateway get its annotations.
    let is_of_gateway = matches!(object.body, Body::GatewayApi(Spec::Gateway(_)))
        || object.metadata.labels.contains_key("isthmus.dev/managed-gateway");
    // Charts give all their objects the labels of their pods.
    (is_of_gateway || place == Place::Labels) && is_read_on_pods(place, key)
}

/// Returns true for a key of Isthmus that is right for a pod, as far as this module knows.
pub(super) fn is_read_on_pods(place: Place, key: &str) -> bool {
    key.starts_with(PREFIX) && !is_written_by_mesh(key) && why_unread(POD, place, key).is_none()
}

/// Says why a key has no effect on an object of a kind. `None`: it has one, or it is not meant for Isthmus.
pub(super) fn why_unread(kind: &str, place: Place, key: &str) -> Option<String> {
    if name_for_isthmus(key).is_none() || is_written_by_mesh(key) || has_own_check(kind, place, key) {
        return None;
    }
    match intended(key) {
        Some(own) if own.key != key => Some(format!("it has no effect; did you mean {}, in {}?", own.key, own.home())),
        Some(own) if own.kinds(place).contains(&kind) => None,
        Some(own) => Some(format!("it has no effect here; it belongs in {}", own.home())),
        // A longer domain, such as isthmus.example.com, is the user's own.
        None if !key.starts_with(PREFIX) => {
            let (domain, _) = key.split_once('/')?;
            let is_near = domain.matches('.').count() <= 1 || domain.ends_with(".isthmus.dev");
            is_near.then(|| format!("it has no effect; the keys of Isthmus begin with {PREFIX}"))
        }
        None if kind == POD && place == Place::Annotations => None,
        None => Some(
            "it has no effect here; check its spelling, and put settings of a sidecar into the annotations of its pod"
                .into(),
        ),
    }
}

fn is_written_by_mesh(key: &str) -> bool {
    key.strip_prefix(PREFIX).is_some_and(|name| WRITTEN_BY_MESH.split(' ').any(|written| written == name))
}

/// Returns true if the compiler refuses the key unless it is right.
fn has_own_check(kind: &str, place: Place, key: &str) -> bool {
    match (kind, place) {
        ("Service", Place::Annotations) => key.starts_with(objective::ANNOTATION_PREFIX),
        ("ServiceExport", Place::Annotations) => key.starts_with(ROLLOUT_PREFIX),
        _ => false,
    }
}

/// Returns the name in a key that seems to be for Isthmus, such as `global` in `istmus.io/global` or `isthmus-global`.
pub(super) fn name_for_isthmus(key: &str) -> Option<&str> {
    // The length spares nearly all foreign keys the comparison.
    let is_isthmus = |word: &str| (6..=8).contains(&word.len()) && nearest(word, ["isthmus"]).is_some();
    if key.len() > MAX_KEY_BYTES {
        return None;
    }
    if let Some((domain, name)) = key.split_once('/') {
        return domain.split(['.', '-']).any(is_isthmus).then_some(name);
    }
    // Without a domain, only a name of several words is distinct enough.
    let (first, rest) = key.split_once(['.', '-', '_'])?;
    if is_isthmus(first) {
        return Some(rest.strip_prefix("dev.").unwrap_or(rest));
    }
    KEYS.iter().any(|own| own.name() == key).then_some(key)
}

/// Returns the key that was meant: that with nearly the same name, or else with a name that is longer or shorter.
fn intended(key: &str) -> Option<&'static OwnKey> {
    let name = name_for_isthmus(key)?;
    if let Some(near) = nearest(name, KEYS.iter().map(OwnKey::name)) {
        return KEYS.iter().find(|own| own.name() == near);
    }
    KEYS.iter().find(|own| name.starts_with(own.name()) || nearest(name, own.name().split('-')).is_some())
}
