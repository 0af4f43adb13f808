//! How a client chooses among localities, and among the endpoints of one.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

use crate::model::is_default;

/// The points of the ring for session affinity, as for a DestinationRule that names no size.
const AFFINITY_RING_SIZE: u32 = 1024;

/// `loadBalancer` of a DestinationRule.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LoadBalancer {
    /// The choice of an endpoint.
    #[serde(default, skip_serializing_if = "is_default")]
    pub algorithm: Algorithm,
    /// Less traffic for new endpoints.
    #[serde(default, skip_serializing_if = "is_default")]
    pub warmup: Option<Warmup>,
    /// `None`: the client's zone, its region, its cluster, then other clusters as control decides.
    #[serde(default, skip_serializing_if = "is_default")]
    pub locality: Option<Box<LocalitySetting>>,
    /// If true, a client uses only the endpoints on its own node (`internalTrafficPolicy: Local` of the Service).
    #[serde(default, skip_serializing_if = "is_default")]
    pub node_local: bool,
    /// True if the algorithm is that of `sessionAffinity: ClientIP`, and not that of a DestinationRule.
    #[serde(default, skip_serializing_if = "is_default")]
    pub session_affinity: bool,
}

impl LoadBalancer {
    /// Keeps each client address with one endpoint, for `sessionAffinity: ClientIP` of a Service.
    pub fn set_session_affinity(&mut self) {
        let table = HashTableKind::Ring(AFFINITY_RING_SIZE);
        self.algorithm = Algorithm::Hash(Box::new(ConsistentHash { key: HashKey::SourceAddress, table }));
        self.session_affinity = true;
    }
}

/// The choice of an endpoint within a priority.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Algorithm {
    /// The less busy of two random ones.
    #[default]
    LeastRequest,
    /// Each in turn.
    RoundRobin,
    /// A random one.
    Random,
    /// The one whose address the client called.
    Passthrough,
    /// The same one for the same key.
    Hash(Box<ConsistentHash>),
}

/// Consistent hashing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsistentHash {
    /// What is hashed. A request without it goes to a random endpoint.
    pub key: HashKey,
    /// How hashes map to endpoints.
    pub table: HashTableKind,
}

/// The part of a request that is hashed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum HashKey {
    /// A header, by its name in lower case.
    Header(String),
    /// A cookie.
    Cookie(HashCookie),
    /// The client's address. It is the only key of TCP connections.
    SourceAddress,
    /// A parameter of the query.
    QueryParameter(String),
}

/// A cookie that is hashed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HashCookie {
    /// Its name.
    pub name: String,
    /// What follows the value in `Set-Cookie`, such as `; Path=/`. `None`: the proxy does not make a missing cookie.
    pub attributes: Option<String>,
}

/// The table that maps hashes to endpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum HashTableKind {
    /// A ring with at least so many points.
    Ring(u32),
    /// A Maglev table of this size, which is prime.
    Maglev(u32),
}

/// The rise of a new endpoint's weight.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Warmup {
    /// The time until it has its full weight.
    pub duration: Duration,
    /// The percentage of its weight that it has at least.
    pub minimum_percent: f64,
    /// 1: the weight rises linearly. More: faster at first.
    pub aggression: f64,
}

/// `localityLbSetting` of a DestinationRule, or `trafficDistribution` of a Service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalitySetting {
    /// The field and the object that it comes from, for people.
    pub source: String,
    /// What it says.
    pub order: LocalityOrder,
}

/// The localities that a client prefers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum LocalityOrder {
    /// None: all endpoints are alike.
    Any,
    /// Fixed percentages. The first entry that matches the client counts.
    Distribute(Vec<Distribution>),
    /// The nearest that have healthy endpoints.
    Failover {
        /// Labels, as `key` or `key=value`. The more of the first ones an endpoint shares, the nearer it is.
        labels: Vec<String>,
        /// For a client's region, the one that comes next.
        regions: BTreeMap<String, String>,
    },
}

/// Where the requests from some localities go. Localities are written `region/zone/subzone`, and may end in `*`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Distribution {
    /// The localities of the clients.
    pub from: String,
    /// Percentages by the localities of the endpoints.
    pub to: BTreeMap<String, u32>,
}
