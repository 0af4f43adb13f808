//! The public zones that ingresses serve.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A zone that is delegated to the ingresses of some clusters.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct PublicZone {
    /// Its name, without a final dot.
    pub zone: String,
    /// How long resolvers may keep an answer.
    pub ttl_ms: u64,
    /// One for each listed cluster.
    pub name_servers: Vec<NameServer>,
    /// Its names.
    pub names: Vec<PublicName>,
}

/// The ingress of a listed cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct NameServer {
    /// The cluster.
    pub cluster: String,
    /// The name in its NS record.
    pub name: String,
    /// The addresses that visitors get for it, or the name of its load balancer. It is empty if the cluster has published none.
    pub addresses: Vec<String>,
}

/// A name in a public zone.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct PublicName {
    /// The whole name.
    pub name: String,
    /// The host whose health decides.
    pub host: String,
    /// What each listed cluster does with it.
    pub clusters: Vec<PublicNameCluster>,
}

/// One listed cluster, for one name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct PublicNameCluster {
    /// The cluster.
    pub cluster: String,
    /// Whether it serves the name.
    pub state: PublicNameState,
    /// The part of its own answers that name it, while it serves.
    pub share_ratio: f64,
    /// Why it does not serve all of its visitors; else empty.
    pub reason: String,
}

/// Whether a cluster serves a public name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum PublicNameState {
    /// Its ingress names itself, in at least some answers.
    Serving,
    /// A drain or a drill has moved all of its visitors.
    Drained,
    /// Its ingress cannot serve the host.
    Failing,
    /// It is down, or none of its ingresses answers for the name.
    Silent,
    /// Its control plane does not report. Its ingress may well serve.
    #[default]
    #[serde(other)]
    Unknown,
}
