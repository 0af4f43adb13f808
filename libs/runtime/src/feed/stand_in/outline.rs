//! Stand-ins for which the key is not enough. They take names, addresses and ports from the unreadable resource.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::{
    model::{ExternalService, Fence, Fences, HostDefinition, Service, TrafficPolicy},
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
