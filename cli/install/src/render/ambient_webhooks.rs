//! Pure: the webhooks that give new ambient pods their gate. They select the pods whose labels ask for ambient mode and for
//! no sidecar.
//!
//! A selector can only join conditions by "and", so there is one webhook for each pair of a way to ask for ambient mode and a
//! way to ask for no sidecar. No pod matches two of them, or one of them and a webhook for sidecars. A pod that asks for a
//! sidecar is left out even if no webhook for sidecars selects it, as next to Istio, because control would inject it.

use anyhow::{Context, Result};
use isthmus_access::json::list_at;
use isthmus_inject::names::ISTIO_LABELLED;
use serde_json::{Value, json};

use super::{
    Manifest, Setting, ambient, find_mut, istio,
    optional::{self, INJECTION_WEBHOOK},
    set_at, value_of,
    webhook_selectors::{INJECT_LABEL, WEBHOOK_SUFFIX, selects_by_name},
};

const OWN_MODE: &str = "isthmus.dev/dataplane-mode";
const ISTIO_MODE: &str = "istio.io/dataplane-mode";
const ISTIO_POD_LABEL: &str = "sidecar.istio.io/inject";
const ISTIO_NAMESPACE_LABEL: &str = "istio-injection";
const REVISION_LABEL: &str = "istio.io/rev";

/// The pods that meet all conditions for their namespace's labels and for their own.
struct Selection {
    name: &'static str,
    namespace: Vec<Value>,
    pod: Vec<Value>,
}

/// Adds the webhooks, and applies `injection.enabled`. It comes after the other settings of the webhooks, because it copies
/// a webhook for sidecars.
pub(super) fn set(objects: &mut Vec<Manifest>, settings: &[Setting]) -> Result<()> {
    let injects_sidecars = value_of(settings, "injection.enabled") != Some("false");
    // Next to Istio, ambient pods get labels even if they get no gate.
    let changes_pods = ambient::has_startup_gate(settings) || istio::coexists(settings);
    if !(ambient::is_enabled(settings) && changes_pods) {
        return if injects_sidecars { Ok(()) } else { optional::remove_injection_webhook(objects) };
    }
    let configuration = &mut find_mut(objects, INJECTION_WEBHOOK.0, INJECTION_WEBHOOK.1)?.document;
    let for_sidecars = list_at(configuration, "/webhooks");
    let model = for_sidecars.first().context("the base manifests have no injection webhook")?;
    let mut webhooks = if injects_sidecars { for_sidecars.to_vec() } else { vec![] };
    let without_sidecar = without_sidecar(settings, injects_sidecars);
    for request in requests(settings) {
        for other in &without_sidecar {
            webhooks.push(webhook(model, &request, other)?);
        }
    }
    set_at(configuration, &["webhooks"], json!(webhooks))
}

/// Returns the ways to ask for ambient mode. The first label that chooses decides: ours before Istio's, and the pod's
/// before the namespace's.
fn requests(settings: &[Setting]) -> Vec<Selection> {
    let has_istio_labels = ambient::has_istio_labels(settings);
    let own = vec![is(OWN_MODE, "ambient")];
    let no_mode =
        if has_istio_labels { vec![no_choice(OWN_MODE), no_choice(ISTIO_MODE)] } else { vec![no_choice(OWN_MODE)] };
    let mut all = vec![
        Selection { name: "pod", namespace: vec![], pod: own.clone() },
        Selection { name: "namespace", namespace: own, pod: no_mode.clone() },
    ];
    if has_istio_labels {
        let istio = vec![no_choice(OWN_MODE), is(ISTIO_MODE, "ambient")];
        all.push(Selection { name: "istio-pod", namespace: vec![], pod: istio.clone() });
        all.push(Selection { name: "istio-namespace", namespace: istio, pod: no_mode });
    }
    all
}

