//! Parts of the model that only the crates of Isthmus share. They are not offered to other programs, and may change.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::traffic_policy::ConnectionPool;
use crate::name::{ClusterName, ServiceName};

/// Exists while the mesh goes on without the local cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ejection {}

/// The imported groups whose usable endpoints are all unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UnknownGroups {
    /// The groups. A cluster without a Gateway has none.
    pub groups: BTreeSet<RemoteGroup>,
}

/// Names a [`Group`](super::Group) of endpoints in another cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RemoteGroup {
    /// The service of the endpoints.
    pub service: ServiceName,
    /// Their cluster.
    pub cluster: ClusterName,
    /// Their zone.
    pub zone: String,
    /// Their common labels.
    pub labels: BTreeMap<String, String>,
}

impl RemoteGroup {
    /// Names the group with this zone and these labels.
    #[must_use]
    pub fn new(service: ServiceName, cluster: ClusterName, zone: String, labels: BTreeMap<String, String>) -> Self {
        Self { service, cluster, zone, labels }
    }
}

/// The pools for the scopes of one [`Sidecars`](super::Sidecars) resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct NamespacePools {
    /// The namespace of that resource. `None`: it has the default of all namespaces.
    pub namespace: Option<String>,
    /// The pools of the Sidecar objects that have any, by the `origin` of their scope.
    pub by_origin: BTreeMap<String, InboundPools>,
}

/// The pools of one Sidecar object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct InboundPools {
    /// `inboundConnectionPool`.
    pub default: Option<InboundPool>,
    /// The `connectionPool` of each listener that has one, by its port.
    pub ports: BTreeMap<u16, InboundPool>,
}

impl InboundPools {
    /// Returns the pool of a port of the workload.
    #[must_use]
    pub fn at(&self, port: u16) -> Option<&InboundPool> {
        self.ports.get(&port).or(self.default.as_ref())
    }
}

/// The settings for the connections from a sidecar to its application.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct InboundPool {
    /// The limits.
    pub settings: ConnectionPool,
    /// The limit for opening a connection. `None`: the default.
    pub connect_timeout: Option<Duration>,
}

impl InboundPool {
    /// Returns a pool with these settings.
    #[must_use]
    pub fn new(settings: ConnectionPool, connect_timeout: Option<Duration>) -> Self {
        Self { settings, connect_timeout }
    }
}
