//! A tier of a policy: its clusters and their weights.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{name::ClusterName, selector::PropertySelector};

/// A tier. It has exactly one of the selectors.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct TierSpec {
    /// The name for display.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Selects clusters by their properties (KEP-5939).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub property_selector: Option<PropertySelector>,
    /// Selects clusters by name. `@SameAsImporter@` is the importing cluster.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub clusters: Vec<String>,
    /// Selects clusters by region. `@SameAsImporter@` is the region of the importing cluster.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub regions: Vec<String>,
    /// Selects all clusters that are in no earlier tier. Each becomes a tier of its own, in the order of round trips.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub nearest: bool,
    /// Weights by cluster; the default is 1. A cluster with weight 0 is tried only after all clusters with a weight, of
    /// any tier, have failed.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub weights: BTreeMap<ClusterName, u32>,
}

impl TierSpec {
    pub(super) fn validation_error(&self) -> Option<(String, String)> {
        let selectors =
            [self.property_selector.is_some(), !self.clusters.is_empty(), !self.regions.is_empty(), self.nearest];
        if selectors.iter().filter(|is_set| **is_set).count() != 1 {
            let reason = "a tier needs exactly one of propertySelector, clusters, regions and nearest";
            return Some((String::new(), reason.into()));
        }
        let error = self.property_selector.as_ref().and_then(PropertySelector::validation_error);
        error.map(|(field, reason)| {
            let dot = if field.is_empty() { "" } else { "." };
            (format!(".propertySelector{dot}{field}"), reason)
        })
    }
}
