//! The ports and properties of an import, and the conflicts between its exports.

use isthmus_config::compile::Compilation;
use isthmus_mesh::{
    clusterset_ip,
    mcs::{IpFamily, PortProtocol},
    statement::Protocol,
};

use super::*;
use crate::compile::support::{finding_fields, service};

fn as_earlier_release(content: &mut Content) {
    match content {
        Content::Export(export) => export.details = None,
        Content::Summary(summary) => summary.pods.clear(),
        _ => {}
    }
}

/// Returns the conflicts that each of two exporters reports once they know each other.
fn conflicts_between(mut one: Cluster, mut other: Cluster) -> [Vec<ConflictKind>; 2] {
    one.import_from(&other);
    other.import_from(&one);
    [one, other].map(|cluster| conflicts(&cluster.compile()))
}

/// Returns the exporters that a TCP port leads to.
fn clusters_of(compiled: &Compiled, port: u16) -> Vec<&str> {
    let port = for_proxies(compiled).port(PortProtocol::Tcp, port).unwrap();
    import(compiled).clusters.keys().filter(|cluster| port.leads_to(cluster)).map(|name| name.as_str()).collect()
}

#[test]
fn an_ordinary_service_has_an_import_but_no_further_resource_for_sidecars() {
    let west = exporter("west", 1, HTTP);
    let mut east = exporter("east", 2, HTTP);
    east.import_from(&west);
    for compiled in [west.compile(), east.compile(), importer(&[&west, &east]).compile()] {
        assert_eq!(ports(&compiled), ["9080/TCP (http)"]);
        assert_eq!(import(&compiled).clusterset_ips, [IpAddr::V4(service(&compiled).clusterset_ip.unwrap())]);
        assert!(import(&compiled).clusters.values().all(|cluster| cluster.is_ready));
        assert_eq!(compiled.findings, []);
        for kind in ["import", "pods", "udp", "cluster-proxy/endpoints", "cluster-proxy/listeners"] {
            assert_eq!(resource(&compiled, kind), None, "{kind}");
        }
    }
}

#[test]
fn an_export_without_a_service_or_of_an_external_name_makes_no_import() {
    let external = yaml("Service bookinfo/details", "", "spec: {type: ExternalName, externalName: api.example.com}");
    let export = export_on(1, "");
    for (files, kind) in [(vec![&*export], Kind::NoService), (vec![&*external, &*export], Kind::ExternalService)] {
        let west = Cluster::new("west", &files, &["a"]);
        assert_eq!(finding_fields(&west.compile()), [(kind, "metadata.name")]);
        assert_eq!(west.compile().imports.get(&details()), None);
        assert_eq!(importer(&[&west]).compile().imports.get(&details()), None);
    }
}

#[test]
fn the_ports_are_the_union_and_each_leads_only_to_its_exporters() {
    let mut west = exporter("west", 1, HTTP);
    let east = exporter("east", 2, HTTP_AND_ADMIN);
    let north = importer(&[&west, &east]);
    west.import_from(&east);
    for (compiled, remote_only) in [(north.compile(), vec![]), (west.compile(), vec![9090])] {
        assert_eq!(ports(&compiled), ["9080/TCP (http)", "9090/TCP (admin)"]);
        assert_eq!(Vec::from_iter(service(&compiled).ports.iter().map(|port| port.port)), [9080, 9090]);
        assert_eq!(clusters_of(&compiled, 9080), ["east", "west"]);
        assert_eq!(clusters_of(&compiled, 9090), ["east"]);
        assert_eq!(Vec::from_iter(import(&compiled).clusters.values().map(|cluster| cluster.ports.len())), [2, 1]);
        assert_eq!(Vec::from_iter(for_proxies(&compiled).remote_only_ports.clone()), remote_only);
    }
}

