//! The forecast of `/api/simulate`.

use std::collections::BTreeSet;

pub use isthmus_mesh::failover::service_forecast::{RampingShare, ServiceForecast};
use isthmus_mesh::name::ClusterName;

/// The assumed state of clusters.
#[derive(Clone, Debug, Default)]
pub struct Scenario {
    /// Clusters that have failed, with their clients.
    pub down: BTreeSet<ClusterName>,
    /// Clusters that get no traffic. Their clients still send requests.
    pub drained: BTreeSet<ClusterName>,
}
