//! What a cluster publishes about the rollout of a service. It travels in the extension of the export.
//!
//! These types ignore fields that they do not know, and read an unknown word as `Unknown`, so a later release can add both.

use serde::{Deserialize, Serialize};

use crate::name::ClusterName;

/// The label of a Canary or a Rollout that names its revision. The hashes of both tools differ between clusters.
pub const VERSION_LABEL: &str = "app.kubernetes.io/version";
/// The revisions that a cluster remembers and publishes.
pub const MAX_REVISIONS: usize = 3;
/// The most clusters that a status lists as waited for, and the most skips.
pub const MAX_LISTED: usize = 64;
/// The most bytes in the name of a revision. It is the limit of a label's value.
const MAX_NAME_LENGTH: usize = 63;

/// The controller that deploys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Tool {
    /// Flagger, with a Canary.
    Flagger,
    /// Argo Rollouts, with a Rollout.
    Argo,
    /// A tool that only a later release knows.
    #[serde(other)]
    Unknown,
}

/// How far a revision has come in one cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum State {
    /// The label has changed, and the controller has not begun.
    Pending,
    /// The controller waits for permission to begin.
    Waiting,
    /// The controller moves traffic to it.
    Progressing,
    /// It was promoted.
    Succeeded,
    /// It was rolled back.
    Failed,
    /// It was rolled back while it had failed in another cluster. That stops no other cluster.
    Aborted,
    /// Another revision has replaced it before it had ended.
    Superseded,
    /// It was promoted, and then the cluster returned to an earlier revision.
    Reverted,
    /// A state that only a later release knows.
    #[serde(other)]
    Unknown,
}

impl State {
    /// Returns the word for it in tables and messages.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Waiting => "waiting",
            Self::Progressing => "progressing",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Aborted => "aborted",
            Self::Superseded => "superseded",
            Self::Reverted => "reverted",
            Self::Unknown => "unknown",
        }
    }

    /// Returns true if the revision was rolled back.
    #[must_use]
    pub fn is_rolled_back(self) -> bool {
        matches!(self, Self::Failed | Self::Aborted)
    }
}

/// A revision in one cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Revision {
    /// The value of [`VERSION_LABEL`].
    pub name: String,
    /// How far it has come.
    pub state: State,
    /// When it reached that state, in Unix milliseconds by the clock of its cluster. Other clusters do not count with it.
    pub since_ms: u64,
}

impl Revision {
    /// Returns true if a text can name a revision.
    #[must_use]
    pub fn is_valid_name(name: &str) -> bool {
        (1..=MAX_NAME_LENGTH).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_graphic())
    }
}

/// Why a cluster waits for another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Cause {
    /// The revision has failed there. This cause counts in any wave.
    Failed,
    /// The other cluster has promoted the revision, and has then returned to an earlier one.
    Reverted,
    /// The other cluster waits too, and by its own annotation it is not in an earlier wave.
    OtherWaves,
    /// The other cluster has not begun the revision, or has not brought it to an end.
    NotStarted,
    /// The other cluster is rolling it out.
    Progressing,
    /// It has succeeded there, and the soak time is not over.
    Soaking,
    /// No current statements arrive from there.
    Unreachable,
    /// The other cluster publishes no revision of the service.
    Silent,
    /// A cause that only a later release knows.
    #[serde(other)]
    Unknown,
}

impl Cause {
    /// Returns true if a cluster in which the revision is progressing must roll it back.
    #[must_use]
    pub fn aborts(self) -> bool {
        matches!(self, Self::Failed | Self::Reverted)
    }

    /// Returns true if time alone will not end the wait.
    #[must_use]
    pub fn needs_person(self) -> bool {
        self.aborts() || matches!(self, Self::OtherWaves | Self::Unreachable | Self::Silent)
    }
}

/// A cluster that holds a revision back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Wait {
    /// The cluster.
    pub cluster: ClusterName,
    /// Why it does.
    pub cause: Cause,
    /// When the soak time ends, in Unix milliseconds by the clock of the cluster that waits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<u64>,
}

/// A fault in a cluster's own objects, which holds every revision back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Obstacle {
    /// The Canary or Rollout lacks [`VERSION_LABEL`].
    NoRevision,
    /// The annotations of the ServiceExport are invalid.
    InvalidPlan,
    /// A fault that only a later release knows.
    #[serde(other)]
    Unknown,
}

/// An operator's decision not to wait for a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Skip {
    /// The cluster that no longer holds the revision back.
    pub cluster: ClusterName,
    /// The revision.
    pub revision: String,
}

/// The rollout of a service in one cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The controller.
    pub tool: Tool,
    /// The cluster's wave by its own annotation, from 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wave: Option<u32>,
    /// The percentage of requests that the controller gives the canary.
    #[serde(default)]
    pub weight: u32,
    /// Its last revisions, the newest first.
    #[serde(default)]
    pub revisions: Vec<Revision>,
    /// The fault in its own objects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<Obstacle>,
    /// The clusters that hold its current revision back. Empty once that has succeeded.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waits: Vec<Wait>,
    /// The skips that were asked for in this cluster. They also count in the clusters that it operates.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub skips: Vec<Skip>,
}

impl Status {
    /// Returns the revision that the cluster's object names now.
    #[must_use]
    pub fn current(&self) -> Option<&Revision> {
        self.revisions.first().filter(|_| self.obstacle != Some(Obstacle::NoRevision))
    }

    /// Returns the cluster's last word on a revision.
    #[must_use]
    pub fn revision(&self, name: &str) -> Option<&Revision> {
        self.revisions.iter().find(|revision| revision.name == name)
    }

    /// Returns what another cluster has published, within the limits.
    #[must_use]
    pub fn within_limits(&self) -> Self {
        let revisions = self.revisions.iter().filter(|revision| Revision::is_valid_name(&revision.name));
        let skips = self.skips.iter().filter(|skip| Revision::is_valid_name(&skip.revision));
        Self {
            weight: self.weight.min(100),
            revisions: revisions.take(MAX_REVISIONS).cloned().collect(),
            waits: self.waits.iter().take(MAX_LISTED).cloned().collect(),
            skips: skips.take(MAX_LISTED).cloned().collect(),
            ..*self
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_of_a_later_release_is_read_within_the_limits() {
        let revisions =
            ["", "5", "4", "3", "2"].map(|name| format!(r#"{{"name":"{name}","state":"new","sinceMs":1}}"#));
        let json = format!(r#"{{"tool":"new","new":1,"weight":900,"revisions":[{}]}}"#, revisions.join(","));
        let status = serde_json::from_str::<Status>(&json).unwrap().within_limits();
        assert_eq!(status.current(), Some(&Revision { name: "5".into(), state: State::Unknown, since_ms: 1 }));
        assert_eq!(status.revisions.len(), MAX_REVISIONS);
        assert_eq!(status.weight, 100);
    }
}
