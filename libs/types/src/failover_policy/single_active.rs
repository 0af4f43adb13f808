//! The part of a FailoverPolicy which says that one cluster at a time serves a service.

use serde::{Deserialize, Serialize};

use crate::name::ClusterName;

/// `spec.singleActive`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct SingleActive {
    /// The first active cluster. Once it has become active, a change of this field moves nothing.
    pub initial_cluster: ClusterName,
    /// What starts a switchover.
    #[serde(default)]
    pub mode: SwitchMode,
}

/// What starts a switchover.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SwitchMode {
    /// `isthmus switchover` does.
    #[default]
    Manual,
    /// The only cluster with ready endpoints becomes active.
    FollowReadiness,
}
