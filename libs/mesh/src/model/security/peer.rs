//! Which ports of a workload accept connections without mutual TLS.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

/// A compiled PeerAuthentication.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PeerPolicy {
    /// `namespace/name` of the object.
    pub origin: String,
    /// The labels of its workloads. Empty: it is the default of a namespace or of the mesh.
    pub labels: BTreeMap<String, String>,
    /// `None`: that of the next wider level.
    pub mode: Option<MtlsMode>,
    /// The ports of the workload that have a mode of their own.
    pub ports: Vec<(u16, MtlsMode)>,
}

impl PeerPolicy {
    pub(super) fn mode_of(&self, port: Option<u16>) -> Option<MtlsMode> {
        self.ports.iter().find(|(own, _)| Some(*own) == port).map(|(_, mode)| *mode).or(self.mode)
    }
}

/// What a port accepts from its own cluster. Callers in other clusters always use mutual TLS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum MtlsMode {
    /// Plaintext and mutual TLS, but no caller has an identity.
    Disable,
    /// Plaintext and mutual TLS.
    #[default]
    Permissive,
    /// Only mutual TLS.
    Strict,
}

impl fmt::Display for MtlsMode {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(match self {
            Self::Disable => "DISABLE",
            Self::Permissive => "PERMISSIVE",
            Self::Strict => "STRICT",
        })
    }
}

/// The mode of a port, and where it comes from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Mtls<'a> {
    /// The mode.
    pub mode: MtlsMode,
    /// `namespace/name` of the PeerAuthentication that sets it. `None`: it is the default.
    pub origin: Option<&'a str>,
}
