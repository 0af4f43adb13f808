//! The priorities of a service for one client, in the sense of Envoy's priority levels: the order in which the client
//! tries localities and clusters. They follow from control's decision ([`Failover`]) and the current endpoints.
//!
//! Each remote cluster of the decision is one priority. The local cluster is up to three: the client's zone, its region,
//! and the rest. Each of these takes as much traffic as its healthy endpoints can carry. [`crate::failover`] decides the
//! order of the clusters and their shares. A cluster without a priority gets no requests; that is how constraints hold.
//! A `localityLbSetting` divides and orders the endpoints in its own way ([`locality`]). A rollout in a remote cluster
//! divides that cluster's priority further ([`Parts`]).
//!
//! [`Failover`]: crate::model::Failover

mod build;
mod inputs;
pub mod locality;
mod parts;
mod preferred;
mod spill;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

pub use self::{
    inputs::{Inputs, MIN_HEALTHY_FOR_FULL_SHARE, health_share},
    parts::{FailedParts, Parts},
};
use crate::{
    model::ClusterHealth,
    name::{ClusterName, ServiceName, SpiffeId},
};

/// The scope of a priority.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// The client's zone.
    Zone,
    /// Other zones of the client's region.
    Region,
    /// Other regions of the local cluster.
    Cluster,
    /// A remote cluster.
    Remote(ClusterName),
}

impl std::fmt::Display for Scope {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Zone => write!(f, "same zone"),
            Self::Region => write!(f, "same region"),
            Self::Cluster => write!(f, "local cluster"),
            Self::Remote(name) => write!(f, "cluster {name}"),
        }
    }
}

/// The endpoints of a remote cluster among which its gateway picks.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RemoteSelector {
    /// Their zone. Empty: any.
    pub zone: String,
    /// The labels that they have.
    pub labels: BTreeMap<String, String>,
    /// The part of the cluster's split that has them, unless that is the called service at the called port.
    pub part: Option<RemotePart>,
}

/// The service and port at which the endpoints of a part serve.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RemotePart {
    /// The service.
    pub service: ServiceName,
    /// The port. `None`: the port that was called.
    pub port: Option<u16>,
}

/// A priority level.
#[derive(Clone, Debug, PartialEq)]
pub struct Priority {
    /// The localities or the remote cluster that it covers.
    pub scope: Scope,
    /// The part of a remote cluster that it covers; `None`: all of it.
    pub selector: Option<Arc<RemoteSelector>>,
    /// The usable endpoints, as indexes into [`Endpoints::local`](crate::model::Endpoints::local). Empty for remote clusters.
    pub endpoints: Vec<usize>,
    /// The number of usable endpoints.
    pub usable: u32,
    /// The number of endpoints in any state.
    pub total: u32,
    /// The share from the failover decision, multiplied by the health of the endpoints in the local cluster. 0: it gets
    /// no traffic.
    pub share: f64,
    /// The estimated round trip in microseconds. 0: local, or unknown.
    pub rtt_us: u64,
    /// For a remote cluster: the identities that its endpoints may have.
    pub identities: BTreeSet<SpiffeId>,
    /// The health of the remote cluster.
    pub health: ClusterHealth,
    /// The maximum number of requests a second that this client may send there.
    pub limit: Option<f64>,
    /// True if unready endpoints are used too, because nothing is ready anywhere and the policy says `TryAll`.
    pub include_unready: bool,
}

/// The priorities of a service for one client, in order.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PriorityList {
    priorities: Vec<Priority>,
    /// The traffic of each priority and all before it, of [`ALL_TRAFFIC`].
    cumulative: Vec<u64>,
    /// If true, priorities without a share are tried when all others fail.
    allow_last_resort: bool,
    spilling: spill::Spilling,
}

const ALL_TRAFFIC: u64 = 1 << 32;

impl PriorityList {
    /// Returns the priorities in order.
    #[must_use]
    pub fn priorities(&self) -> &[Priority] {
        &self.priorities
    }

    /// Picks a priority by its part of the traffic. `None` if no endpoint is usable.
    #[must_use]
    pub fn choose(&self, random: u64) -> Option<usize> {
        let position = random >> 32;
        self.cumulative.iter().position(|end| position < *end)
    }

    /// Returns the order in which to try the other priorities after `chosen` failed: the later ones, then the earlier
    /// ones, and those without a share last. Priorities without usable endpoints are left out.
    pub fn fallbacks(&self, chosen: usize) -> impl Iterator<Item = usize> {
        let others = || (chosen + 1..self.priorities.len()).chain(0..chosen.min(self.priorities.len()));
        let usable = move |with_share: bool| {
            others().filter(move |index| {
                let is_next = |priority: &Priority| {
                    let is_allowed = with_share || self.allow_last_resort;
                    priority.usable > 0 && (priority.share > 0.0) == with_share && is_allowed
                };
                self.priorities.get(*index).is_some_and(is_next)
            })
        };
        usable(true).chain(usable(false))
    }

    /// Returns the part of all requests that a priority gets, 0 to 1.
    #[must_use]
    pub fn traffic(&self, index: usize) -> f64 {
        let end = self.cumulative.get(index).copied().unwrap_or_default();
        let begin = index.checked_sub(1).and_then(|before| self.cumulative.get(before)).copied().unwrap_or_default();
        (end - begin) as f64 / ALL_TRAFFIC as f64
    }
}

#[cfg(test)]
mod tests;
