//! A `v1` ConfigMap, which has root certificates or the parameters of Gateways.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

/// The entry with root certificates in PEM.
pub const ROOTS: &str = "ca.crt";
/// The entries with patches of the objects that are created for a Gateway, as in Istio.
pub const PATCHES: [&str; 5] =
    ["serviceAccount", "deployment", "service", "horizontalPodAutoscaler", "podDisruptionBudget"];
/// The label that names the GatewayClass for whose Gateways a ConfigMap has patches.
pub const CLASS_LABEL: &str = "gateway.istio.io/defaults-for-class";

/// Returns true for the ConfigMap with Istio's `meshConfig`, which is named `istio` or `istio-REVISION`.
pub fn is_mesh_config_of_istio(name: &str, has_entry: impl Fn(&str) -> bool) -> bool {
    (name == "istio" || name.starts_with("istio-")) && has_entry("mesh")
}

/// What the mesh reads of a ConfigMap.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct ConfigMap {
    /// Its entries. In a file, those of applications need not be texts.
    pub data: BTreeMap<String, Value>,
}

impl ConfigMap {
    /// Returns its root certificates; empty if it has none.
    #[must_use]
    pub fn roots(&self) -> &str {
        self.data.get(ROOTS).and_then(Value::as_str).unwrap_or_default()
    }
}
