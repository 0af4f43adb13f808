//! The other clusters, as their verified statements describe them.

mod extension;
mod transfer;
mod verify;

use std::{collections::BTreeMap, sync::Arc};

use isthmus_mesh::{
    changed_keys::{changed_keys, is_same},
    failover::operators,
    name::{ClusterName, TrustDomain},
    statement::content_index::ContentIndex,
};
use serde::{Deserialize, Serialize};

pub use self::{
    extension::{InvalidExtension, extend},
    verify::{Rejected, read_verified, verify, version_of},
};

/// The join entry of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    /// Its trust domain.
    pub trust_domain: TrustDomain,
    /// Its root certificates when it joined, DER.
    pub roots: Vec<Vec<u8>>,
    /// Its public federation key.
    pub key: Vec<u8>,
    /// Addresses of its federation member.
    pub addresses: Vec<String>,
    /// True if its policies and operations apply to other clusters by default.
    pub operator: bool,
}

/// The statements of the other clusters that are in force, without those of the local cluster and of ejected clusters.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RemoteClusters {
    /// Join entries by cluster.
    pub memberships: BTreeMap<ClusterName, Membership>,
    /// The default operators of the mesh. The local cluster may be one.
    pub operators: Vec<ClusterName>,
    /// The federation keys of the lost clusters whose operations the local cluster continues.
    pub heir_of: Vec<Vec<u8>>,
    /// The federation keys of the ejected clusters whose names no other cluster has taken.
    pub ejected_keys: Vec<Vec<u8>>,
    /// The content of each cluster's statements.
    pub contents: BTreeMap<ClusterName, Arc<ContentIndex>>,
}

impl RemoteClusters {
    /// Returns the clusters whose policies and operations apply to `cluster`, itself first.
    #[must_use]
    pub fn operators_of(&self, cluster: &ClusterName) -> Vec<ClusterName> {
        let published = self.contents.get(cluster).and_then(|contents| contents.get("operators"));
        operators::effective(cluster, operators::declared(published.map(AsRef::as_ref)), &self.operators)
    }

    /// Returns true if nothing differs. Contents are compared by pointer first.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        self.memberships == other.memberships
            && self.operators == other.operators
            && changed_keys(&self.contents, &other.contents, is_same).is_empty()
    }
}
