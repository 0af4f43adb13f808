//! Captured requests, whose address is that of something else than the name in their `Host`.

use std::collections::BTreeMap;

use isthmus_mesh::{
    model::{
        ALL_CALLERS, CallerRouting, Endpoint, EndpointState, Endpoints, ExternalService, HostDefinition, HttpRoute,
        Reach, Resource, Service, TrafficPolicy, WeightedDestination,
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
    let pod = Endpoint {
        id: "gateway-1".parse().unwrap(),
        address: "10.244.1.9:80".parse().unwrap(),
        locality: Default::default(),
        labels: BTreeMap::new(),
        identity: "spiffe://local.mesh.test/ns/edge/sa/gateway".parse().unwrap(),
        weight: 1,
        state: EndpointState::Ready,
        targets: [(80, 80)].into(),
        reach: Reach::Address,
    };
    let pods = Endpoints { service: service("gateway.edge").name, local: vec![pod], remote: BTreeMap::new() };
    let upserts = resources.into_iter().chain([gateway, Resource::Endpoints(pods)]).map(upsert).collect();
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

/// Returns the host of a ServiceEntry with the ports 80 and 81. Its address may be `automatic` or empty.
fn entry(host: &str, address: &str) -> Resource {
    let ports = [80, 81].map(|port| Port { name: format!("http-{port}"), port, protocol: Protocol::Http }).to_vec();
    let definition = HostDefinition {
        host: host.into(),
        ports: ports.clone(),
        addresses: address.parse().into_iter().collect(),
        automatic_address: address == "automatic",
        ..HostDefinition::default()
    };
    let service = Service { ports, ..service(host) };
    Resource::ExternalService(Box::new(ExternalService { service, definitions: vec![definition], routed: vec![] }))
}

fn requested(snapshot: &Snapshot, to: &str, host: &str) -> Option<String> {
    snapshot.requested_at_address(to.parse().unwrap(), host).map(|(state, _)| state.service.name.to_string())
}

#[test]
fn at_the_address_of_a_service_entry_the_host_chooses_only_an_alias_of_it() {
    let snapshot = snapshot(vec![
        entry("api.own.test", "192.0.2.1/32"),
        entry("www.block.test", "198.51.100.0/24"),
        entry("www.other.test", ""),
        alias(with_routes("own.shop"), "api.own.test"),
        alias(with_routes("other.shop"), "www.other.test"),
        routed("www.a.test"),
    ]);
    for host in ["www.other.test", "other", "www.a.test"] {
        assert_eq!(requested(&snapshot, OUTSIDE_ADDRESS, host).as_deref(), Some("own.test/api"), "{host}");
    }
    assert_eq!(requested(&snapshot, OUTSIDE_ADDRESS, "own").as_deref(), Some("shop/own"));
    assert_eq!(requested(&snapshot, "198.51.100.7:80", "www.a.test").as_deref(), Some("a.test/www"));
    let owners = |to: &str| snapshot.owners_of(to.parse().unwrap()).count();
    assert_eq!([OUTSIDE_ADDRESS, "198.51.100.7:80"].map(owners), [1, 0]);
}

#[test]
fn no_name_chooses_at_an_address_whose_service_or_port_is_gone() {
    let gateway = Service { cluster_ips: vec![[10, 96, 0, 7].into()], ..service("gateway.edge") };
    let hello = alias(with_routes("hello.shop"), &gateway.name.cluster_host());
    let name = gateway.name.clone();
    let resources = [Resource::Service(gateway), entry("www.other.test", ""), routed("www.a.test"), hello];
    let mut builder = Builder::new(common(), 1).in_namespace("shop");
    let before = builder.apply(resources.map(upsert).into(), &[], true);
    let after = builder.apply(vec![], &[format!("service/{name}")], true);
    assert!(before.requested_at_service(&name, "hello", 80).is_some());
    assert!(after.requested_at_service(&name, "hello", 80).is_none());
    for (snapshot, to) in [(&before, "10.96.0.7:81"), (&after, GATEWAY_ADDRESS), (&after, "240.240.0.1:80")] {
        assert_eq!(["www.other.test", "www.a.test"].map(|host| requested(snapshot, to, host)), [None, None], "{to}");
    }
    assert_eq!(requested(&after, OUTSIDE_ADDRESS, "www.other.test").as_deref(), Some("other.test/www"));
}

#[test]
fn no_name_chooses_at_the_address_of_a_hidden_service() {
    let mut hiding = CallerRouting::new(ALL_CALLERS, service("gateway.edge").name, Default::default());
    hiding.export_to = Some(["edge".to_owned()].into());
    let mut resources = vec![Resource::CallerRouting(hiding), entry("www.other.test", ""), routed("www.a.test")];
    let hidden = snapshot(resources.clone());
    let to = GATEWAY_ADDRESS.parse().unwrap();
    assert!(matches!(hidden.resolve(to), Destination::Unknown));
    assert_eq!(["www.other.test", "www.a.test"].map(|host| requested(&hidden, GATEWAY_ADDRESS, host)), [None, None]);

    resources.extend([entry("a.block.test", "10.96.0.0/12"), entry("b.block.test", "10.96.0.0/12")]);
    let in_block = snapshot(resources);
    let [a, b] = ["a.block.test", "b.block.test"].map(|host| requested(&in_block, GATEWAY_ADDRESS, host));
    assert!(a.is_some() && a == b, "{a:?} {b:?}");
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
