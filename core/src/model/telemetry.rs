//! The telemetry configuration in the feed. A sidecar gets that of the mesh and that of its own namespace.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::telemetry::{MeshConfig, spec::TelemetrySpec};

/// The telemetry configuration of the mesh or of one namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Telemetry {
    /// `None`: it is for all namespaces.
    pub namespace: Option<String>,
    /// The providers. Only the resource for all namespaces has them.
    pub config: Option<MeshConfig>,
    /// The object without a selector.
    pub general: Option<TelemetrySpec>,
    /// The objects with a selector, oldest first.
    pub selective: Vec<TelemetrySpec>,
}

impl Telemetry {
    /// Returns the key of the resource for a namespace, or for all.
    #[must_use]
    pub fn key(namespace: Option<&str>) -> String {
        format!("telemetry/{}", namespace.unwrap_or("*"))
    }

    /// Returns the objects for a workload with these labels, the wider one first.
    pub fn specs_for(&self, labels: &BTreeMap<String, String>) -> impl Iterator<Item = &TelemetrySpec> {
        self.general.iter().chain(self.selective.iter().find(|spec| spec.selector.selects(labels)))
    }
}
