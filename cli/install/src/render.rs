//! Pure: the objects of a release. They are those of the chart, with the installer's label and its record.

use anyhow::{Context, Result, anyhow, ensure};
use isthmus_access::injection::injection_values;
use isthmus_chart::{
    settings,
    values::{self, merge},
};
use isthmus_mesh::{name::SYSTEM_NAMESPACE, telemetry::MeshConfig};
use serde_json::{Value, json};

use crate::{
    image::Image,
    manifests::{self, Manifest},
    release::{FIELD_MANAGER, RELEASE_ANNOTATION, Release},
};

/// The API server's limit for the annotations of an object.
const MAX_ANNOTATIONS_KIB: usize = 256;

/// Returns the objects of a release. With `owns_namespace`, the namespace gets the label that lets an uninstall delete
/// it.
///
/// # Errors
/// If names or settings are invalid together.
pub fn manifests(release: &Release, owns_namespace: bool) -> Result<Vec<Manifest>> {
    let mut given = settings::to_values(&release.settings);
    merge(&mut given, &json!({ "cluster": { "name": release.cluster }, "mesh": { "domain": release.mesh } }));
    merge(&mut given, &json!({ "image": Image::parse(&release.image) }));
    let effective = values::with_defaults(&given);
    check_mesh_config(&effective)?;
    let record = record(release)?;
    let label = json!({ "metadata": { "labels": { "app.kubernetes.io/managed-by": FIELD_MANAGER } } });
    let mut objects = manifests::with_values(&given)?;
    for Manifest { reference, document } in &mut objects {
        match (reference.kind.kind.as_str(), reference.name.as_str()) {
            ("Namespace", SYSTEM_NAMESPACE) => {
                set_pod_security(document, &effective);
                if owns_namespace {
                    merge(document, &label);
                }
            }
            // `istio-system` gets no label or annotation, so that nothing takes it for the mesh's own and deletes it.
            ("Namespace", name) => {
                *document = json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": name } });
            }
            ("ConfigMap", "isthmus") => {
                injection_values(document).map_err(|reason| anyhow!("invalid names or settings: {reason}"))?;
                merge(document, &json!({ "metadata": { "annotations": { RELEASE_ANNOTATION: record } } }));
                merge(document, &label);
            }
            _ => merge(document, &label),
        }
    }
    Ok(objects)
}

/// Checks what the schema leaves open, because control does not start with an invalid `meshConfig`.
fn check_mesh_config(values: &Value) -> Result<()> {
    let Some(value) = values.get("meshConfig") else { return Ok(()) };
    let config: MeshConfig = serde_json::from_value(value.clone()).context("meshConfig is invalid")?;
    config.validate().map_err(|(field, reason)| anyhow!("meshConfig.{field}: {reason}"))
}

fn record(release: &Release) -> Result<String> {
    let record = serde_json::to_string(release)?;
    ensure!(
        RELEASE_ANNOTATION.len() + record.len() <= MAX_ANNOTATIONS_KIB << 10,
        "the values exceed the {MAX_ANNOTATIONS_KIB} KiB of the annotation that records them; shorten them, or use Helm"
    );
    Ok(record)
}

/// Gives the namespace the Pod Security Standard `privileged` if it needs it. No other allows the node agent, or ports
/// of nodes.
fn set_pod_security(namespace: &mut Value, values: &Value) {
    let is_on = |name| values::get(values, name) == Some(&Value::Bool(true));
    let has_host_ports = values::get(values, "gateway.exposure").is_some_and(|exposure| exposure == "HostPort");
    if has_host_ports || ["control.hostNetwork", "node.enabled", "ambient.enabled"].into_iter().any(is_on) {
        for label in ["pod-security.kubernetes.io/enforce", "pod-security.kubernetes.io/warn"] {
            merge(namespace, &json!({ "metadata": { "labels": { label: "privileged" } } }));
        }
    }
}

#[cfg(test)]
mod tests;
