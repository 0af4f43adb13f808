//! The exhaustive types that 0.4.0 has released for `GET mesh`. They cannot gain members, so [`overview`] has their
//! successors, with the same JSON. A kind of problem that 0.4.0 lacks is [`ProblemKind::Other`] here.
#![expect(missing_docs, reason = "the successors describe the members")]

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::api::{Activity, Attention, Cluster, Level, Link, Totals, Traffic, overview};

/// [`overview::Mesh`] as 0.4.0 has it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Mesh {
    pub mesh: String,
    pub observer: String,
    pub at_ms: u64,
    pub summary: Situation,
    pub quorum: bool,
    pub totals: Totals,
    pub clusters: Vec<Cluster>,
    pub links: Vec<Link>,
    pub traffic: Vec<Traffic>,
    pub activities: Vec<Activity>,
    pub attention: Vec<Attention>,
}

/// [`overview::Situation`] as 0.4.0 has it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Situation {
    pub level: Level,
    pub headline: String,
    pub detail: String,
    #[serde(default)]
    pub problems: Vec<Problem>,
}

/// [`overview::Problem`] as 0.4.0 has it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Problem {
    pub kind: ProblemKind,
    pub level: Level,
    pub text: String,
    pub remedy: String,
    pub cluster: Option<String>,
    pub service: Option<String>,
    #[serde(default)]
    pub pods: Vec<String>,
    #[serde(default)]
    pub zone: Option<String>,
    #[serde(default)]
    pub spilled: BTreeMap<String, f64>,
    pub seen_from: Vec<String>,
    pub since_ms: u64,
}

/// [`overview::ProblemKind`] as 0.4.0 has it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum ProblemKind {
    AddressChanged,
    DiskFull,
    TakenOver,
    LostMesh,
    JoinFailing,
    Copied,
    WrongClock,
    AuthorityExpired,
    Reinstalled,
    NoGateway,
    Degraded,
    NoPath,
    CertificatesExpiring,
    StalledStreams,
    Flapping,
    CannotDial,
    UdpBlocked,
    UdpThrottled,
    TcpBlocked,
    LargePacketsLost,
    Transit,
    PacketLoss,
    RoundTripRose,
    Congested,
    NotReplicating,
    Diverged,
    NoQuorum,
    NoActiveCluster,
    TwoPrimaries,
    StandbyOpen,
    Hanging,
    Overloaded,
    Errors,
    Slow,
    Unhealthy,
    PortsDiffer,
    NoBbr,
    GatewayBusy,
    AuthorityExpiring,
    SingleVoter,
    #[default]
    #[serde(other)]
    Other,
}

impl ProblemKind {
    /// Returns true if it is about a link that still carries requests.
    #[must_use]
    pub fn degrades_link(self) -> bool {
        overview::ProblemKind::from(self).degrades_link()
    }

    pub(super) fn of(kind: overview::ProblemKind) -> Self {
        with_same_json(&kind)
    }
}

impl From<ProblemKind> for overview::ProblemKind {
    fn from(kind: ProblemKind) -> Self {
        with_same_json(&kind)
    }
}

impl From<overview::Mesh> for Mesh {
    fn from(mesh: overview::Mesh) -> Self {
        with_same_json(&mesh)
    }
}

fn with_same_json<T: DeserializeOwned + Default>(value: &impl Serialize) -> T {
    serde_json::to_value(value).and_then(serde_json::from_value).unwrap_or_default()
}
