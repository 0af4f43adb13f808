//! The roots of the mesh (`/api/trust`), and the rotation of the local one (`/api/trust/rotation`).

use std::{collections::BTreeSet, fmt};

use isthmus_ca::rotation::Step;
use isthmus_dashboard::api::{Leaves, Root};
use serde::{Deserialize, Serialize};

/// The certificate authority of one cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TrustRow {
    /// The cluster.
    pub cluster: String,
    /// False if the rest is what the cluster reported last, or empty.
    pub reporting: bool,
    /// Its roots, the signer first.
    pub roots: Vec<RootRow>,
    /// The certificates of its sidecars and gateways.
    pub leaves: Leaves,
}

/// A root, and who accepts it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RootRow {
    /// The root.
    #[serde(flatten)]
    pub root: Root,
    /// The number of processes that report a certificate from it.
    pub certificates: usize,
    /// The clusters in which every process accepts it.
    pub accepted_by: Vec<String>,
    /// All that have not confirmed it.
    pub unconfirmed: Vec<Blocker>,
}

/// A cluster or process that a rotation waits for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blocker {
    /// The cluster.
    pub cluster: String,
    /// The process, unless it is about the whole cluster.
    pub process: Option<String>,
    /// The reason, as the rest of a sentence that begins with the name.
    pub reason: String,
}

impl Blocker {
    /// Returns `CLUSTER` or `PROCESS@CLUSTER`.
    #[must_use]
    pub fn name(&self) -> String {
        self.process.as_ref().map_or_else(|| self.cluster.clone(), |process| format!("{process}@{}", self.cluster))
    }
}

impl fmt::Display for Blocker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.name(), self.reason)
    }
}

/// Starts a rotation, or continues the one that runs.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RotateRequest {
    /// Confirms that a self-signed root replaces a plugin CA.
    pub self_signed: bool,
    /// The [`Blocker::name`] of those that are not waited for.
    pub ignore: BTreeSet<String>,
}

/// The last rotation of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RotationStatus {
    /// The fingerprint of the new root.
    pub root: String,
    /// The last step that is done.
    pub step: Step,
    /// The user who started it.
    pub author: String,
    /// When it started, in Unix milliseconds.
    pub started_ms: u64,
    /// The earliest time of the next step, if that is in the future.
    pub not_before_ms: Option<u64>,
    /// What the next step waits for.
    pub waiting_for: Vec<Blocker>,
}
