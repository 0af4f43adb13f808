//! The failover decision for a service, as control sends it to proxies.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use crate::{
    duration,
    failover_policy::{Spill, WhenFull, WhenNothingHealthy},
    name::{ClusterName, ServiceName},
};

/// The failover decision for a service. A cluster that is in no tier must not be used.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Failover {
    /// The service.
    pub service: ServiceName,
    /// The tiers, in order.
    pub tiers: Vec<FailoverTier>,
    /// What to do if no endpoint is healthy. `None`: clusters without a share are tried if they have ready endpoints.
    pub when_nothing_healthy: Option<WhenNothingHealthy>,
}

/// Where the requests for a service may go when pods decline them. It is a resource of its own, because older proxies
/// refuse a [`Failover`] with a field that they do not know. Most services have none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SpillRules {
    /// The service.
    pub service: ServiceName,
    /// How far they may go. `None`: the policy has neither `spill` nor `tiers`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spill: Option<Spill>,
    /// What to do if all pods decline.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub when_full: Option<WhenFull>,
    /// The clusters that get no more than their share, because they are being drained or return along a policy's ramp.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub held: BTreeSet<ClusterName>,
}

impl SpillRules {
    /// Returns the key in the feed.
    #[must_use]
    pub fn key(service: &ServiceName) -> String {
        format!("spill/{service}")
    }
}

/// Which open connections to a service proxies close. Most services have no such rules.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConnectionRules {
    /// The service.
    pub service: ServiceName,
    /// The clusters that the policy rules out. Their connections are closed at once.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub forbidden: BTreeSet<ClusterName>,
    /// The clusters whose connections a proxy closes gradually, if it would open all new ones in other clusters.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub movable: BTreeSet<ClusterName>,
    /// The drained zones, each with its cluster, whose connections it closes on the same condition.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub movable_zones: BTreeSet<(ClusterName, String)>,
    /// The time within which it does that.
    #[serde(with = "duration::text")]
    pub close_over: Duration,
}

impl ConnectionRules {
    /// Returns the key in the feed.
    #[must_use]
    pub fn key(service: &ServiceName) -> String {
        format!("connections/{service}")
    }
}

/// The operations that have taken all traffic off the local cluster. Ingresses report them to outside load balancers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Drained {
    /// The name of a drain or drill of the whole cluster.
    pub cluster: Option<String>,
    /// The name of the evacuation of each service.
    pub services: BTreeMap<ServiceName, String>,
}

impl Drained {
    /// The key in the feed.
    pub const KEY: &str = "drained";
}

/// The clusters that the constraints of a service's policy rule out. Connections to the service do not pass through their
/// gateways either.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransitExclusion {
    /// The service.
    pub service: ServiceName,
    /// The clusters, whether or not they have the service.
    pub clusters: BTreeSet<ClusterName>,
}

/// A tier of a service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FailoverTier {
    /// The name for display.
    pub name: String,
    /// The part that the tier takes of the requests that reach it, 0 to 1.
    pub share: f64,
    /// Its clusters.
    #[serde(rename = "members")]
    pub clusters: Vec<FailoverCluster>,
}

/// A cluster in a tier.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FailoverCluster {
    /// The cluster's name. It may be the local one.
    #[serde(rename = "cluster")]
    pub name: ClusterName,
    /// Its weight within the tier, multiplied by its share.
    pub weight: f64,
    /// The quotas of the local proxies, if there is a limit on requests to the cluster.
    #[serde(rename = "cap")]
    pub proxy_quotas: Option<ProxyQuotas>,
}

/// A rate limit, divided among the proxies of a cluster. In requests a second.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ProxyQuotas {
    /// The quota of each proxy, by name.
    #[serde(rename = "parts")]
    pub per_proxy: BTreeMap<String, f64>,
    /// The quota of a proxy that is not listed, because it is new.
    #[serde(rename = "other")]
    pub default: f64,
}
