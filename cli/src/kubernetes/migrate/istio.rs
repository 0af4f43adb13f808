//! Finds Istio's control plane in a cluster, and reads the settings that are in force.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail};
use isthmus_config::resource::config_map::is_mesh_config_of_istio;
use serde_json::{Map, Value};

use super::objects::{Objects, label, name_of, namespace_of, title};
use crate::kubernetes::json::text_at;

const DEFAULT_NAMESPACE: &str = "istio-system";

/// An installation of Istio.
#[derive(Debug)]
pub struct Istio<'a> {
    /// The ConfigMap of the default revision, or else of the first revision by name.
    pub config_map: &'a Value,
    /// The `meshConfig` in that ConfigMap.
    pub mesh_config: Map<String, Value>,
    /// The ConfigMaps of the other revisions.
    pub other_revisions: Vec<&'a Value>,
    /// The ConfigMap of that revision's injector, and the settings in it.
    pub injector: Option<(&'a Value, Value)>,
    /// True if Istio's CNI plugin runs, so that its pods need no privileges.
    pub has_cni_plugin: bool,
}

impl<'a> Istio<'a> {
    /// # Errors
    /// Fails if the cluster has no Istio, or if Istio's settings are not YAML.
    pub fn find(objects: &'a Objects) -> Result<Self> {
        let mut config_maps = config_maps(objects).into_iter();
        let Some(config_map) = config_maps.next() else {
            bail!(
                "found no Istio in {}: neither {DEFAULT_NAMESPACE} nor a namespace with istiod has the ConfigMap istio or \
                 istio-REVISION; choose the cluster with --context",
                objects.cluster_name()
            );
        };
        let injector_name = name_of(config_map).replacen("istio", "istio-sidecar-injector", 1);
        let injector = match objects.find("ConfigMap", namespace_of(config_map), &injector_name) {
            Some(injector) => Some((injector, Value::Object(read_entry(injector, "config")?))),
            None => None,
        };
        let is_cni_plugin = |daemon_set: &Value| label(daemon_set, "k8s-app") == Some("istio-cni-node");
        Ok(Self {
            config_map,
            mesh_config: read_entry(config_map, "mesh")?,
            other_revisions: config_maps.collect(),
            injector,
            has_cni_plugin: objects.of_kind("DaemonSet").iter().any(is_cni_plugin),
        })
    }

    /// Returns the namespace whose objects are for the whole mesh.
    pub fn root_namespace(&self) -> &str {
        self.mesh_config.get("rootNamespace").and_then(Value::as_str).unwrap_or(DEFAULT_NAMESPACE)
    }

    /// Returns true if the label of a namespace is enough for its pods to get sidecars.
    pub fn injects_by_default(&self) -> bool {
        self.injector.as_ref().is_none_or(|(_, settings)| text_at(settings, "/policy") != "disabled")
    }
}

/// Returns the ConfigMaps with a `meshConfig`, sorted by name, so that the default revision comes first.
fn config_maps(objects: &Objects) -> Vec<&Value> {
    // A tenant's ConfigMap may have the same name, and an external control plane has no Deployment here.
    let istiods = objects.of_kind("Deployment").iter().filter(|deployment| label(deployment, "app") == Some("istiod"));
    let namespaces: BTreeSet<_> = istiods.map(namespace_of).chain([DEFAULT_NAMESPACE]).collect();
    let is_of_istio = |config_map: &&Value| {
        let has_entry = |key: &str| config_map.get("data").is_some_and(|data| data.get(key).is_some());
        namespaces.contains(namespace_of(config_map)) && is_mesh_config_of_istio(name_of(config_map), has_entry)
    };
    let mut found: Vec<_> = objects.of_kind("ConfigMap").iter().filter(is_of_istio).collect();
    found.sort_by_key(|config_map| (namespace_of(config_map) != DEFAULT_NAMESPACE, name_of(config_map)));
    found
}

/// Reads an entry of a ConfigMap as a YAML mapping.
///
/// # Errors
/// Fails if the entry is something else.
pub fn read_entry(config_map: &Value, key: &str) -> Result<Map<String, Value>> {
    let text = text_at(config_map, &format!("/data/{key}"));
    if text.trim().is_empty() {
        return Ok(Map::new());
    }
    let mapping: Option<Map<String, Value>> = serde_saphyr::from_str(text)
        .with_context(|| format!("the entry {key} of the {} is not a YAML mapping", title(config_map)))?;
    Ok(mapping.unwrap_or_default())
}