#[test]
fn a_route_without_a_port_keeps_working_when_another_cluster_adds_one() {
    let routes = |host: &str| {
        let spec = format!("spec: {{hosts: [{host}], http: [{{route: [{{destination: {{host: details}}}}]}}]}}");
        yaml(&format!("VirtualService bookinfo/{host}"), "", &spec)
    };
    let mut west = exporter("west", 1, HTTP);
    west.add_file(&yaml("Service bookinfo/front", "", "spec: {ports: [{name: http, port: 80}]}"));
    west.add_file(&routes("front"));
    west.add_file(&routes("details"));
    let before = west.compile_next(Compilation::default());
    west.import_from(&exporter("east", 2, HTTP_AND_ADMIN));
    let compiled = west.compile_next(before).compiled;
    let port_in_route = |host| {
        let routed = compiled.service_for("bookinfo", &ServiceName::new("bookinfo", host).unwrap()).unwrap();
        routed.routes[0].destinations[0].port
    };
    assert_eq!(port_in_route("front"), Some(9080));
    assert_eq!(port_in_route("details"), None, "its own routes keep the port that was called");
}

#[test]
fn the_oldest_export_decides_whatever_the_names_of_the_clusters() {
    for (older, newer) in [("east", "west"), ("west", "east")] {
        let spec =
            "trafficDistribution: PreferClose, ports: [{name: web, port: 80, appProtocol: grpc}, {name: db, port: 42}]";
        let mut first = exporter(older, 1, spec);
        first.set_file("01.yaml", &export_on(1, "exportedLabels: {team: a}, exportedAnnotations: {owner: ann}"));
        let spec = "clusterIP: None, ports: [{name: web, port: 80, appProtocol: tcp}, {name: db, port: 43}]";
        let mut second = exporter(newer, 2, spec);
        second.set_file("01.yaml", &export_on(2, "exportedLabels: {tier: b}"));
        let compiled = importer(&[&first, &second]).compile();
        assert_eq!(import(&compiled).properties, import(&first.compile()).properties);
        assert_eq!(import(&compiled).properties.labels, BTreeMap::from([("team".to_owned(), "a".to_owned())]));
        assert_eq!(service(&compiled).ports[0].protocol, Protocol::Grpc);
        assert_eq!(clusters_of(&compiled, 42), [older]);
        assert_eq!(service(&compiled).ports.len(), 2);
    }
}

#[test]
fn every_exporter_reports_a_conflict() {
    let with_http = |fields: &str| format!("{fields}, {HTTP}");
    for (spec, export, kind) in [
        (HEADLESS.into(), "", ConflictKind::Type),
        (HTTP_AND_ADMIN.into(), "", ConflictKind::Port),
        (HTTP.replace("9080", "9081"), "", ConflictKind::Port),
        (with_http("sessionAffinity: ClientIP"), "", ConflictKind::SessionAffinity),
        (with_http("internalTrafficPolicy: Local"), "", ConflictKind::InternalTrafficPolicy),
        (with_http("trafficDistribution: PreferClose"), "", ConflictKind::TrafficDistribution),
        (HTTP.into(), "exportedLabels: {a: b}", ConflictKind::Labels),
        (HTTP.into(), "exportedAnnotations: {a: b}", ConflictKind::Annotations),
    ] {
        let mut east = exporter("east", 2, &spec);
        east.set_file("01.yaml", &export_on(2, export));
        assert_eq!(conflicts_between(exporter("west", 1, HTTP), east), [[kind], [kind]], "{spec} {export}");
    }
}

#[test]
fn exports_conflict_only_if_some_cluster_imports_both() {
    for (of_west, of_east, count) in [("north", "south", 0), ("north", "north, south", 1), ("east", "south", 1)] {
        let mut west = exporter("west", 1, HTTP);
        west.set_file("01.yaml", &export_on(1, &format!("consumers: [{of_west}]")));
        let mut east = exporter("east", 2, HTTP_AND_ADMIN);
        east.set_file("01.yaml", &export_on(2, &format!("consumers: [{of_east}]")));
        assert_eq!(conflicts_between(west, east).map(|found| found.len()), [count; 2], "{of_west}; {of_east}");
    }
}

