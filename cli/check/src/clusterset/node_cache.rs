//! Pure: NodeLocal DNSCache and the stub domains of kube-dns. The cache sends only the cluster's own zones to CoreDNS, so a
//! block in CoreDNS has no effect behind it. Both the cache and kube-dns read the stub domains.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use isthmus_access::json::full_name;
use isthmus_kubernetes::coredns::{
    CorednsConfig, ZONE,
    files::{Files, Source},
};
use serde_json::Value;

use crate::objects::data_of;

/// The namespace of all these ConfigMaps.
pub const NAMESPACE: &str = "kube-system";
/// The ConfigMap of the cache, in Kubernetes' manifest and in Kubespray.
pub const CACHE_CONFIG_MAPS: [&str; 2] = ["node-local-dns", "nodelocaldns"];
/// The ConfigMap with the stub domains.
pub const STUB_CONFIG_MAP: &str = "kube-dns";

/// What the cache does with queries for the zone.
#[derive(Debug)]
pub enum Route {
    /// It asks the cluster's DNS.
    ClusterDns,
    /// It has a block for the zone that leads elsewhere.
    Own(Source),
    /// It asks the nameservers of the node, which do not know the zone.
    Upstream,
}

/// Reads the ConfigMap of the cache.
pub fn route(cache: &Value) -> Route {
    let corefile = data_of(cache, "Corefile");
    let upstreams: Vec<_> =
        corefile.lines().filter_map(|line| line.trim().strip_prefix("forward ")?.split_whitespace().nth(1)).collect();
    // The cluster's domain and the reverse zones all lead to the cluster's DNS, so its address occurs more than once.
    let is_cluster_dns = |address: &String| upstreams.iter().filter(|other| **other == address.as_str()).count() > 1;
    let source = Files::new(&CorednsConfig::default(), std::slice::from_ref(cache)).sources().pop();
    match source {
        Some(source) if source.upstreams.iter().any(is_cluster_dns) => Route::ClusterDns,
        Some(source) => Route::Own(source),
        None if BTreeSet::from_iter(&upstreams).len() == 1 => Route::ClusterDns,
        None => Route::Upstream,
    }
}

/// Returns the stub domain for the zone in the ConfigMap of kube-dns.
pub fn stub_domain(config_map: &Value) -> Option<Source> {
    let mut domains: BTreeMap<String, Vec<String>> = serde_json::from_str(&data_of(config_map, "stubDomains")).ok()?;
    Some(Source {
        file: format!("stubDomains of ConfigMap {}", full_name(config_map)),
        upstreams: domains.remove(ZONE)?,
    })
}

/// Says how to add the stub domain.
pub fn stub_remedy(address: IpAddr) -> String {
    format!(r#"add {{"{ZONE}": ["{address}"]}} to stubDomains in ConfigMap {NAMESPACE}/{STUB_CONFIG_MAP}"#)
}
