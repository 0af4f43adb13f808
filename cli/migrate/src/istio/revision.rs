//! Reads the settings of one revision of Istio as its istiod does. A revision is given by its ConfigMap.

use anyhow::{Context, Result};
use isthmus_access::json::{list_at, text_at};
use serde_json::{Map, Value};

use crate::objects::{Objects, name_of, namespace_of, title};

pub fn istiod_of<'a>(objects: &'a Objects, revision: &Value) -> Option<&'a Value> {
    objects.find("Deployment", namespace_of(revision), &name_of(revision).replacen("istio", "istiod", 1))
}

/// Returns a variable of istiod's environment, also if it comes from a ConfigMap.
pub fn variable<'a>(objects: &'a Objects, istiod: &'a Value, name: &str) -> Option<&'a str> {
    let entry =
        |map: &str, key: &str| objects.find("ConfigMap", namespace_of(istiod), map)?.get("data")?.get(key)?.as_str();
    let containers = list_at(istiod, "/spec/template/spec/containers");
    // Of several definitions, the last one counts.
    let mut variables = containers.iter().flat_map(|container| list_at(container, "/env"));
    let Some(variable) = variables.rfind(|variable| text_at(variable, "/name") == name) else {
        let mut sources = containers.iter().flat_map(|container| list_at(container, "/envFrom")).rev();
        return sources
            .find_map(|one| entry(text_at(one, "/configMapRef/name"), name.strip_prefix(text_at(one, "/prefix"))?));
    };
    match variable.pointer("/valueFrom/configMapKeyRef") {
        Some(source) => entry(text_at(source, "/name"), text_at(source, "/key")),
        None => variable.get("value")?.as_str(),
    }
}

/// Returns the ConfigMap in which the users of a managed Istio, such as that of AKS, keep their settings.
pub fn shared_config_map<'a>(objects: &'a Objects, revision: &Value) -> Option<&'a Value> {
    let name = variable(objects, istiod_of(objects, revision)?, "SHARED_MESH_CONFIG")?;
    objects.find("ConfigMap", namespace_of(revision), name).filter(|_| name != name_of(revision))
}

/// Returns the `meshConfig` in force. The fields of the revision replace the shared ones, except for four that merge.
///
/// # Errors
/// Fails if one of the two is not a YAML mapping.
pub fn mesh_config(objects: &Objects, revision: &Value) -> Result<Map<String, Value>> {
    let shared = shared_config_map(objects, revision).map(|shared| read_entry(shared, "mesh"));
    let mut config = shared.transpose()?.unwrap_or_default();
    for (field, value) in read_entry(revision, "mesh")? {
        match (field.as_str(), config.entry(field.clone()).or_insert(Value::Null), value) {
            ("defaultConfig" | "defaultProviders", Value::Object(shared), Value::Object(own)) => shared.extend(own),
            ("extensionProviders" | "trustDomainAliases", Value::Array(shared), Value::Array(own)) => {
                shared.retain(|old| {
                    own.iter().all(|new| new.get("name").unwrap_or(new) != old.get("name").unwrap_or(old))
                });
                shared.extend(own);
            }
            (_, _, Value::Null) => {}
            (_, shared, own) => *shared = own,
        }
    }
    Ok(config)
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
