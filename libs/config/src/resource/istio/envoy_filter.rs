//! The kind EnvoyFilter. Its patches are parts of Envoy's configuration, which the compiler translates or refuses.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

use super::script;

/// Patches of one object.
const MAX_PATCHES: usize = 128;

/// `spec` of an EnvoyFilter.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct EnvoyFilterSpec {
    /// The workloads that it is for. Empty: all.
    pub workload_selector: Selector,
    /// The Gateways of the Gateway API that it is for.
    pub target_refs: Vec<Value>,
    /// The patches.
    pub config_patches: Vec<Value>,
    /// Objects with a lower one are applied first.
    pub priority: i32,
}

/// Selects workloads.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Selector {
    /// The labels that a workload must have.
    pub labels: BTreeMap<String, String>,
}

impl EnvoyFilterSpec {
    pub(crate) fn validation_errors(&self) -> Vec<(String, String)> {
        let count = self.config_patches.len();
        if count > MAX_PATCHES {
            let reason = format!("it has {count} patches, and the limit is {MAX_PATCHES}; divide them among objects");
            return vec![("spec.configPatches".into(), reason)];
        }
        let mut errors = vec![];
        for (index, patch) in self.config_patches.iter().enumerate() {
            script::find_faults(patch, &mut format!("spec.configPatches[{index}]"), false, &mut errors);
        }
        errors
    }
}
