//! Pure: the value `meshConfig`, in the configuration of control.

use anyhow::{Context, Result, anyhow};
use isthmus_core::telemetry::MeshConfig;
use serde_json::json;

use super::{Manifest, Setting, merge, replace_in_config};

pub(super) const NAME: &str = "meshConfig";
/// The line of `control.yaml` that it follows.
const PREVIOUS_LINE: &str = "kubernetes: {namespace: isthmus-system}";

/// Merges its settings and checks them, because control does not start with invalid ones. Returns the result.
pub(super) fn set(objects: &mut [Manifest], settings: &[Setting]) -> Result<MeshConfig> {
    let mut value = json!({});
    for setting in settings.iter().filter(|setting| setting.name() == NAME) {
        match (setting.key.as_str(), setting.value.parse::<bool>()) {
            ("meshConfig.enableTracing", Ok(is_on)) => merge(&mut value, json!({ "enableTracing": is_on })),
            ("meshConfig.disableShadowHostSuffix", Ok(is_on)) => {
                merge(&mut value, json!({ "disableShadowHostSuffix": is_on }));
            }
            ("meshConfig.istioGatewayNames", Ok(is_on)) => merge(&mut value, json!({ "istioGatewayNames": is_on })),
            ("meshConfig.defaultConfig.gatewayTopology.numTrustedProxies", _) => {
                let count: u32 = setting.value.parse().with_context(|| format!("{} must be a number", setting.key))?;
                merge(&mut value, json!({ "defaultConfig": { "gatewayTopology": { "numTrustedProxies": count } } }));
            }
            ("meshConfig.trustDomainAliases", _) => {
                let names = setting.value.split(['{', '}', '[', ']', '"', ',', ' ']).filter(|name| !name.is_empty());
                merge(&mut value, json!({ "trustDomainAliases": names.collect::<Vec<_>>() }));
            }
            _ => merge(&mut value, setting.to_json()?),
        }
    }
    if value == json!({}) {
        return Ok(MeshConfig::default());
    }
    let config: MeshConfig = serde_json::from_value(value.clone()).context("meshConfig is invalid")?;
    config.validate().map_err(|(field, reason)| anyhow!("meshConfig.{field}: {reason}"))?;
    let text = value.to_string().replace("${", "$${");
    replace_in_config(objects, PREVIOUS_LINE, &format!("{PREVIOUS_LINE}\nmesh_config: {text}"))?;
    Ok(config)
}
