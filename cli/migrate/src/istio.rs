//! Finds Istio's control plane in a cluster, and reads the settings that are in force.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail};
use isthmus_access::json::{list_at, text_at};
use isthmus_config::resource::config_map::is_mesh_config_of_istio;
use serde_json::{Map, Value};

use super::objects::{Objects, label, name_of, namespace_of, title};

pub const DEFAULT_NAMESPACE: &str = "istio-system";
pub const DEFAULT_CA_ADDRESS: &str = "istiod.istio-system.svc:15012";
pub const DEFAULT_CLUSTER_ID: &str = "Kubernetes";
/// The service account of this mesh's node proxies, which ask istiod for the certificates of their pods.
pub const NODE_ACCOUNT: &str = "isthmus-system/node";
/// The variable of istiod with the service accounts that may do so.
pub const TRUSTED_NODE_ACCOUNTS: &str = "CA_TRUSTED_NODE_ACCOUNTS";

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
    /// The Deployment of that revision's istiod. An external control plane has none here.
    pub istiod: Option<&'a Value>,
    /// The values of Istio's chart, which the injector's ConfigMap has as JSON.
    chart_values: Value,
    has_ztunnel: bool,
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
        let is_ztunnel = |daemon_set: &Value| {
            label(daemon_set, "app.kubernetes.io/name") == Some("ztunnel") || name_of(daemon_set) == "ztunnel"
        };
        let istiod_name = name_of(config_map).replacen("istio", "istiod", 1);
        let chart_values = match &injector {
            Some((injector, _)) => Value::Object(read_entry(injector, "values")?),
            None => Value::Null,
        };
        Ok(Self {
            istiod: objects.find("Deployment", namespace_of(config_map), &istiod_name),
            chart_values,
            has_ztunnel: objects.of_kind("DaemonSet").iter().any(is_ztunnel),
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

    /// Returns the namespace of the control plane.
    pub fn namespace(&self) -> &'a str {
        namespace_of(self.config_map)
    }

    /// Returns the address at which Istio's sidecars ask for their certificates.
    pub fn ca_address(&self) -> &str {
        let discovery = self.mesh_config.get("defaultConfig").map(|config| text_at(config, "/discoveryAddress"));
        self.external_ca_address().or(discovery.filter(|address| !address.is_empty())).unwrap_or(DEFAULT_CA_ADDRESS)
    }

    /// Returns the address of an authority other than istiod, such as istio-csr.
    fn external_ca_address(&self) -> Option<&str> {
        Some(text_at(&self.chart_values, "/global/caAddress")).filter(|address| !address.is_empty())
    }

    /// Returns Istio's name of the cluster.
    pub fn cluster_id(&self) -> &str {
        // A remote cluster has no istiod, and only its injector knows the name.
        let of_chart = text_at(&self.chart_values, "/global/multiCluster/clusterName");
        let mut names = self.variable("CLUSTER_ID").into_iter().chain([of_chart]);
        names.find(|name| !name.is_empty()).unwrap_or(DEFAULT_CLUSTER_ID)
    }

    pub fn has_ambient_mode(&self) -> bool {
        self.has_ztunnel || self.variable("PILOT_ENABLE_AMBIENT") == Some("true")
    }

    /// Returns the value that [`TRUSTED_NODE_ACCOUNTS`] needs, if istiod would refuse this mesh's node proxies.
    pub fn needed_node_accounts(&self) -> Option<String> {
        if self.istiod.is_none() || self.external_ca_address().is_some() {
            return None;
        }
        let listed = self.variable(TRUSTED_NODE_ACCOUNTS).unwrap_or_default();
        let accounts: Vec<_> = listed.split(',').filter(|account| !account.is_empty()).collect();
        (!accounts.contains(&NODE_ACCOUNT)).then(|| [accounts, vec![NODE_ACCOUNT]].concat().join(","))
    }

    /// Returns a variable of istiod's environment.
    fn variable(&self, name: &str) -> Option<&'a str> {
        let containers = list_at(self.istiod?, "/spec/template/spec/containers");
        let mut variables = containers.iter().flat_map(|container| list_at(container, "/env"));
        variables.find(|variable| text_at(variable, "/name") == name)?.get("value")?.as_str()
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
