//! PeerAuthentication (`security.istio.io`): whether workloads accept connections without mutual TLS.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::policy_target::WorkloadSelector;

/// Ports of one object. A proxy prepares its policies once for each.
const MAX_PORTS: usize = 256;

/// `spec` of a PeerAuthentication.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct PeerAuthenticationSpec {
    /// Its workloads. Without labels, those of its namespace, or of the mesh if that is the root namespace.
    pub selector: WorkloadSelector,
    /// The mode of all ports.
    pub mtls: MutualTls,
    /// Exceptions, by the port of the workload and not that of a Service.
    pub port_level_mtls: Option<BTreeMap<String, MutualTls>>,
}

/// `mtls`, or a value of `portLevelMtls`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct MutualTls {
    /// The mode.
    pub mode: Mode,
}

/// What a port accepts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Mode {
    /// As the next wider level says.
    #[default]
    Unset,
    /// Callers are not authenticated.
    Disable,
    /// Plaintext and mutual TLS.
    Permissive,
    /// Only mutual TLS.
    Strict,
}

impl PeerAuthenticationSpec {
    /// Returns the valid items of `portLevelMtls`.
    pub fn ports(&self) -> impl Iterator<Item = (u16, Mode)> {
        self.port_level_mtls.iter().flatten().filter_map(|(port, mtls)| Some((port_number(port)?, mtls.mode)))
    }

    /// Returns the path and the reason of each invalid field, apart from the selector.
    #[must_use]
    pub fn validation_errors(&self) -> Vec<(String, String)> {
        let Some(ports) = &self.port_level_mtls else { return vec![] };
        let reason = if self.selector.match_labels.is_empty() {
            "portLevelMtls requires a selector; select the workloads that have these ports".into()
        } else if !(1..=MAX_PORTS).contains(&ports.len()) {
            format!("it needs 1 to {MAX_PORTS} ports")
        } else if let Some(port) = ports.keys().find(|port| port_number(port).is_none()) {
            format!("`{port:.40}` is not a port; write the number of the workload's port, from 1 to 65535")
        } else {
            return vec![];
        };
        vec![("spec.portLevelMtls".into(), reason)]
    }
}

/// Accepts one spelling of each port, so that two keys cannot give it different modes.
fn port_number(text: &str) -> Option<u16> {
    text.parse().ok().filter(|_| !text.starts_with(['0', '+']))
}
