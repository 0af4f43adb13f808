//! Imports for the tests. The local cluster is `east`, and `west` exports.

use std::{net::IpAddr, sync::Arc};

use isthmus_config::compile::{ExportingCluster, Imports, ServiceImport};
use isthmus_mesh::{
    mcs::{IpFamily, PortProtocol, ServicePort, ServiceProperties},
    model::Pod,
    name::{SYSTEM_NAMESPACE, ServiceName},
};

use super::Settings;
use crate::ClusterProxyConfig;

pub(super) fn name(text: &str) -> ServiceName {
    text.parse().unwrap()
}

pub(super) fn address(text: &str) -> IpAddr {
    text.parse().unwrap()
}

/// Without a limit, the cluster proxy is off.
pub(super) fn settings(max_services: Option<usize>) -> Settings {
    Settings {
        local_cluster: "east".parse().unwrap(),
        system_namespace: SYSTEM_NAMESPACE.into(),
        cluster_proxy: max_services.map(|max_services| ClusterProxyConfig { max_services }),
    }
}

pub(super) fn imports<const N: usize>(all: [(&str, ServiceImport); N]) -> Imports {
    all.into_iter().map(|(text, import)| (name(text), Arc::new(import))).collect()
}

fn with_ports(ports: Vec<ServicePort>) -> ServiceImport {
    ServiceImport {
        clusters: [("west".parse().unwrap(), ExportingCluster { ports: ports.clone(), is_ready: true })].into(),
        properties: ServiceProperties { ip_families: vec![IpFamily::V4], ports, ..ServiceProperties::default() },
        clusterset_ips: vec![],
        proxy_ips: vec![],
        pods: vec![],
        conflicts: vec![],
    }
}

/// Has port 42 for TCP and for UDP.
pub(super) fn cluster_set_ip() -> ServiceImport {
    let port = |name: &str, protocol| ServicePort { name: name.into(), port: 42, protocol, ..ServicePort::default() };
    let ports = vec![port("tcp", PortProtocol::Tcp), port("udp", PortProtocol::Udp)];
    ServiceImport { clusterset_ips: vec![address("242.0.0.17")], ..with_ports(ports) }
}

/// Has the pods `db-0`, `db-1` and so on, whose port 5433 is port 5432 of the Service.
pub(super) fn headless(pods: u16) -> ServiceImport {
    let pod = |number: u16| Pod {
        name: format!("db-{number}.west").parse().unwrap(),
        has_hostname: true,
        unready: false,
        id: format!("db-{number}.shop").parse().unwrap(),
        addresses: vec![address(&format!("10.1.{}.{}", number / 256, number % 256))],
        proxy_ips: vec![],
    };
    let port = ServicePort { name: "sql".into(), port: 5432, target_port: Some(5433), ..ServicePort::default() };
    let mut import = with_ports(vec![port]);
    import.properties.headless = true;
    import.pods = (0..pods).map(pod).collect();
    import
}
