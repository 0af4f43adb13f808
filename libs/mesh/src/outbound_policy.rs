//! Istio's `outboundTrafficPolicy`, which both the mesh configuration and Sidecar objects have.

use serde::{Deserialize, Serialize};

/// `outboundTrafficPolicy` of the mesh.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct OutboundPolicy {
    /// The mode of workloads whose Sidecar sets none.
    pub mode: OutboundMode,
}

/// What happens to connections to unknown destinations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum OutboundMode {
    /// They are refused. As in Istio, this is the mode of a policy that names none.
    #[default]
    RegistryOnly,
    /// They are passed through.
    AllowAny,
}
