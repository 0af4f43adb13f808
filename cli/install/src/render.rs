//! Pure: changes the base manifests to the names and settings of an installation.
//!
//! | module | settings |
//! | --- | --- |
//! | [`roles`] | pods of the mesh's components |
//! | [`federation`] | volume and timing of the federation member |
//! | [`gateways`] | how other clusters reach the gateways |
//! | [`ingress`] | the ingress and the egress gateway |
//! | [`gateway_names`] | the same two under Istio's names |
//! | [`cluster_proxy`] | the proxy for pods without a sidecar |
//! | [`node`] | the node agent and its CNI plugin |
//! | [`ambient`] | ambient mode and the node proxy |
//! | [`ambient_webhooks`] | which pods get the gate of ambient mode |
//! | [`dns`] | the zone `clusterset.local` in the cluster's DNS |
//! | [`sidecars`] | defaults of sidecars |
//! | [`webhook_selectors`] | which pods the injection webhook matches |
//! | [`istio`] | the time next to a running Istio |
//! | [`optional`] | objects that can be left out or added |
//! | [`platform`] | clusters with a private control plane, and OpenShift |
//! | [`permissions`] | where control may read Secrets and deploy proxies |

mod ambient;
mod ambient_webhooks;
mod cluster_proxy;
mod dns;
mod federation;
mod gateway_names;
mod gateways;
mod ingress;
pub mod istio;
mod mesh_config;
mod node;
mod optional;
mod permissions;
mod platform;
mod roles;
mod sidecars;
mod webhook_selectors;

use anyhow::{Context, Result, bail};
use aws_lc_rs::digest;
use isthmus_access::injection::injection_values;
use isthmus_args::settings::Setting;
use isthmus_core::name::SYSTEM_NAMESPACE;
use serde_json::{Value, json};

use super::{
    manifests::{self, Manifest},
    release::{FIELD_MANAGER, RELEASE_ANNOTATION, Release},
};

/// Returns the objects of a release. With `owns_namespace`, the namespace gets the label that lets an uninstall delete
/// it.
///
/// # Errors
/// If names or settings are invalid together.
pub fn manifests(release: &Release, owns_namespace: bool) -> Result<Vec<Manifest>> {
    let settings = istio::with_implied_settings(&release.settings)?;
    federation::check_timing(&settings)?;
    let mut objects = manifests::all()?;
    optional::add_proxies(&mut objects, &settings)?;
    node::add(&mut objects, &settings)?;
    let config = mesh_config::set(&mut objects, &settings)?;
    for setting in settings.iter().filter(|setting| setting.name() != mesh_config::NAME) {
        apply_setting(&mut objects, setting)?;
    }
    ambient::set(&mut objects, &settings)?;
    istio::set(&mut objects, &settings)?;
    ambient_webhooks::set(&mut objects, &settings)?;
    platform::set(&mut objects, &settings)?;
    permissions::set(&mut objects, &settings)?;
    cluster_proxy::configure_control(&mut objects, &settings)?;
    dns::set(&mut objects, &settings)?;
    set_names(&mut objects, release)?;
    annotate_config_digest(&mut objects)?;
    let config_map = &find_mut(&mut objects, "ConfigMap", "isthmus")?.document;
    injection_values(config_map).map_err(|reason| anyhow::anyhow!("invalid names or settings: {reason}"))?;
    for object in &mut objects {
        if owns_namespace || object.reference.kind.kind != "Namespace" {
            set_at(
                &mut object.document,
                &["metadata", "labels", "app.kubernetes.io/managed-by"],
                json!(FIELD_MANAGER),
            )?;
        }
    }
    // It comes last, because the settings find objects by their default names.
    if config.istio_gateway_names {
        gateway_names::use_istio_names(&mut objects, release)?;
    }
    Ok(objects)
}

/// Sets cluster, mesh and image, and records the release.
fn set_names(objects: &mut [Manifest], release: &Release) -> Result<()> {
    let map = &mut find_mut(objects, "ConfigMap", "isthmus")?.document;
    for (key, value) in [("cluster", &release.cluster), ("mesh", &release.mesh), ("image", &release.image)] {
        set_at(map, &["data", key], json!(value))?;
    }
    set_at(map, &["metadata", "annotations", RELEASE_ANNOTATION], json!(serde_json::to_string(release)?))?;
    for_each_container(objects, |container| set_at(container, &["image"], json!(release.image)))
}

