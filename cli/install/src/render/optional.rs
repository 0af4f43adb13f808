//! Pure: adds or removes optional objects: proxies, CRDs, webhooks, aggregated ClusterRoles and NetworkPolicies.

use anyhow::Result;
use serde_json::json;

use super::{Setting, array_items_mut, is_workload, replace_in_config, set_at};
use crate::{
    manifests::{self, Manifest},
    rollout::node_agent::DAEMON_SET,
};

/// The API group of the MCS CRDs.
const MCS_GROUP: &str = "multicluster.x-k8s.io";
/// The configuration of the injection webhooks.
pub(super) const INJECTION_WEBHOOK: (&str, &str) = ("MutatingWebhookConfiguration", "isthmus-injection");
/// The configuration of the validation webhooks.
const VALIDATION_WEBHOOK: (&str, &str) = ("ValidatingWebhookConfiguration", "isthmus-validation");
/// The name of the admission policy that needs the CRDs, and of its binding.
const FAILOVER_ADMISSION_POLICY: &str = "isthmus-failoverpolicies";
/// The ClusterRoles that add permissions for the mesh's objects to `view`, `edit` and `admin` of Kubernetes.
const AGGREGATED_ROLES: [&str; 2] = ["isthmus-view", "isthmus-edit"];

/// Adds the ingress, the egress gateway and the cluster proxy if they are enabled, so that the settings of all components
/// apply to them too.
pub(super) fn add_proxies(objects: &mut Vec<Manifest>, settings: &[Setting]) -> Result<()> {
    for setting in settings.iter().filter(|setting| setting.value == "true") {
        let position = objects.iter().rposition(is_workload).map_or(0, |last| last + 1);
        objects.splice(position..position, manifests::enabled_proxy(&setting.key)?);
    }
    Ok(())
}

/// Removes the CRDs of Isthmus and MCS, if they are installed separately.
pub(super) fn remove_crds(objects: &mut Vec<Manifest>) -> Result<()> {
    let is_istio = |object: &Manifest| object.reference.name.ends_with(".istio.io");
    objects.retain(|object| {
        let kind = object.reference.kind.kind.as_str();
        object.reference.name != FAILOVER_ADMISSION_POLICY && (kind != manifests::CRD_KIND || is_istio(object))
    });
    Ok(())
}

/// Removes the MCS CRDs, if another implementation has installed them.
pub(super) fn remove_mcs_crds(objects: &mut Vec<Manifest>) -> Result<()> {
    let is_mcs = |object: &Manifest| {
        object.reference.kind.kind == manifests::CRD_KIND && object.reference.name.ends_with(MCS_GROUP)
    };
    objects.retain(|object| !is_mcs(object));
    Ok(())
}

/// Adds Istio's CRDs after the others.
pub(super) fn add_istio_crds(objects: &mut Vec<Manifest>) -> Result<()> {
    let is_crd_or_namespace =
        |object: &Manifest| [manifests::CRD_KIND, "Namespace"].contains(&object.reference.kind.kind.as_str());
    let position = objects.iter().rposition(is_crd_or_namespace).map_or(0, |last| last + 1);
    objects.splice(position..position, manifests::istio_crds()?);
    Ok(())
}

/// Removes the injection webhooks.
pub(super) fn remove_injection_webhook(objects: &mut Vec<Manifest>) -> Result<()> {
    remove_webhook(objects, INJECTION_WEBHOOK)
}

/// Removes the validation webhooks.
pub(super) fn remove_validation_webhook(objects: &mut Vec<Manifest>) -> Result<()> {
    remove_webhook(objects, VALIDATION_WEBHOOK)
}

/// Removes a webhook configuration. If none is left, control's webhook server is switched off too, unless the node
/// agent runs: the same file tells control which pods are ambient.
fn remove_webhook(objects: &mut Vec<Manifest>, (kind, name): (&str, &str)) -> Result<()> {
    objects.retain(|object| !object.matches(kind, name));
    if [INJECTION_WEBHOOK, VALIDATION_WEBHOOK, ("DaemonSet", DAEMON_SET)]
        .iter()
        .any(|(kind, name)| objects.iter().any(|object| object.matches(kind, name)))
    {
        return Ok(());
    }
    replace_in_config(objects, "injection: /etc/isthmus/mesh.yaml\n", "")
}

/// Sets whether objects of Isthmus are accepted while control is down. The webhook for Istio's objects only warns, so
/// its policy stays.
pub(super) fn set_validation_failure_policy(objects: &mut [Manifest], policy: &str) -> Result<()> {
    for object in objects.iter_mut().filter(|object| object.matches(VALIDATION_WEBHOOK.0, VALIDATION_WEBHOOK.1)) {
        let webhooks = array_items_mut(&mut object.document, "/webhooks");
        let mut selected = webhooks.filter(|webhook| webhook.get("name") == Some(&json!("validation.isthmus.dev")));
        selected.try_for_each(|webhook| set_at(webhook, &["failurePolicy"], json!(policy)))?;
    }
    Ok(())
}

/// Removes the ClusterRoles that extend `view`, `edit` and `admin`.
pub(super) fn remove_aggregated_roles(objects: &mut Vec<Manifest>) -> Result<()> {
    objects.retain(|object| !AGGREGATED_ROLES.iter().any(|name| object.matches("ClusterRole", name)));
    Ok(())
}

/// Adds the NetworkPolicies before the workloads.
pub(super) fn add_network_policies(objects: &mut Vec<Manifest>) -> Result<()> {
    let position = objects.iter().position(is_workload).unwrap_or(objects.len());
    objects.splice(position..position, manifests::network_policies()?);
    Ok(())
}

/// Lets control serve the dashboard on loopback only.
pub(super) fn remove_dashboard_https(objects: &mut [Manifest]) -> Result<()> {
    let line = "kubernetes: {namespace: isthmus-system}\n";
    replace_in_config(objects, line, &format!("{line}dashboard: {{https: false}}\n"))
}
