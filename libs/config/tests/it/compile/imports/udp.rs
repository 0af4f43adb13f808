//! Exported ports of other protocols than TCP.

use isthmus_mesh::{mcs::PortProtocol, model::UdpTargets};

use super::*;
use crate::compile::support::{remote_usable, service};

fn dns_at(target: &str) -> String {
    format!("ports: [{{name: dns, port: 53, protocol: UDP, targetPort: {target}}}]")
}

fn targets(compiled: &Compiled) -> &UdpTargets {
    let Some(Resource::UdpTargets(targets)) = resource(compiled, "udp") else { panic!("{:?}", compiled.findings) };
    targets
}

fn target_of(compiled: &Compiled, endpoint: &str) -> Option<u16> {
    targets(compiled).target(53, &endpoint.parse().unwrap())
}

#[test]
fn a_service_with_only_a_udp_port_is_imported_with_its_endpoints() {
    let west = exporter("west", 1, &dns_at("5353"));
    let exported = west.compile();
    assert_eq!(exported.findings, []);
    assert_eq!(target_of(&exported, "details-0"), Some(5353));
    assert!(targets(&exported).ports[0].by_endpoint.is_empty(), "the resource does not change with the pods");
    let imported = importer(&[&west]).compile();
    assert!(for_proxies(&imported).port(PortProtocol::Udp, 53).is_some() && service(&imported).ports.is_empty());
    assert_eq!(remote_usable(&imported), 1);
    assert_eq!(resource(&imported, "udp"), None);
}

#[test]
fn a_named_target_is_resolved_for_each_pod_and_a_missing_one_is_reported() {
    let mut west = exporter("west", 1, &dns_at("dns"));
    west.workloads.extend([pod("west", 1, &["10.0.0.1"]), pod("west", 2, &["10.0.0.2"])]);
    west.workloads[0].ports.insert("dns".into(), 5300);
    west.workloads[1].pod.as_mut().unwrap().udp_ports.insert("dns".into(), 5301);
    // In a pod, this is a TCP port.
    west.workloads[2].ports.insert("dns".into(), 5302);
    let compiled = west.compile();
    let found = ["details-0", "details-1", "details-2"].map(|id| target_of(&compiled, id));
    assert_eq!(found, [Some(5300), Some(5301), None]);
    assert!(not_exported(&compiled).starts_with("details-2 has no UDP port"));
}

#[test]
fn without_a_selector_the_slice_has_the_target() {
    let slice =
        "addressType: IPv4, ports: [{name: dns, port: 5353, protocol: UDP}], endpoints: [{addresses: [10.0.0.1]}]";
    let mut west = with_slices("west", &dns_at("53"), &[slice]);
    west.workloads.push(pod("west", 0, &["10.0.0.1"]));
    assert_eq!(target_of(&west.compile(), "details-0"), Some(5353));
}

#[test]
fn an_sctp_port_is_reported_and_listed_but_not_carried() {
    let west = exporter("west", 1, "ports: [{name: http, port: 9080}, {name: ran, port: 142, protocol: SCTP}]");
    assert!(not_exported(&west.compile()).starts_with("port 142 of its Service has the protocol \"SCTP\""));
    let compiled = importer(&[&west]).compile();
    assert_eq!(ports(&compiled), ["9080/TCP (http)", "142/SCTP (ran)"]);
    assert_eq!(import(&compiled).carried_ports().count(), 1);
    assert_eq!(resource(&compiled, "import"), None);
}
