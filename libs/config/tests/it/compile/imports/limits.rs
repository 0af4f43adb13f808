//! Exports that are too large or invalid, at the exporter and in the statements of a faulty cluster.

use isthmus_mesh::mcs::{IpFamily, MAX_EXPORTED_METADATA, PortProtocol, ServicePort, ServiceProperties};

use super::*;
use crate::compile::support::{finding_fields, service};

/// Compiles an importer of an export whose details a faulty cluster has changed.
fn with_properties(change: impl Fn(&mut ServiceProperties)) -> Compiled {
    let mut north = importer(&[&exporter("west", 1, HTTP)]);
    change_statements(&mut north, "west", |content| {
        if let Content::Export(export) = content {
            change(&mut export.details.as_mut().unwrap().properties);
        }
    });
    north.compile()
}

#[test]
fn labels_and_annotations_that_kubernetes_would_refuse_are_reported_and_left_out() {
    let mut west = exporter("west", 1, HTTP);
    let spec =
        "exportedLabels: {team: shop, 'a b': c, owner: 'Ann Lee'}, exportedAnnotations: {owner: 'Ann Lee', a/b/c: d}";
    west.set_file("01.yaml", &export_on(1, spec));
    let exported = west.compile();
    let fields = ["spec.exportedAnnotations", "spec.exportedLabels"];
    assert_eq!(finding_fields(&exported), fields.map(|field| (Kind::NotExported, field)));
    assert!(exported.findings[1].reason.contains(r#""a b", "owner""#), "{:?}", exported.findings);
    let compiled = importer(&[&west]).compile();
    assert_eq!(Vec::from_iter(import(&compiled).properties.labels.keys()), ["team"]);
    assert_eq!(Vec::from_iter(import(&compiled).properties.annotations.keys()), ["owner"]);
}

#[test]
fn too_much_metadata_is_reported_and_left_out() {
    let mut west = exporter("west", 1, HTTP);
    let spec = format!("exportedAnnotations: {{a: {}}}", "x".repeat(MAX_EXPORTED_METADATA));
    west.set_file("01.yaml", &export_on(1, &spec));
    let compiled = west.compile();
    assert!(not_exported(&compiled).contains("have 16385 bytes"));
    assert!(import(&compiled).properties.annotations.is_empty());
}

#[test]
fn udp_ports_beyond_the_limit_are_reported_and_left_out() {
    let udp: Vec<_> = (1..=300).map(|port| format!("{{name: u{port}, port: {port}, protocol: UDP}}")).collect();
    let compiled = exporter("west", 1, &format!("ports: [{}, {{name: http, port: 9080}}]", udp.join(", "))).compile();
    assert!(not_exported(&compiled).contains("300 UDP and SCTP ports"));
    assert_eq!(ports(&compiled).len(), 257);
    let Some(Resource::UdpTargets(targets)) = resource(&compiled, "udp") else { panic!() };
    assert_eq!(targets.ports.len(), 256);
}

#[test]
fn an_importer_enforces_the_limits_on_the_details_of_another_cluster() {
    let compiled = with_properties(|properties| {
        let udp =
            |port| ServicePort { name: format!("u{port}"), port, protocol: PortProtocol::Udp, ..Default::default() };
        properties.ports.extend((1..5000).map(udp));
        properties.ip_families.clear();
        properties.labels.insert("a b".into(), "c".into());
        properties.traffic_distribution = Some("x".repeat(100));
        properties.affinity_seconds = Some(u32::MAX);
    });
    let properties = &import(&compiled).properties;
    assert_eq!(for_proxies(&compiled).ports.len(), 257);
    assert_eq!(properties.ip_families, [IpFamily::V4]);
    assert!(properties.labels.is_empty() && properties.traffic_distribution.is_none());
    assert_eq!(properties.affinity_seconds, Some(86_400));
}

#[test]
fn the_tcp_ports_of_an_export_count_and_not_those_in_its_details() {
    let compiled = with_properties(|properties| properties.ports = vec![ServicePort { port: 1, ..Default::default() }]);
    assert_eq!(ports(&compiled), ["9080/TCP (http)"]);
    assert_eq!(service(&compiled).ports.len(), 1);
}

#[test]
fn a_pod_of_another_cluster_has_one_address_of_each_family_and_no_special_one() {
    let special = ["169.254.0.1", "0.0.0.0", "224.0.0.1", "242.0.0.1", "fe80::1"];
    let several = [&special[..], &["10.0.0.1", "10.0.0.2", "fd00::1"]].concat();
    for (stated, expected) in [(&special[..], vec![]), (&several[..], vec![ips(&["10.0.0.1", "fd00::1"])])] {
        let mut north = importer(&[&exporter("west", 1, HEADLESS)]);
        change_statements(&mut north, "west", |content| {
            if let Content::Summary(summary) = content {
                summary.pods[0].addresses = ips(stated);
            }
        });
        assert_eq!(Vec::from_iter(import(&north.compile()).pods.iter().map(|pod| pod.addresses.clone())), expected);
    }
}
