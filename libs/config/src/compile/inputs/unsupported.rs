//! Reports what an object asks for without effect, as far as the object alone shows that.

use super::located::Located;
use crate::{
    compile::finding::{Finding, Kind},
    resource::{Body, config_map::is_mesh_config_of_istio, istio::metadata_keys, near_misses},
};

pub(super) fn check(located: &Located) -> Vec<Finding> {
    let mut found = metadata_keys::unsupported(&located.object);
    found.extend(near_misses(&located.object).into_iter().map(|miss| (miss.field, miss.reason)));
    let name = &located.object.metadata.name;
    if let Body::ConfigMap(map) = &located.object.body
        && is_mesh_config_of_istio(name, |entry| map.data.contains_key(entry))
    {
        let reason = "Istio's mesh configuration is not read from its ConfigMap; copy the fields that you use into the \
                      value meshConfig, and delete the ConfigMap once Istio is gone";
        found.push(("data.mesh".into(), reason.into()));
    }
    if let Body::MeshConfig(config) = &located.object.body {
        found.extend(config.warnings().into_iter().map(|(field, reason)| (format!("spec.meshConfig.{field}"), reason)));
    }
    found.into_iter().map(|(field, reason)| located.finding(Kind::Unsupported, field, reason)).collect()
}
