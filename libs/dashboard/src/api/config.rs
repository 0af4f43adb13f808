//! The answer of `GET config`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Whether an object is in force, worst first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ConfigState {
    /// It is invalid. Its last valid version, if any, is in force.
    Rejected,
    /// It is valid, and does not have its full effect.
    Waiting,
    /// It has no faults.
    #[default]
    #[serde(rename = "in force")]
    InForce,
}

/// An object of the configuration of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ConfigObject {
    /// Its kind; `File` if no object can be read.
    pub kind: String,
    /// `namespace/name`, or the name of the file.
    pub name: String,
    /// The cluster that has it.
    pub cluster: String,
    /// Whether it is in force.
    pub state: ConfigState,
    /// Its file, or its name at the API server.
    pub source: String,
    /// When control saw it change.
    pub changed_ms: Option<u64>,
    /// When control first saw the version that is in force instead.
    pub last_good_ms: Option<u64>,
    /// Its faults.
    pub faults: Vec<Fault>,
    /// The lines around its first fault.
    pub excerpt: Option<Excerpt>,
    /// What is in force instead.
    pub note: Option<String>,
}

impl ConfigObject {
    /// Returns true if objects of this kind may restrict requests. A file that cannot be read may have any.
    #[must_use]
    pub fn may_protect(kind: &str) -> bool {
        matches!(
            kind,
            "AuthorizationPolicy"
                | "PeerAuthentication"
                | "RequestAuthentication"
                | "BackendTLSPolicy"
                | "FailoverPolicy"
                | "RateLimit"
                | "Sidecar"
                | "DestinationRule"
                | "IstioOperator"
                | "MeshConfig"
                | "MeshCluster"
                | "EnvoyFilter"
                | "TrafficExtension"
                | "WasmPlugin"
                | "File"
        )
    }
}

/// The effect of a fault.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum FaultLevel {
    /// The object is rejected.
    #[default]
    Error,
    /// The object is accepted.
    Warning,
}

/// A fault of an object.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Fault {
    /// Its effect.
    pub level: FaultLevel,
    /// Its line, from 1.
    pub line: Option<u64>,
    /// The path of its field.
    pub field: String,
    /// What is wrong.
    pub reason: String,
    /// What to do; empty if the reason says it.
    pub fix: String,
}

/// Lines of a source.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Excerpt {
    /// The number of the first line.
    pub from: u64,
    /// The lines.
    pub text: String,
}
