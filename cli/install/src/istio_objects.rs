//! Finds what `isthmus upgrade` and `isthmus check` say about a cluster's objects without asking control: the objects
//! whose reach differs from that in earlier releases, and the objects of kinds that the mesh does not support.

use anyhow::Result;
use isthmus_access::json::text_at;
use isthmus_chart::settings::Setting;
use isthmus_config::{
    compile::root_changes::{self, RootChange},
    resource::{parse_documents, read_documents},
};
use isthmus_kubernetes::kubectl::{dynamic::DynamicClient, reference::ObjectKind};
use isthmus_mesh::telemetry::MeshConfig;
use serde_json::Value;

#[doc(hidden)]
#[allow(deprecated)]
pub use crate::compat::authorizers::refused_authorizers;

/// An API group, a kind, and versions of which every CRD of that kind serves at least one.
type VersionedKind = (&'static str, &'static str, &'static [&'static str]);

const NETWORKING: &str = "networking.istio.io";
const GATEWAY_API: &str = "gateway.networking.k8s.io";
pub(crate) const ENVOY_FILTER: VersionedKind = (NETWORKING, "EnvoyFilter", &["v1alpha3"]);
pub(crate) const TRAFFIC_EXTENSION: VersionedKind = ("extensions.istio.io", "TrafficExtension", &["v1alpha1"]);
const SERVICE_ENTRY: VersionedKind = (NETWORKING, "ServiceEntry", &["v1", "v1alpha3"]);
/// The kinds that have a mesh-wide form. Security policies are missing, because their root namespaces have not changed.
const MESH_WIDE_KINDS: [VersionedKind; 9] = [
    (NETWORKING, "VirtualService", &["v1", "v1alpha3"]),
    (NETWORKING, "DestinationRule", &["v1", "v1alpha3"]),
    (NETWORKING, "Sidecar", &["v1", "v1alpha3"]),
    ENVOY_FILTER,
    ("telemetry.istio.io", "Telemetry", &["v1", "v1alpha1"]),
    (GATEWAY_API, "HTTPRoute", &["v1"]),
    (GATEWAY_API, "GRPCRoute", &["v1"]),
    (GATEWAY_API, "TLSRoute", &["v1", "v1alpha2"]),
    (GATEWAY_API, "TCPRoute", &["v1", "v1alpha2"]),
];
/// The webhook warns of these kinds when they are applied, but not of the objects that are there already.
const UNSUPPORTED_KINDS: [VersionedKind; 3] = [
    ("extensions.istio.io", "WasmPlugin", &["v1alpha1"]),
    (NETWORKING, "ProxyConfig", &["v1beta1"]),
    (NETWORKING, "WorkloadGroup", &["v1", "v1alpha3"]),
];

/// Returns `meshConfig.rootNamespace` of an installation's settings. The last setting counts.
pub fn root_namespace_of_settings(settings: &[Setting]) -> Option<String> {
    let mut of_config = settings.iter().rev().filter(|setting| setting.name() == "meshConfig");
    of_config.find_map(|setting| Some(setting.to_json().get("rootNamespace")?.as_str()?.to_owned()))
}

/// Returns `meshConfig.rootNamespace` of the ConfigMap `isthmus`.
pub fn root_namespace_of_config_map(config_map: &Value) -> Option<String> {
    let control: Value = serde_saphyr::from_str(text_at(config_map, "/data/control.yaml")).ok()?;
    Some(control.pointer("/mesh_config/rootNamespace")?.as_str()?.to_owned())
}

/// Returns the objects that reach other proxies than in earlier releases.
///
/// # Errors
/// If a kind cannot be listed.
pub async fn root_changes(client: &DynamicClient, root_namespace: Option<String>) -> Result<Vec<RootChange>> {
    let config = MeshConfig { root_namespace, ..MeshConfig::default() };
    let mut documents = list(client, SERVICE_ENTRY, None).await?;
    for namespace in root_changes::namespaces(&config) {
        for kind in MESH_WIDE_KINDS {
            documents.extend(list(client, kind, Some(&namespace)).await?);
        }
    }
    // An invalid object has no effect in any namespace.
    let objects = documents.iter().flat_map(|document| parse_documents("", &document.to_string())).flatten();
    Ok(root_changes::find(&objects.collect::<Vec<_>>(), &config))
}

/// Returns each object of an unsupported kind as `Kind namespace/name`, with what happens without it.
///
/// # Errors
/// If a kind cannot be listed.
pub async fn unsupported(client: &DynamicClient) -> Result<Vec<(String, String)>> {
    let mut found = vec![];
    for kind in UNSUPPORTED_KINDS {
        for object in list(client, kind, None).await? {
            let text = object.to_string();
            for document in read_documents("", &text, "default") {
                let name = format!("{} {}/{}", document.kind, document.namespace, document.name);
                found.extend(document.errors.into_iter().next().map(|error| (name, error.reason)));
            }
        }
    }
    Ok(found)
}

pub(crate) async fn list(
    client: &DynamicClient,
    (group, kind, versions): VersionedKind,
    namespace: Option<&str>,
) -> Result<Vec<Value>> {
    for version in versions {
        // A version that is not served has no objects.
        let objects = client.list(&ObjectKind::new(&format!("{group}/{version}"), kind), namespace, "").await?;
        if !objects.is_empty() {
            return Ok(objects);
        }
    }
    Ok(vec![])
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_root_namespace_comes_from_the_settings_or_from_the_configuration_of_control() {
        for setting in ["meshConfig.rootNamespace=top", r#"meshConfig={"rootNamespace": "top"}"#] {
            let settings = [setting, "meshConfig.accessLogFile=/dev/stdout"].map(|text| text.parse().unwrap());
            assert_eq!(root_namespace_of_settings(&settings).as_deref(), Some("top"));
        }
        let control = "mesh: \"${ISTHMUS_MESH}\"\nmesh_config: {\"rootNamespace\":\"top\"}\n";
        assert_eq!(root_namespace_of_config_map(&json!({"data": {"control.yaml": control}})).as_deref(), Some("top"));
        assert_eq!(root_namespace_of_config_map(&json!({"data": {"control.yaml": "mesh: a"}})), None);
    }
}
