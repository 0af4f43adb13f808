//! The answer of `GET events`.

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};

/// A severity, lowest first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// All is well.
    Ok,
    /// A normal change.
    #[default]
    Info,
    /// Planned work, or a recovery.
    Notice,
    /// Something has failed, and requests are served.
    Warning,
    /// Requests are lost.
    Critical,
}

/// What an event is about.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum EventKind {
    /// The health of a cluster or a link.
    #[default]
    Health,
    /// The requests of a service have moved, or have nowhere to go.
    Failover,
    /// A drain, an evacuation, a pin or a drill.
    Operation,
    /// A policy was created, edited or deleted.
    Policy,
    /// A new version of a service runs.
    Deploy,
    /// A root certificate has changed.
    Trust,
    /// A member or a join token.
    Federation,
    /// Configuration is rejected.
    Config,
}

/// Something that happened in the mesh.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Event {
    /// When it began.
    pub at_ms: u64,
    /// When it ended. Absent for a moment; `null` while it goes on.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "present")]
    pub until_ms: Option<Option<u64>>,
    /// What it is about.
    pub kind: EventKind,
    /// Its severity; never `ok`.
    pub level: Level,
    /// What happened.
    pub text: String,
    /// The reason.
    pub why: String,
    /// Who did it.
    pub by: Option<String>,
    /// The cluster that it concerns.
    pub cluster: Option<String>,
    /// The service that it concerns.
    pub service: Option<String>,
    /// A short label for plots; `null` if plots leave it out.
    pub mark: Option<String>,
}

/// Tells a `null` from an absent field.
fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Option<u64>>, D::Error> {
    Option::deserialize(deserializer).map(Some)
}
