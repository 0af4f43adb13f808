//! How clients use the endpoints of a service: its subsets and traffic policies.
//!
//! Control has merged the levels of a DestinationRule, so each policy here is complete. A proxy only selects one: by its
//! own labels ([`TrafficPolicy::workloads`]), then by subset ([`Subset::policy`]), then by port
//! ([`TrafficPolicy::for_port`]).

mod load_balancer;
mod outlier;
mod pool;
mod transport;

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

pub use self::{
    load_balancer::{
        Algorithm, ConsistentHash, Distribution, HashCookie, HashKey, HashTableKind, LoadBalancer, LocalityOrder,
        LocalitySetting, Warmup,
    },
    outlier::{OutlierDetection, OutlierRules},
    pool::{ConnectionPool, Http2Keepalive, RetryBudget, TcpKeepalive},
    transport::{ClientTls, ClientTlsMode, ProxyProtocol, Tunnel},
};
use super::is_default;

/// A named subset of a service's endpoints.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Subset {
    /// The labels that an endpoint must have.
    pub labels: BTreeMap<String, String>,
    /// Its policy; `None`: that of the service.
    #[serde(default, skip_serializing_if = "is_default")]
    pub policy: Option<Box<TrafficPolicy>>,
    /// The object that it comes from, such as `DestinationRule bookinfo/reviews`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub origin: String,
}

impl Subset {
    /// Returns the copy with only the fields that sidecars of all releases know.
    #[must_use]
    pub fn reduced(&self) -> Self {
        Self { labels: self.labels.clone(), ..Self::default() }
    }
}

/// How clients use a service's endpoints (`trafficPolicy` of a DestinationRule).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TrafficPolicy {
    /// Timeout for opening a connection.
    pub connect_timeout: Duration,
    /// Outlier detection.
    #[serde(rename = "outlier")]
    pub outlier_detection: OutlierDetection,
    /// The choice of locality and endpoint.
    #[serde(default, skip_serializing_if = "is_default")]
    pub load_balancer: LoadBalancer,
    /// Limits of connections and requests.
    #[serde(default, skip_serializing_if = "is_default")]
    pub connection_pool: Option<Box<ConnectionPool>>,
    /// The limit of concurrent retries.
    #[serde(default, skip_serializing_if = "is_default")]
    pub retry_budget: Option<RetryBudget>,
    /// `None`: the mesh's mutual TLS to endpoints with a sidecar, and plaintext to others.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tls: Option<Box<ClientTls>>,
    /// The endpoints are HTTP proxies, through which TCP connections go to this target.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tunnel: Option<Box<Tunnel>>,
    /// Connections begin with a header of the PROXY protocol.
    #[serde(default, skip_serializing_if = "is_default")]
    pub proxy_protocol: Option<ProxyProtocol>,
    /// Policies that take the place of this one for single ports of the service.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ports: Vec<(u16, TrafficPolicy)>,
    /// Subsets and policies that take the place of the service's for some clients. The first match wins.
    #[serde(default, skip_serializing_if = "is_default")]
    pub workloads: Vec<WorkloadRules>,
    /// The object that it comes from, such as `DestinationRule bookinfo/reviews`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub origin: String,
}

impl Default for TrafficPolicy {
    fn default() -> Self {
        Self {
            connect_timeout: Duration::from_secs(10),
            outlier_detection: OutlierDetection::default(),
            load_balancer: LoadBalancer::default(),
            connection_pool: None,
            retry_budget: None,
            tls: None,
            tunnel: None,
            proxy_protocol: None,
            ports: vec![],
            workloads: vec![],
            origin: String::new(),
        }
    }
}

impl TrafficPolicy {
    /// Returns the copy with only the fields that sidecars of all releases know.
    #[must_use]
    pub fn reduced(&self) -> Self {
        let outlier_detection = OutlierDetection { rules: None, ..self.outlier_detection };
        Self { connect_timeout: self.connect_timeout, outlier_detection, ..Self::default() }
    }

    /// Returns true if it says nothing but what kube-proxy does too: the defaults, and the Service's own
    /// `internalTrafficPolicy` and `sessionAffinity`.
    #[must_use]
    pub fn is_as_kube_proxy(&self) -> bool {
        let mut load_balancer = LoadBalancer { node_local: self.load_balancer.node_local, ..LoadBalancer::default() };
        if self.load_balancer.session_affinity {
            load_balancer.set_session_affinity();
        }
        *self == Self { load_balancer, ..Self::default() }
    }

    /// Returns the policy for a port of the service.
    #[must_use]
    pub fn for_port(&self, port: u16) -> &Self {
        self.ports.iter().find(|(number, _)| *number == port).map_or(self, |(_, policy)| policy)
    }

    /// Returns the subsets and the policy for a client, if it has its own.
    #[must_use]
    pub fn for_workload(&self, namespace: &str, labels: &BTreeMap<String, String>) -> Option<&WorkloadRules> {
        self.workloads.iter().find(|rules| {
            rules.namespace == namespace && rules.labels.iter().all(|(name, value)| labels.get(name) == Some(value))
        })
    }

    /// Calls `change` with this policy and with those of its ports, its workloads and the `subsets`.
    pub fn change_all(&mut self, subsets: &mut BTreeMap<String, Subset>, change: &mut impl FnMut(&mut Self)) {
        change(self);
        self.ports.iter_mut().for_each(|(_, policy)| change(policy));
        self.workloads.iter_mut().for_each(|rules| rules.policy.change_all(&mut rules.subsets, change));
        for policy in subsets.values_mut().filter_map(|subset| subset.policy.as_mut()) {
            policy.change_all(&mut BTreeMap::new(), change);
        }
    }
}

/// The subsets and the policy for the clients that a `workloadSelector` selects.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WorkloadRules {
    /// The namespace of the clients.
    pub namespace: String,
    /// The labels that a client must have.
    pub labels: BTreeMap<String, String>,
    /// Subsets by name.
    pub subsets: BTreeMap<String, Subset>,
    /// The policy.
    pub policy: TrafficPolicy,
}
