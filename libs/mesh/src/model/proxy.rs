//! What a proxy says about itself, so that `isthmus explain` can decide as that proxy would.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use serde::{Deserialize, Serialize};

use crate::name::{ClusterDomain, ClusterName};

/// The settings of a proxy that do not come from control. Its admin port has them at `/workload`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Proxy {
    /// Its namespace.
    pub namespace: String,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// For an ingress, the ports of Gateways that it serves at other ports.
    pub ingress_ports: Option<BTreeMap<u16, u16>>,
    /// The listeners that it has whatever the configuration.
    pub listeners: Vec<FixedListener>,
    /// Its address, if it listens on a loopback address for each service because no traffic is captured.
    pub host_address: Option<IpAddr>,
    /// Its service account. Earlier releases do not tell it.
    pub service_account: String,
    /// Its address.
    pub address: Option<IpAddr>,
    /// The labels by which policies select it, if they differ from `labels`. Only proxies before 0.4.0 report that.
    pub current_labels: Option<BTreeMap<String, String>>,
    /// The DNS domain of its cluster, if that is not `cluster.local`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_domain: Option<ClusterDomain>,
    /// Its cluster, if the resources do not say it because they come from files.
    #[serde(skip)]
    pub cluster: Option<ClusterName>,
}

/// A listener that does not depend on the configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FixedListener {
    /// Its address.
    pub address: SocketAddr,
    /// What it is for.
    pub purpose: String,
}