/// Returns the ways to ask for no sidecar that no webhook for sidecars selects.
fn without_sidecar(settings: &[Setting], injects_sidecars: bool) -> Vec<Selection> {
    let is_default_revision = value_of(settings, "injection.revision").is_none_or(|revision| revision == "default");
    let injects_unlabelled = is_default_revision && value_of(settings, "injection.policy") == Some("enabled");
    // Such webhooks for sidecars also select pods that opt out by Istio's labels, and control gives those their gate.
    let ignores_istio = injects_sidecars && value_of(settings, "injection.istioLabels") == Some("false");
    let own_no = is(INJECT_LABEL, "false");
    let own_not_no = is_not(INJECT_LABEL, "false");
    let istio_pod_no = vec![absent(INJECT_LABEL), is(ISTIO_POD_LABEL, "false")];
    let mut all = vec![
        Selection { name: "pod-opt-out", namespace: vec![], pod: vec![own_no.clone()] },
        Selection { name: "namespace-opt-out", namespace: vec![own_no], pod: vec![own_not_no.clone()] },
    ];
    if !(ignores_istio && injects_unlabelled) {
        all.push(Selection {
            name: "istio-namespace-opt-out",
            namespace: vec![absent(INJECT_LABEL), is(ISTIO_NAMESPACE_LABEL, "disabled")],
            pod: vec![if ignores_istio { absent(INJECT_LABEL) } else { own_not_no.clone() }],
        });
        all.push(Selection {
            name: "istio-pod-opt-out",
            namespace: vec![absent(INJECT_LABEL), is_not(ISTIO_NAMESPACE_LABEL, "disabled")],
            pod: istio_pod_no.clone(),
        });
    }
    if !(ignores_istio && is_default_revision) {
        let exists = json!({ "key": INJECT_LABEL, "operator": "Exists" });
        all.push(Selection { name: "mixed-opt-out", namespace: vec![exists, own_not_no], pod: istio_pod_no.clone() });
    }
    if istio::coexists(settings) {
        let labelled = vec![is(INJECT_LABEL, ISTIO_LABELLED)];
        if ignores_istio && is_default_revision {
            all.push(Selection { name: "labelled-opt-out", namespace: labelled.clone(), pod: istio_pod_no });
        }
        let pod = [INJECT_LABEL, ISTIO_POD_LABEL, REVISION_LABEL].map(absent).into();
        all.push(Selection { name: "not-labelled", namespace: labelled, pod });
    }
    if !injects_unlabelled {
        all.push(Selection {
            name: "unlabelled",
            namespace: [INJECT_LABEL, ISTIO_NAMESPACE_LABEL, REVISION_LABEL].map(absent).into(),
            pod: [INJECT_LABEL, ISTIO_POD_LABEL, REVISION_LABEL].map(absent).into(),
        });
    }
    all
}

/// Returns a copy of a webhook that keeps its excluded namespaces, and selects the pods of both selections.
fn webhook(model: &Value, request: &Selection, other: &Selection) -> Result<Value> {
    let excluded = list_at(model, "/namespaceSelector/matchExpressions").iter().filter(|one| selects_by_name(one));
    let of_namespace = Vec::from_iter(excluded.chain(&request.namespace).chain(&other.namespace));
    let of_pod = Vec::from_iter(request.pod.iter().chain(&other.pod));
    let mut webhook = model.clone();
    set_at(&mut webhook, &["name"], json!(format!("{}.ambient-{}{WEBHOOK_SUFFIX}", other.name, request.name)))?;
    set_at(&mut webhook, &["namespaceSelector", "matchExpressions"], json!(of_namespace))?;
    set_at(&mut webhook, &["objectSelector", "matchExpressions"], json!(of_pod))?;
    Ok(webhook)
}

/// Returns the condition that a label for the dataplane mode is missing, or has no known value.
fn no_choice(label: &str) -> Value {
    json!({ "key": label, "operator": "NotIn", "values": ["ambient", "none"] })
}

fn absent(label: &str) -> Value {
    json!({ "key": label, "operator": "DoesNotExist" })
}

fn is(label: &str, value: &str) -> Value {
    json!({ "key": label, "operator": "In", "values": [value] })
}

/// Returns a condition that also holds without the label.
fn is_not(label: &str, value: &str) -> Value {
    json!({ "key": label, "operator": "NotIn", "values": [value] })
}