/// Annotates the pods of each component with a digest of its configuration, so that a change restarts them.
fn annotate_config_digest(objects: &mut [Manifest]) -> Result<()> {
    let data = find_mut(objects, "ConfigMap", "isthmus")?.document.get("data").cloned().unwrap_or_default();
    for object in objects.iter_mut().filter(|object| is_workload(object)) {
        let role = object.reference.name.trim_start_matches("isthmus-");
        let role_file = format!("{role}.yaml");
        let mut used: Vec<_> = ["cluster", "mesh", "image", &role_file].map(|key| data.get(key)).into();
        if role == "control" {
            used.push(data.get("mesh.yaml"));
        }
        if role == "node" {
            used.push(data.get(ambient::PROXY_FILE));
        }
        let digest = digest::digest(&digest::SHA256, serde_json::to_string(&used)?.as_bytes());
        let short: String = digest.as_ref().iter().take(8).map(|byte| format!("{byte:02x}")).collect();
        let annotation = ["spec", "template", "metadata", "annotations", "isthmus.dev/configuration"];
        set_at(&mut object.document, &annotation, json!(short))?;
    }
    Ok(())
}

fn apply_setting(objects: &mut Vec<Manifest>, setting: &Setting) -> Result<()> {
    let (name, value) = (setting.name(), setting.value.as_str());
    match name.split_once('.').unwrap_or((name, "")) {
        (role @ ("control" | "federation" | "gateway"), field) if roles::COMMON_SETTINGS.contains(&field) => {
            roles::set(objects, role, field, setting)
        }
        (role @ ("ingress" | "egress"), field) => ingress::set(objects, role, field, setting),
        ("clusterProxy", field) => cluster_proxy::set(objects, field, setting),
        ("node", field) => node::set(objects, field, setting),
        // `node::add` has applied them.
        ("cni", _) | ("injection", "capture") => Ok(()),
        // `ambient`, `ambient_webhooks`, `istio`, `platform` and `dns` apply them later.
        ("ambient" | "istio", _) | ("injection", "enabled") => Ok(()),
        ("control", "hostNetwork" | "webhookPort") | ("podSecurity" | "dns", _) => Ok(()),
        ("control", "replicas") => roles::set_replicas(objects, "control", value),
        ("control", "leafTtlSeconds") => set_number(objects, "leaf_ttl_seconds: 86400", value),
        ("control", "announceSeconds") => set_number(objects, "announce_seconds: 300", value),
        ("federation", field) => federation::set(objects, field, value),
        ("gateway", field) => gateways::set(objects, field, setting),
        ("cluster", "region") => roles::set_variable(objects, "ISTHMUS_REGION", value),
        ("image" | "metrics", field) => roles::set_on_all(objects, field, setting),
        ("injection", field) => apply_injection_setting(objects, field, setting),
        ("validation", "failurePolicy") => optional::set_validation_failure_policy(objects, value),
        ("log", _) => {
            roles::set_variable(objects, "ISTHMUS_LOG", value)?;
            replace_in_config(objects, "log: \"info\"", &format!("log: \"{value}\""))
        }
        ("crds" | "dashboard" | "istioCRDs" | "networkPolicy" | "rbac" | "validation", _) => {
            apply_switch(objects, name, value == "true")
        }
        _ => bail!("the setting {name} does not occur in the base manifests"),
    }
}

fn apply_injection_setting(objects: &mut Vec<Manifest>, name: &str, setting: &Setting) -> Result<()> {
    let value = setting.value.as_str();
    match name {
        "istioLabels" => apply_switch(objects, setting.name(), value == "true"),
        "excludedNamespaces" => webhook_selectors::exclude_namespaces(objects, &setting.items()),
        "failurePolicy" => webhook_selectors::set_on_each_webhook(objects, "failurePolicy", &json!(value)),
        "timeoutSeconds" => {
            webhook_selectors::set_on_each_webhook(objects, "timeoutSeconds", &json!(value.parse::<u32>()?))
        }
        "policy" => webhook_selectors::set_policy(objects, value),
        "revision" => webhook_selectors::set_revision(objects, value),
        _ => sidecars::set(objects, name, setting),
    }
}

