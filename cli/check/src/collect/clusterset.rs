//! Collects the configuration of the cluster's DNS, and the ServiceImports.

use isthmus_install::dns_zone;
use isthmus_kubernetes::{coredns, kubectl::reference::Reference};
use isthmus_mesh::name::SYSTEM_NAMESPACE;
use serde_json::Value;

use super::{Collector, mcs_version};
use crate::{
    clusterset::{Clusterset, node_cache},
    objects::namespace_of,
    prerequisites::Prerequisites,
};

/// `config_map` is that of the installation.
pub(super) async fn collect(
    collector: &mut Collector<'_>,
    prerequisites: &Prerequisites,
    config_map: &Value,
) -> Clusterset {
    let managed = dns_zone::configured(config_map);
    let config = managed.clone().unwrap_or_default();
    let pods = collector.list("v1", "Pod", Some(&config.namespace), coredns::Pods::SELECTOR).await;
    let config_maps = config.read(collector.objects).await;
    let config_maps = collector.ok_or_record("Cluster DNS", config_maps.map_err(Into::into));
    let services = prerequisites.services.iter().flatten();
    let of_mesh = services.filter(|service| namespace_of(service) == SYSTEM_NAMESPACE);
    let imports = match mcs_version(prerequisites, "serviceimports") {
        Some(version) => collector.list(&version, "ServiceImport", None, "").await.unwrap_or_default(),
        None => vec![],
    };
    let mut cache = None;
    for name in node_cache::CACHE_CONFIG_MAPS {
        cache = cache.or(find_config_map(collector, name).await);
    }
    let kube_dns = find_config_map(collector, node_cache::STUB_CONFIG_MAP).await;
    Clusterset {
        managed,
        config_maps: config_maps.filter(|_| prerequisites.services.is_some()),
        address: coredns::service_address(of_mesh),
        pods: coredns::Pods::new(pods.unwrap_or_default()),
        imports,
        node_cache: cache,
        stub_domain: kube_dns.as_ref().and_then(node_cache::stub_domain),
    }
}

async fn find_config_map(collector: &mut Collector<'_>, name: &str) -> Option<Value> {
    let found = collector.objects.find(&Reference::namespaced("v1", "ConfigMap", node_cache::NAMESPACE, name)).await;
    collector.ok_or_record("Cluster DNS", found.map_err(Into::into)).flatten()
}
