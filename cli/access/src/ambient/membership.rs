//! Which pods are ambient. The decision is that of control, so this module only adds why a pod with the label is not.

use std::collections::BTreeMap;

use anyhow::{Result, anyhow};
use isthmus_inject::{
    Namespace, Values,
    ambient::{Decision, Obstacle, Profile, Skip, decide},
    pod::Pod,
    values::Ambient,
};
use isthmus_kubernetes::kubectl::{dynamic::DynamicClient, reference::ObjectKind};
use serde_json::Value;

use crate::{injection::injection_values, json::text_at, pods::has_ended};

/// Whether a pod is ambient.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Membership {
    /// The proxy of its node should serve it.
    Ambient,
    /// A label asks for ambient mode, and control does not enrol the pod.
    Declined(Reason),
    /// No label asks for ambient mode.
    NotRequested,
}

/// Why control does not enrol a pod that a label asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reason {
    /// `ambient.enabled` is false.
    Disabled,
    /// Only Istio's label asks, and `ambient.istioLabels` is false.
    IstioLabelsIgnored,
    /// Pods of its namespace are never in the mesh.
    ExcludedNamespace,
    /// Something about the pod rules ambient mode out.
    Obstacle(Obstacle),
    /// The text has the cause and the remedy.
    Refused(String),
}

/// Decides with the settings of an installation.
pub struct Decider<'a> {
    values: &'a Values,
    /// Settings with which only the labels decide.
    permissive: Values,
}

impl<'a> Decider<'a> {
    /// Decides with these settings of the injection.
    pub fn new(values: &'a Values) -> Self {
        let ambient = Some(Ambient { enabled: true, istio_labels: true, ..Ambient::default() });
        Self { values, permissive: Values { ambient, excluded_namespaces: Default::default(), ..values.clone() } }
    }

    /// Returns the invalid labels and annotations of an ambient pod, in a sentence each.
    pub fn mistakes(&self, namespace: &Value, pod: &Value) -> Vec<String> {
        let labels = label_map(namespace);
        let namespace = Namespace { name: text_at(namespace, "/metadata/name"), labels: &labels };
        match decide(&Profile::from_pod(Pod(pod)), &label_map(pod), namespace, self.values) {
            Decision::Enrol(settings) => settings.mistakes,
            Decision::Skip(_) | Decision::Refuse(_) => vec![],
        }
    }

    /// Decides for a pod in the namespace with this object.
    pub fn membership(&self, namespace: &Value, pod: &Value) -> Membership {
        let labels = label_map(pod);
        let namespace_labels = label_map(namespace);
        let namespace = Namespace { name: text_at(namespace, "/metadata/name"), labels: &namespace_labels };
        let profile = Profile::from_pod(Pod(pod));
        let skip = match decide(&profile, &labels, namespace, self.values) {
            Decision::Enrol(_) => return Membership::Ambient,
            Decision::Refuse(refusal) => return Membership::Declined(Reason::Refused(refusal.to_string())),
            Decision::Skip(skip) => skip,
        };
        let by_labels = decide(&Profile::default(), &labels, Namespace { name: "", ..namespace }, &self.permissive);
        if matches!(by_labels, Decision::Skip(_)) {
            return Membership::NotRequested;
        }
        // An obstacle comes first, because no setting would help then.
        Membership::Declined(match (profile.obstacle, skip) {
            (Some(obstacle), _) | (_, Skip::Obstacle(obstacle)) => Reason::Obstacle(obstacle),
            (None, Skip::Disabled) => Reason::Disabled,
            (None, Skip::Namespace) => Reason::ExcludedNamespace,
            (None, Skip::OptedOut | Skip::NotRequested) => Reason::IstioLabelsIgnored,
        })
    }
}

/// Returns the labels of an object.
pub fn label_map(object: &Value) -> BTreeMap<String, String> {
    let labels = object.pointer("/metadata/labels").and_then(Value::as_object).into_iter().flatten();
    labels.map(|(key, value)| (key.clone(), text_at(value, "").to_owned())).collect()
}

/// Lists the ambient pods of a cluster that have not ended. `config_map` is that of the installation, or null if it could
/// not be read.
///
/// # Errors
/// Fails without the settings of the installation, or if pods or namespaces cannot be listed.
pub async fn list(objects: &DynamicClient, config_map: &Value) -> Result<Vec<Value>> {
    let values = injection_values(config_map).map_err(|error| {
        let reason = if config_map.is_null() { "it is missing, or you may not read it".into() } else { error };
        anyhow!("ConfigMap isthmus-system/isthmus: {reason}")
    })?;
    if !values.ambient.as_ref().is_some_and(|ambient| ambient.enabled) {
        return Ok(vec![]);
    }
    let namespaces = objects.list(&ObjectKind::new("v1", "Namespace"), None, "").await?;
    let namespaces: BTreeMap<_, _> = namespaces.iter().map(|it| (text_at(it, "/metadata/name"), it)).collect();
    let decider = Decider::new(&values);
    // The label of a namespace is not on its pods, so no selector finds them.
    let mut pods = objects.list(&ObjectKind::new("v1", "Pod"), None, "").await?;
    pods.retain(|pod| {
        let namespace = namespaces.get(text_at(pod, "/metadata/namespace"));
        !has_ended(pod) && namespace.is_some_and(|namespace| decider.membership(namespace, pod) == Membership::Ambient)
    });
    Ok(pods)
}

#[cfg(test)]
mod tests {
    use isthmus_inject::names::{DATAPLANE_MODE, ISTIO_DATAPLANE_MODE};
    use serde_json::json;

    use super::*;

    fn membership(ambient: Option<Ambient>, namespace: &str, label: &str, pod: Value) -> Membership {
        let values = Values { ambient, ..Values::new("mesh.local".parse().unwrap(), "east".parse().unwrap()) };
        let namespace = json!({ "metadata": { "name": namespace, "labels": { label: "ambient" } } });
        Decider::new(&values).membership(&namespace, &pod)
    }

    fn enabled() -> Ambient {
        Ambient { enabled: true, ..Ambient::default() }
    }

    #[test]
    fn a_pod_with_the_label_is_ambient_or_has_a_reason() {
        let in_shop = |ambient, label| membership(ambient, "shop", label, json!({}));
        assert_eq!(in_shop(Some(enabled()), ISTIO_DATAPLANE_MODE), Membership::Ambient);
        assert_eq!(in_shop(None, DATAPLANE_MODE), Membership::Declined(Reason::Disabled));
        let own_labels = Some(Ambient { istio_labels: false, ..enabled() });
        assert_eq!(in_shop(own_labels, ISTIO_DATAPLANE_MODE), Membership::Declined(Reason::IstioLabelsIgnored));
        let system = membership(Some(enabled()), "kube-system", DATAPLANE_MODE, json!({}));
        assert_eq!(system, Membership::Declined(Reason::ExcludedNamespace));
        let on_host = membership(None, "shop", DATAPLANE_MODE, json!({ "spec": { "hostNetwork": true } }));
        assert_eq!(on_host, Membership::Declined(Reason::Obstacle(Obstacle::HostNetwork)));
    }

    #[test]
    fn a_pod_that_opts_out_or_has_no_label_is_not_missed() {
        let opted_out = json!({ "metadata": { "labels": { DATAPLANE_MODE: "none" } } });
        assert_eq!(membership(None, "shop", DATAPLANE_MODE, opted_out), Membership::NotRequested);
        assert_eq!(membership(Some(enabled()), "shop", "other", json!({})), Membership::NotRequested);
    }
}
