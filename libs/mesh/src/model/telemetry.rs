//! The telemetry configuration in the feed. A sidecar gets that of the mesh and that of its own namespace.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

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

/// Returns a dump of resources without private keys and the values of the headers for collectors, which are often API keys.
#[must_use]
pub fn without_secrets(mut dump: Value) -> Value {
    hide_secrets(&mut dump);
    dump
}

fn hide_secrets(value: &mut Value) {
    match value {
        Value::Object(header) if ["envName", "value"].iter().all(|key| header.contains_key(*key)) => {
            drop(header.insert("value".into(), "REDACTED".into()))
        }
        Value::Object(pem) if ["chain", "private_key"].iter().all(|key| pem.contains_key(*key)) => {
            // Some tools write the key into the file of the certificate too.
            pem.values_mut().for_each(|value| *value = "REDACTED".into())
        }
        // A key set may have shared secrets.
        Value::Object(keys) if keys.get("jwks").is_some_and(Value::is_string) => {
            drop(keys.insert("jwks".into(), "REDACTED".into()))
        }
        // The URL of an HTTP proxy may have a password.
        Value::Object(urls) if urls.contains_key("httpsProxy") => {
            let with_user = urls.values_mut().filter(|url| url.as_str().is_some_and(|url| url.contains('@')));
            with_user.for_each(|url| *url = "REDACTED".into())
        }
        Value::Object(fields) => fields.values_mut().for_each(hide_secrets),
        Value::Array(items) => items.iter_mut().for_each(hide_secrets),
        _ => {}
    }
}
