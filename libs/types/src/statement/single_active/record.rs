//! The record of a single-active service, in the form that every release since 0.4.0 reads.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

use crate::name::ClusterName;

/// Orders the records of a service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Term {
    /// Counts the forced switchovers. It comes first, so that no number of steps in a lost cluster overtakes one.
    pub forced: u32,
    /// Counts all steps.
    pub step: u64,
}

/// Says which cluster has the right to serve.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Record {
    /// Its term.
    pub term: Term,
    /// The cluster that has the right. Only this cluster writes the next record, unless a switchover is forced.
    pub active: ClusterName,
    /// What that cluster does.
    pub phase: Phase,
}

/// What the active cluster does.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(tag = "name", rename_all = "camelCase")]
pub enum Phase {
    /// It accepts connections.
    Serving,
    /// It closes its connections, and then hands the right over.
    Closing {
        /// The next active cluster.
        to: ClusterName,
    },
    /// It has received the right, and stays closed until its server is promoted.
    Holding {
        /// The previous active cluster, or the active cluster itself if it knows of none.
        from: ClusterName,
    },
}

/// What one cluster publishes about one service for clusters of 0.4.0.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct View {
    /// The greatest record that it knows.
    pub record: Record,
    /// A random number of this run of its control plane.
    pub challenge: u64,
    /// The challenges of other clusters. An answer proves that `record` is not older than the challenge.
    pub answers: BTreeMap<ClusterName, u64>,
}

impl Record {
    /// Returns the record of a service that was never switched.
    #[must_use]
    pub fn initial(active: ClusterName) -> Self {
        Self { term: Term::default(), active, phase: Phase::Serving }
    }

    /// Returns true if the record lets this cluster accept connections.
    #[must_use]
    pub fn is_served_by(&self, cluster: &ClusterName) -> bool {
        self.active == *cluster && self.phase == Phase::Serving
    }
}

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.forced, self.step)
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let active = &self.active;
        match &self.phase {
            Phase::Serving => write!(f, "{active} is active"),
            Phase::Closing { to } => write!(f, "{active} closes its connections for a switchover to {to}"),
            Phase::Holding { from } if from == active => {
                write!(f, "{active} is not open yet, and new connections are held")
            }
            Phase::Holding { from } => write!(f, "{active} has taken over from {from}, and new connections are held"),
        }
    }
}
