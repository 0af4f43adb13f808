//! The failover decision for a service, as control sends it to proxies.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{
    failover_policy::WhenNothingHealthy,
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
