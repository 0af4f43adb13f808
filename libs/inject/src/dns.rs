//! The switches by which a pod keeps the sidecar out of its name resolution.

use serde_json::Value;

use crate::{
    annotation::{Annotations, Bool, Key},
    names::{ISTIO_PROXY_CONTAINER, PROXY_CONFIG},
    pod::name,
};

pub(crate) const CAPTURE: Key = Key::isthmus("captureDNS");
const AUTOMATIC_ADDRESSES: Key = Key::isthmus("automaticAddresses");
/// The beginnings of the variables that the sidecar itself reads.
const SIDECAR_VARIABLES: [&str; 2] = ["ISTHMUS_", "SSL_CERT_"];

/// What the sidecar does for the names that its application resolves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Dns {
    /// If false, queries go straight to the pod's nameservers.
    pub is_captured: bool,
    /// If false, the hosts of ServiceEntries get no automatic addresses.
    pub has_automatic_addresses: bool,
}

/// The same switches as Istio's variables, in `proxyMetadata` or in the environment of the container `istio-proxy`.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Variables {
    capture: Option<bool>,
    auto_allocate: Option<bool>,
}

impl Variables {
    /// Reads the field `proxyMetadata`. Returns a sentence for each variable that has no effect.
    pub(crate) fn read_metadata(&mut self, metadata: &serde_json::Map<String, Value>) -> Vec<String> {
        let unsupported = metadata.iter().filter(|(name, value)| !self.set(name, value));
        let warning =
            |(name, value)| format!("{PROXY_CONFIG}: proxyMetadata.{name}: {value} is not supported by this mesh");
        unsupported.map(warning).collect()
    }

    /// Reads the environment of the container `istio-proxy`, which takes precedence over `proxyMetadata`. Returns a
    /// sentence for each variable that has no effect.
    pub(crate) fn read_environment(&mut self, container: &Value) -> Vec<String> {
        let mut warnings = vec![];
        for variable in container.get("env").and_then(Value::as_array).into_iter().flatten() {
            let name = name(variable);
            let is_read_by_sidecar = SIDECAR_VARIABLES.iter().any(|start| name.starts_with(start));
            if !is_read_by_sidecar && !self.set(name, variable.get("value").unwrap_or(&Value::Null)) {
                warnings
                    .push(format!("container {ISTIO_PROXY_CONTAINER}: variable {name} is not supported by this mesh"));
            }
        }
        warnings
    }

    /// Returns true if the sidecar does what the variable says.
    fn set(&mut self, name: &str, value: &Value) -> bool {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_ascii_lowercase);
        // Istio reads a switch as Go does.
        let is_on = match text.as_str() {
            "true" | "t" | "1" => true,
            "false" | "f" | "0" => false,
            _ => return false,
        };
        match name {
            "ISTIO_META_DNS_CAPTURE" => self.capture = Some(is_on),
            "ISTIO_META_DNS_AUTO_ALLOCATE" => self.auto_allocate = Some(is_on),
            // A proxy that drains always ends with its last connection.
            "EXIT_ON_ZERO_ACTIVE_CONNECTIONS" => return is_on,
            _ => return false,
        }
        true
    }
}

impl Dns {
    pub(crate) fn from_annotations(annotations: &mut Annotations<'_>, variables: Variables) -> Self {
        let mut read =
            |key, variable: Option<bool>| annotations.read(key).map(|Bool(on)| on).or(variable).unwrap_or(true);
        let is_captured = read(CAPTURE, variables.capture);
        let wants_addresses = read(AUTOMATIC_ADDRESSES, variables.auto_allocate);
        // An application that does not ask the sidecar would never learn an automatic address.
        Self { is_captured, has_automatic_addresses: is_captured && wants_addresses }
    }
}
