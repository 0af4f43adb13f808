//! Pure: the Service of control's DNS server, and control's permission and setting for the ConfigMap of CoreDNS.

use anyhow::Result;
use isthmus_kubernetes::coredns::{CorednsConfig, SERVICE};
use serde_json::json;

use super::{Manifest, Setting, array_items_mut, find_mut, is_workload, permissions, set_at};
use crate::manifests;

/// Applies the settings.
pub(super) fn set(objects: &mut Vec<Manifest>, settings: &[Setting]) -> Result<()> {
    let value = |key: &str| settings.iter().find(|setting| setting.key == key).map(|setting| setting.value.clone());
    if let Some(address) = value("dns.clusterIP") {
        set_at(&mut find_mut(objects, "Service", SERVICE)?.document, &["spec", "clusterIP"], json!(address))?;
    }
    if value("dns.coredns.enabled").as_deref() != Some("true") {
        return Ok(());
    }
    let default = CorednsConfig::default();
    let config = CorednsConfig {
        namespace: value("dns.coredns.namespace").unwrap_or(default.namespace),
        config_map: value("dns.coredns.configMap").unwrap_or(default.config_map),
        key: value("dns.coredns.key").unwrap_or(default.key),
    };
    let position = objects.iter().position(is_workload).unwrap_or(objects.len());
    objects.splice(position..position, role_and_binding(&config)?);
    permissions::add_to_section(objects, &format!("coredns: {}", json!(config)))
}

fn role_and_binding(config: &CorednsConfig) -> Result<Vec<Manifest>> {
    let mut objects = manifests::coredns_permissions()?;
    for Manifest { reference, document } in &mut objects {
        reference.namespace = Some(config.namespace.clone());
        set_at(document, &["metadata", "namespace"], json!(config.namespace))?;
        // The first rule of the Role is the one for writing.
        if let Some(rule) = array_items_mut(document, "/rules").next() {
            set_at(rule, &["resourceNames"], json!([config.config_map]))?;
            if config.is_imported() {
                set_at(rule, &["verbs"], json!(["get", "patch", "create"]))?;
            }
        }
    }
    Ok(objects)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dns_zone;

    #[test]
    fn control_may_write_only_the_config_map_that_its_configuration_names() {
        let settings = ["enabled=true", "namespace=dns", "configMap=coredns-custom", "key=isthmus.server"]
            .map(|text| format!("dns.coredns.{text}").parse().unwrap());
        let mut objects = manifests::all().unwrap();
        assert_eq!(dns_zone::configured(&find_mut(&mut objects, "ConfigMap", "isthmus").unwrap().document), None);
        set(&mut objects, &settings).unwrap();
        let config = dns_zone::configured(&find_mut(&mut objects, "ConfigMap", "isthmus").unwrap().document).unwrap();
        assert_eq!(config.reference().to_string(), "ConfigMap dns/coredns-custom");
        assert_eq!(config.key, "isthmus.server");
        let role = find_mut(&mut objects, "Role", "isthmus-control-coredns").unwrap();
        assert_eq!(role.reference.namespace.as_deref(), Some("dns"));
        assert_eq!(role.document["rules"][0]["resourceNames"], json!(["coredns-custom"]));
        assert_eq!(role.document["rules"][1]["verbs"], json!(["get"]));
    }
}
