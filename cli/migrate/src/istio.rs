//! Finds Istio's control plane in a cluster, and reads the settings that are in force.

mod revision;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, bail};
use isthmus_access::json::text_at;
use isthmus_config::resource::config_map::is_mesh_config_of_istio;
use isthmus_mesh::{name::SYSTEM_NAMESPACE, selector::LabelSelector};
use serde_json::{Map, Value};

pub use self::revision::mesh_config;
use self::revision::{istiod_of, read_entry, shared_config_map, variable};
use super::objects::{Objects, label, name_of, namespace_of};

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
    /// The `meshConfig` in that ConfigMap, over the shared one.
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
    objects: &'a Objects,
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
        let chart_values = match &injector {
            Some((injector, _)) => Value::Object(read_entry(injector, "values")?),
            None => Value::Null,
        };
        Ok(Self {
            istiod: istiod_of(objects, config_map),
            objects,
            chart_values,
            has_ztunnel: objects.of_kind("DaemonSet").iter().any(is_ztunnel),
            config_map,
            mesh_config: mesh_config(objects, config_map)?,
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

    /// Says why istiod would not see the pods of this mesh's node proxies, and so refuse them.
    pub fn why_nodes_are_unseen(&self) -> Option<String> {
        let selectors = self.mesh_config.get("discoverySelectors")?.as_array().filter(|all| !all.is_empty())?;
        let labels =
            self.objects.find("Namespace", "", SYSTEM_NAMESPACE).and_then(|own| own.pointer("/metadata/labels"));
        let mut labels: BTreeMap<String, String> =
            labels.and_then(|labels| serde_json::from_value(labels.clone()).ok()).unwrap_or_default();
        labels.insert("kubernetes.io/metadata.name".into(), SYSTEM_NAMESPACE.into());
        let selects =
            |one: &Value| serde_json::from_value::<LabelSelector>(one.clone()).is_ok_and(|one| one.selects(&labels));
        (self.external_ca_address().is_none() && !selectors.iter().any(selects)).then(|| {
            format!(
                "Istio's discoverySelectors leave out {SYSTEM_NAMESPACE}, so ambient pods of Isthmus get no certificate from \
                 istiod; give that namespace labels that they select"
            )
        })
    }

    /// Returns a variable of istiod's environment.
    pub fn variable(&self, name: &str) -> Option<&'a str> {
        variable(self.objects, self.istiod?, name)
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
    let shared: Vec<_> = found.iter().filter_map(|config_map| shared_config_map(objects, config_map)).collect();
    found.retain(|config_map| !shared.contains(config_map));
    found.sort_by_key(|config_map| (namespace_of(config_map) != DEFAULT_NAMESPACE, name_of(config_map)));
    found
}
