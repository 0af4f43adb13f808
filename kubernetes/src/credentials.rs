//! Certificates and keys in Secrets and ConfigMaps. All other entries are dropped on arrival. Of the rest, only objects
//! whose name some configuration mentions become documents, so that no other key is compiled or written to disk.

use serde_json::{Map, Value};

use crate::kind::Kind;

/// The entries of a Secret in the layouts of Kubernetes and Istio.
const SECRET_ENTRIES: [&str; 8] = ["tls.crt", "tls.key", "ca.crt", "ca.crl", "cert", "key", "cacert", "crl"];
/// The entries of a ConfigMap with roots.
const CONFIGMAP_ENTRIES: [&str; 1] = ["ca.crt"];
/// The fields that name Secrets or ConfigMaps.
const NAMING_FIELDS: [&str; 6] =
    ["secretName", "credentialName", "credentialNames", "caCertCredentialName", "certificateRefs", "caCertificateRefs"];

/// Reduces the fields of a Secret or ConfigMap to certificates and their keys.
pub(crate) fn retain_certificates(kind: Kind, fields: &mut Map<String, Value>) {
    fields.retain(|field, _| field == "data" || field == "type");
    let Some(data) = fields.get_mut("data").and_then(Value::as_object_mut) else { return };
    let known: &[&str] = if kind == Kind::Secret { &SECRET_ENTRIES } else { &CONFIGMAP_ENTRIES };
    // Many Secrets have a `key` that belongs to no certificate.
    let has_certificate = data.contains_key("cert");
    data.retain(|entry, _| known.contains(&entry.as_str()) && (entry != "key" || has_certificate));
}

/// Returns the names of the Secrets and ConfigMaps that a document may need, without namespaces.
pub(crate) fn mentioned_names(kind: Kind, document: &str) -> Vec<String> {
    let mut names = vec![];
    if matches!(
        kind,
        Kind::IstioGateway
            | Kind::DestinationRule
            | Kind::Sidecar
            | Kind::Ingress
            | Kind::Gateway
            | Kind::BackendTlsPolicy
    ) {
        collect_names(&serde_json::from_str(document).unwrap_or_default(), false, &mut names);
    }
    names
}

fn collect_names(value: &Value, is_name: bool, names: &mut Vec<String>) {
    match value {
        Value::String(text) if is_name => {
            // Istio allows a scheme and a namespace before the name, and looks for roots in a second Secret.
            let name = text.rsplit('/').next().unwrap_or(text);
            names.extend([name.to_owned(), format!("{name}-cacert")]);
        }
        Value::Array(items) => items.iter().for_each(|item| collect_names(item, is_name, names)),
        Value::Object(fields) => {
            for (field, value) in fields {
                collect_names(value, NAMING_FIELDS.contains(&field.as_str()) || (is_name && field == "name"), names);
            }
        }
        _ => {}
    }
}