#[test]
fn an_exporter_of_an_earlier_release_keeps_its_ports_and_the_clusterset_ip() {
    let spec = "clusterIP: None, ports: [{name: http, port: 9080}, {name: dns, port: 53, protocol: UDP}]";
    let mut east = exporter("east", 1, spec);
    east.import_from(&exporter("west", 2, spec));
    let upgraded = east.clone();
    change_statements(&mut east, "west", as_earlier_release);
    let mixed = east.compile_next(Compilation::default());
    assert_eq!(mixed.compiled.findings, [], "what it cannot say is no conflict");
    assert_eq!(ports(&mixed.compiled), ["9080/TCP (http)", "53/UDP (dns)"]);
    assert!(!import(&mixed.compiled).properties.headless && import(&mixed.compiled).clusterset_ips.len() == 1);
    assert_eq!(clusters_of(&mixed.compiled, 9080), ["east", "west"]);
    assert!(!for_proxies(&mixed.compiled).port(PortProtocol::Udp, 53).unwrap().leads_to(&"west".parse().unwrap()));
    let compiled = upgraded.compile_next(mixed).compiled;
    assert_eq!(pod_names(&compiled), ["details-0.east", "details-0.west"]);
    assert!(service(&compiled).clusterset_ip.is_some(), "clients may still have it");
}

#[test]
fn an_import_has_a_clusterset_ip_of_each_family_in_their_order() {
    for (families, expected) in [("IPv6", vec![IpFamily::V6]), ("IPv6, IPv4", vec![IpFamily::V6, IpFamily::V4])] {
        let compiled = importer(&[&exporter("west", 1, &format!("ipFamilies: [{families}], {HTTP}"))]).compile();
        let addresses = &import(&compiled).clusterset_ips;
        assert_eq!(Vec::from_iter(addresses.iter().copied().map(IpFamily::of)), expected);
        assert_eq!(addresses[0], clusterset_ip::to_ipv6(service(&compiled).clusterset_ip.unwrap()));
        assert!(for_proxies(&compiled).has_ipv6);
    }
    let ipv6 = exporter("east", 2, &format!("ipFamilies: [IPv6], {HTTP}"));
    let compiled = importer(&[&exporter("west", 1, HTTP), &ipv6]).compile();
    assert_eq!(import(&compiled).properties.ip_families, [IpFamily::V4, IpFamily::V6]);
}

#[test]
fn the_affinity_of_an_export_applies_where_it_is_imported_but_not_its_node_locality() {
    let spec = format!(
        "sessionAffinity: ClientIP, sessionAffinityConfig: {{clientIP: {{timeoutSeconds: 10}}}}, \
         internalTrafficPolicy: Local, {HTTP}"
    );
    let compiled = importer(&[&exporter("west", 1, &spec)]).compile();
    assert_eq!(import(&compiled).properties.affinity_seconds, Some(10));
    assert_eq!(import(&compiled).properties.internal_traffic_policy.as_deref(), Some("Local"));
    let imported = compiled.service_for("shop", &details()).unwrap();
    assert!(imported.policy.load_balancer.session_affinity && !imported.policy.load_balancer.node_local);
}

#[test]
fn the_import_and_its_resources_go_with_the_last_export() {
    let mut west = exporter("west", 1, "clusterIP: None, ports: [{name: dns, port: 53, protocol: UDP}]");
    let exported = west.compile_next(Compilation::default());
    let has_resources = |compiled: &Compiled| ["import", "pods", "udp"].map(|kind| resource(compiled, kind).is_some());
    assert_eq!(has_resources(&exported.compiled), [true; 3]);
    west.set_file("01.yaml", "");
    let compiled = west.compile_next(exported).compiled;
    assert_eq!(has_resources(&compiled), [false; 3]);
    assert_eq!(compiled.imports.get(&details()), None);
}
