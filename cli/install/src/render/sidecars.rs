//! Pure: defaults of sidecars, in `mesh.yaml`. There each has a line of its own: its name, then a value as JSON.

use anyhow::{Context, Result, bail};
use isthmus_inject::names::ISTIO_PROXY_CONTAINER;
use serde_json::{Value, json};

use super::{Manifest, Setting, array_items_mut, find_mut, merge, replace_in_config, set_at};

pub(super) fn set(objects: &mut [Manifest], field: &str, setting: &Setting) -> Result<()> {
    let value = setting.value.as_str();
    match field.split_once('.') {
        None if field == "resources" => {
            let amounts = setting.to_json()?;
            edit_line(objects, field, |value| {
                merge(value, amounts);
                Ok(())
            })
        }
        Some((proxy, "traffic")) => {
            let traffic = setting.to_json()?;
            edit_line(objects, proxy, |value| {
                merge(value, json!({ "traffic": traffic }));
                Ok(())
            })
        }
        Some((proxy, "concurrency")) => {
            edit_line(objects, proxy, |object| set_at(object, &["concurrency"], json!(value.parse::<u32>()?)))
        }
        Some((proxy, switch)) => {
            if (switch, value) == ("istioNames", "true") {
                rename_proxy_containers(objects)?;
            }
            edit_line(objects, proxy, |object| set_at(object, &[switch], json!(value == "true")))
        }
        None => bail!("injection.{field} does not occur in the base manifests"),
    }
}

/// Gives the containers of the ingress, the egress gateway and the cluster proxy the name of Istio's, if they are installed.
fn rename_proxy_containers(objects: &mut [Manifest]) -> Result<()> {
    for name in ["isthmus-ingress", "isthmus-egress", "isthmus-cluster-proxy"] {
        let Ok(Manifest { document, .. }) = find_mut(objects, "Deployment", name) else { continue };
        for container in array_items_mut(document, "/spec/template/spec/containers") {
            set_at(container, &["name"], json!(ISTIO_PROXY_CONTAINER))?;
        }
    }
    Ok(())
}

/// Changes the JSON value in the line of this name.
fn edit_line(objects: &mut [Manifest], name: &str, change: impl FnOnce(&mut Value) -> Result<()>) -> Result<()> {
    let config_map = &find_mut(objects, "ConfigMap", "isthmus")?.document;
    let file = config_map.pointer("/data/mesh.yaml").and_then(Value::as_str).unwrap_or_default();
    let start = format!("{name}: {{");
    let found = file.lines().map(str::trim).find(|line| line.starts_with(&start));
    let line = found.with_context(|| format!("mesh.yaml of the base manifests has no {name}"))?.to_owned();
    let (_, text) = line.split_once(": ").unwrap_or_default();
    let mut value: Value =
        serde_json::from_str(text).with_context(|| format!("{name} in mesh.yaml of the base manifests is not JSON"))?;
    change(&mut value)?;
    replace_in_config(objects, &line, &format!("{name}: {value}"))
}
