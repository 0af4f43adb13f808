//! Stand-ins for which the key is not enough. They take what they can from the unreadable resource.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::{
    model::{
        ExternalService, Fence, Fences, HostDefinition, Service, TrafficPolicy,
        ingress::{Normalization, ProxyProtocol, Settings, Topology},
    },
    name::ServiceName,
    statement::{Port, single_active::Record},
};
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Returns fences for the same services, which let no proxy open or report.
pub(super) fn closed_fences(json: &[u8]) -> Option<Fences> {
    let fences: Value = serde_json::from_slice(json).ok()?;
    // A cluster that has this name does not serve either, because no ticket is granted.
    let record = Record::initial("unknown".parse().ok()?);
    let close = |(name, fence): (&String, &Value)| {
        let ports = field(fence, "ports");
        let fence =
            Fence { record: record.clone(), round: 0, servers: BTreeSet::new(), granted: BTreeSet::new(), ports };
        Some((name.parse::<ServiceName>().ok()?, fence))
    };
    Some(Fences { services: fences.get("services")?.as_object()?.iter().filter_map(close).collect() })
}

/// Returns a service that admits no other cluster. Its other resources restrict the local callers.
pub(super) fn unexported_service(name: ServiceName, json: &[u8]) -> Option<Service> {
    let written: Value = serde_json::from_slice(json).ok()?;
    let service = service(name, &written);
    (!service.ports.is_empty()).then_some(service)
}

/// Returns a host without endpoints.
pub(super) fn unreachable_host(name: ServiceName, json: &[u8]) -> Option<ExternalService> {
    let external: Value = serde_json::from_slice(json).ok()?;
    let definition = |written: &Value| HostDefinition {
        host: field(written, "host"),
        namespace: field(written, "namespace"),
        export_to: field(written, "export_to"),
        addresses: field(written, "addresses"),
        automatic_address: field(written, "automatic_address"),
        ports: ports(written),
        ..HostDefinition::default()
    };
    let definitions = external.get("definitions")?.as_array()?.iter().map(definition).collect();
    Some(ExternalService { service: service(name, &field::<Value>(&external, "service")), definitions, routed: vec![] })
}

/// Returns the settings that can be read one by one. They decide which address and which path the policies of an ingress see.
pub(super) fn ingress_settings(json: &[u8]) -> Settings {
    let written: Value = serde_json::from_slice(json).unwrap_or_default();
    let topology: Value = field(&written, "topology");
    let proxy_protocol: Option<Value> = field(&topology, "proxyProtocol");
    let normalization: Option<Normalization> = field(&written, "normalization");
    Settings {
        topology: Topology {
            num_trusted_proxies: field(&topology, "numTrustedProxies"),
            forward_client_cert_details: field(&topology, "forwardClientCertDetails"),
            proxy_protocol: proxy_protocol.map(|_| ProxyProtocol {}),
        },
        // This kind leaves a path the fewest spellings.
        normalization: normalization.unwrap_or(Normalization::DecodeAndMergeSlashes),
        termination_drain_duration: None,
        istio_gateway_names: field(&written, "istio_gateway_names"),
        ingress_identity: field(&written, "ingress_identity"),
    }
}

fn service(name: ServiceName, written: &Value) -> Service {
    Service {
        name,
        global: false,
        clusterset: field(written, "clusterset"),
        address_index: field(written, "address_index"),
        clusterset_ip: field(written, "set_address"),
        cluster_ips: field(written, "addresses"),
        ports: ports(written),
        exported: None,
        routes: vec![],
        stream_routes: vec![],
        added_ports: vec![],
        grpc_web_ports: vec![],
        subsets: BTreeMap::new(),
        policy: TrafficPolicy::default(),
    }
}

fn ports(owner: &Value) -> Vec<Port> {
    let port = |written: &Value| Port {
        name: field(written, "name"),
        port: field(written, "port"),
        protocol: field(written, "protocol"),
    };
    field::<Vec<Value>>(owner, "ports").iter().map(port).collect()
}

/// Returns the default if the field is missing or cannot be read.
fn field<T: DeserializeOwned + Default>(object: &Value, name: &str) -> T {
    object.get(name).and_then(|value| T::deserialize(value).ok()).unwrap_or_default()
}
