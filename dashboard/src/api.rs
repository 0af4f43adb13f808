//! The types of `/api/v1`. `schema.json` is generated from them, and the page's types from that.
//!
//! Units are in the names: `_ms` (durations, and Unix milliseconds for moments), `rps` (requests a second), `_ratio`
//! (0 to 1). `null` means not known.

mod config;
mod events;
mod failover;
mod federation;
mod mesh;
mod services;
mod trust;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::{config::*, events::*, failover::*, federation::*, mesh::*, services::*, trust::*};

/// An event of `GET stream`. It has the answers that changed since the last event, each as a whole.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Update {
    /// As `GET mesh`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mesh: Option<Mesh>,
    /// As `GET services`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub services: Option<Vec<Service>>,
    /// As `GET events`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub events: Option<Vec<Event>>,
}

/// The body of each route.
#[derive(JsonSchema)]
#[expect(dead_code, reason = "only its schema is used")]
struct Api {
    mesh: Mesh,
    services: Vec<Service>,
    service: ServiceDetail,
    graph: Graph,
    events: Vec<Event>,
    simulate: Simulation,
    failover: Failover,
    trust: Trust,
    federation: Federation,
    config: Vec<ConfigObject>,
    stream: Update,
}

/// Returns the JSON Schema of the API.
#[must_use]
pub fn schema() -> schemars::Schema {
    schemars::generate::SchemaSettings::draft07().for_serialize().into_generator().into_root_schema_for::<Api>()
}
