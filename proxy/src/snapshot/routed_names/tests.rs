//! Captured requests, whose address is that of something else than the name in their `Host`.

use std::collections::BTreeMap;

use isthmus_mesh::{
    model::{
        ALL_CALLERS, CallerRouting, ExternalService, HostDefinition, HttpRoute, Resource, Service, TrafficPolicy,
        WeightedDestination,
    },
    statement::Port,
};

use super::*;
use crate::snapshot::{
    Builder, Destination,
    tests::{common, upsert},
};

const GATEWAY_ADDRESS: &str = "10.96.0.7:80";
const OUTSIDE_ADDRESS: &str = "192.0.2.1:80";

fn service(name: &str) -> Service {
    Service {
        name: ServiceName::of_host(name).unwrap(),
        global: false,
        clusterset: false,
        address_index: None,
        clusterset_ip: None,
        cluster_ips: vec![],
        ports: vec![Port { name: "http".into(), port: 80, protocol: Protocol::Http }],
        exported: None,
        routes: vec![],
        stream_routes: vec![],
        added_ports: vec![],
        grpc_web_ports: vec![],
        subsets: BTreeMap::new(),
        policy: TrafficPolicy::default(),
    }
}

fn with_routes(name: &str) -> Service {
    let destinations = vec![WeightedDestination::new("shop/revision".parse().unwrap())];
    Service { routes: vec![HttpRoute { destinations, ..HttpRoute::default() }], ..service(name) }
}

fn alias(service: Service, external_name: &str) -> Resource {
    let definition = HostDefinition {
        host: service.name.cluster_host(),
        ports: service.ports.clone(),
        alias_of: Some(external_name.into()),
        ..HostDefinition::default()
    };
    Resource::ExternalService(Box::new(ExternalService { service, definitions: vec![definition], routed: vec![] }))
}

fn routed(host: &str) -> Resource {
    let service = with_routes(host);
    let ports = service.ports.clone();
    let definition = HostDefinition { host: host.into(), ports, routes_only: true, ..HostDefinition::default() };
    Resource::ExternalService(Box::new(ExternalService { service, definitions: vec![], routed: vec![definition] }))
}

/// Returns the snapshot of a workload in `shop`, which also knows a gateway without sidecars.
fn snapshot(resources: Vec<Resource>) -> Snapshot {
    let address: SocketAddr = GATEWAY_ADDRESS.parse().unwrap();
    let gateway = Resource::Service(Service { cluster_ips: vec![address.ip()], ..service("gateway.edge") });
    let upserts = resources.into_iter().chain([gateway]).map(upsert).collect();
    Builder::new(common(), 1).in_namespace("shop").apply(upserts, &[], true)
}

#[test]
fn the_host_chooses_an_alias_with_routes_at_the_address_of_the_service_that_it_names() {
    let gateway = service("gateway.edge").name;
    let plain = alias(service("plain.shop"), &gateway.cluster_host());
    let address = GATEWAY_ADDRESS.parse().unwrap();
    assert!(matches!(snapshot(vec![plain.clone()]).resolve(address), Destination::Passthrough));
    let snapshot = snapshot(vec![
        alias(with_routes("hello.shop"), &service("plain.shop").name.cluster_host()),
        alias(with_routes("far.other"), &gateway.cluster_host()),
        alias(with_routes("outside.shop"), "api.example.test"),
        plain,
    ]);
    assert!(matches!(snapshot.resolve(address), Destination::Service(..)));
    for (host, expected) in [
        ("hello", "shop/hello"),
        ("Hello.shop.svc.", "shop/hello"),
        (service("hello.shop").name.cluster_host().as_str(), "shop/hello"),
        ("far.other", "other/far"),
        ("far", "edge/gateway"),
        ("plain", "edge/gateway"),
        ("outside", "edge/gateway"),
    ] {
        assert_eq!(
            snapshot.requested_at_service(&gateway, host, 80).unwrap().service.name.to_string(),
            expected,
            "{host}"
        );
    }
}

#[test]
fn the_host_chooses_among_these_names_at_an_unknown_address() {
    let resources =
        vec![alias(with_routes("outside.shop"), "api.example.test"), routed("www.a.test"), routed("*.a.test")];
    let snapshot = snapshot(resources);
    assert_eq!([80, 81].map(|port| snapshot.routed_names.protocol(port)), [Some(Protocol::Http), None]);
    assert_eq!(snapshot.external_hosts.iter().count(), 0, "they get no connections by their port or by SNI");
    for (host, expected) in [
        ("outside", Some("shop/outside")),
        ("www.a.test", Some("a.test/www")),
        ("x.y.a.test", Some("a.test/*")),
        ("a.test", None),
    ] {
        let found = snapshot.requested_at_address(OUTSIDE_ADDRESS.parse().unwrap(), host);
        assert_eq!(found.map(|(state, _)| state.service.name.to_string()).as_deref(), expected, "{host}");
    }
}

#[test]
fn an_alias_of_a_hidden_service_is_hidden() {
    let gateway = service("gateway.edge").name;
    let name = service("plain.shop").name;
    let exported_to = |namespace: &str| {
        let mut routing = CallerRouting::new(ALL_CALLERS, gateway.clone(), Default::default());
        routing.export_to = Some([namespace.to_owned()].into());
        snapshot(vec![alias(service("plain.shop"), &gateway.cluster_host()), Resource::CallerRouting(routing)])
    };
    let visible = exported_to("shop");
    assert!(visible.callable_host(&name.cluster_host(), 80).is_some() && visible.routable(&name).is_some());
    let hidden = exported_to("edge");
    assert!(hidden.callable_host(&name.cluster_host(), 80).is_none() && hidden.routable(&name).is_none());
    assert!(hidden.why_unknown(&name.cluster_host()).starts_with("Service edge/gateway is hidden"));
}

#[test]
fn the_refusal_of_an_alias_without_ports_says_what_is_missing() {
    let plain = Service { ports: vec![], ..service("plain.shop") };
    let host = plain.name.cluster_host();
    let reason = snapshot(vec![alias(plain, "a.test")]).why_unknown(&host);
    assert_eq!(reason, "Service shop/plain is an ExternalName for a.test; add this port to its spec.ports");
}