/// Adds or removes optional objects.
fn apply_switch(objects: &mut Vec<Manifest>, name: &str, is_on: bool) -> Result<()> {
    match (name, is_on) {
        ("crds.enabled", false) => optional::remove_crds(objects),
        ("crds.mcs", false) => optional::remove_mcs_crds(objects),
        ("dashboard.https", false) => optional::remove_dashboard_https(objects),
        ("istioCRDs.enabled", true) => optional::add_istio_crds(objects),
        ("injection.istioLabels", false) => webhook_selectors::without_istio_labels(objects),
        ("networkPolicy.enabled", true) => optional::add_network_policies(objects),
        ("rbac.aggregate", false) => optional::remove_aggregated_roles(objects),
        ("validation.enabled", false) => optional::remove_validation_webhook(objects),
        // The base manifests have this value already, or `permissions` sets it.
        _ => Ok(()),
    }
}

/// Returns the value of a setting, unless it has its default.
fn value_of<'a>(settings: &'a [Setting], key: &str) -> Option<&'a str> {
    settings.iter().find(|setting| setting.key == key).map(|setting| setting.value.as_str())
}

/// Sets a number in the configuration files. `from` is its whole line in the base manifests, such as `name: 1`.
fn set_number(objects: &mut [Manifest], from: &str, value: &str) -> Result<()> {
    let (name, _) = from.split_once(": ").unwrap_or((from, ""));
    replace_in_config(objects, from, &format!("{name}: {value}"))
}

/// Replaces a text in all files of the ConfigMap that contain it.
fn replace_in_config(objects: &mut [Manifest], from: &str, to: &str) -> Result<()> {
    let config_map = &mut find_mut(objects, "ConfigMap", "isthmus")?.document;
    let mut found = false;
    for (_, file) in config_map.get_mut("data").and_then(Value::as_object_mut).into_iter().flatten() {
        let text = file.as_str().unwrap_or_default();
        if text.contains(from) {
            (*file, found) = (json!(text.replace(from, to)), true);
        }
    }
    anyhow::ensure!(found, "ConfigMap {SYSTEM_NAMESPACE}/isthmus of the base manifests has no {from:?}");
    Ok(())
}

fn for_each_container(objects: &mut [Manifest], change: impl Fn(&mut Value) -> Result<()>) -> Result<()> {
    for object in objects.iter_mut().filter(|object| is_workload(object)) {
        array_items_mut(&mut object.document, "/spec/template/spec/containers").try_for_each(&change)?;
    }
    Ok(())
}

/// Returns true for a Deployment, StatefulSet or DaemonSet.
pub fn is_workload(object: &Manifest) -> bool {
    ["Deployment", "StatefulSet", "DaemonSet"].contains(&object.reference.kind.kind.as_str())
}

fn array_items_mut<'a>(value: &'a mut Value, pointer: &str) -> impl Iterator<Item = &'a mut Value> {
    value.pointer_mut(pointer).and_then(Value::as_array_mut).into_iter().flatten()
}

/// Merges a value into another as Helm does: maps are merged key by key, and `null` removes a key.
fn merge(into: &mut Value, from: Value) {
    match from {
        Value::Object(fields) => {
            if !into.is_object() {
                *into = json!({});
            }
            let Some(into) = into.as_object_mut() else { return };
            for (key, value) in fields {
                if value.is_null() {
                    into.remove(&key);
                } else {
                    merge(into.entry(key).or_insert(Value::Null), value);
                }
            }
        }
        other => *into = other,
    }
}

fn find_mut<'a>(objects: &'a mut [Manifest], kind: &str, name: &str) -> Result<&'a mut Manifest> {
    let found = objects.iter_mut().find(|object| object.matches(kind, name));
    found.with_context(|| format!("the base manifests have no {kind} {name}"))
}

/// Sets the value at a path, and creates missing maps on the way.
fn set_at(root: &mut Value, path: &[&str], value: Value) -> Result<()> {
    *entry_at(root, path)? = value;
    Ok(())
}

/// Returns the value at a path, and creates missing maps on the way.
fn entry_at<'a>(root: &'a mut Value, path: &[&str]) -> Result<&'a mut Value> {
    let mut value = root;
    for key in path {
        if value.is_null() {
            *value = json!({});
        }
        let fields = value.as_object_mut().with_context(|| format!("{} is not in a map", path.join(".")))?;
        value = fields.entry(*key).or_insert(Value::Null);
    }
    Ok(value)
}

#[cfg(test)]
mod helm_parity;
#[cfg(test)]
mod tests;
