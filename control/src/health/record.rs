//! The decision on the health of a cluster, and its changes.

use std::collections::BTreeMap;

use isthmus_mesh::{model::ClusterHealth, name::ClusterName};
use serde::{Deserialize, Serialize};

/// How a heartbeat arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Via {
    /// Through the local federation member.
    Member,
    /// Through a tunnel, from a local gateway.
    Tunnel,
}

impl Via {
    /// Returns the name in rows and metrics.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Member => "member",
            Self::Tunnel => "tunnel",
        }
    }
}

/// The decision on a cluster, as the feed carries it.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct HealthRecord {
    /// The part of its normal traffic that the cluster may get, 0 to 1.
    pub share: f64,
    /// The health of the cluster.
    #[serde(rename = "standing")]
    pub health: ClusterHealth,
    /// The round trip in microseconds, by [`isthmus_mesh::failover::rtt::RttEstimator`].
    pub rtt_us: u64,
    /// True if the cluster has been dead for so long that its endpoints are dropped.
    #[serde(default)]
    pub stale: bool,
}

impl Default for HealthRecord {
    /// Returns the record of a cluster without any signal yet: it may get all its traffic.
    fn default() -> Self {
        Self { share: 1.0, health: ClusterHealth::Unknown, rtt_us: 0, stale: false }
    }
}

/// The result of an evaluation.
#[derive(Debug, Default)]
pub struct Evaluation {
    /// True if any record changed.
    pub changed: bool,
    /// The changes of health.
    pub transitions: Vec<Transition>,
}

/// A change of a cluster's health.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transition {
    /// The cluster.
    pub cluster: ClusterName,
    /// The previous health.
    pub from: ClusterHealth,
    /// The new health.
    pub to: ClusterHealth,
    /// The reason.
    pub reason: &'static str,
}

/// The decisions that are kept on disk, so that a restart changes none.
pub type SavedState = BTreeMap<ClusterName, HealthRecord>;
