//! Which clusters the ports of an import lead to, and the names and addresses of its pods.

use std::net::{IpAddr, SocketAddr};

use isthmus_mesh::{
    clusterset_ip,
    mcs::{PodName, PortProtocol},
    model::Resource,
    name::{HostScope, ServiceName},
    request::priority::Scope,
};
use isthmus_runtime::dns::{PodLookup, Target};
use serde_json::{Value, json};

use super::{
    Addressing, Builder, Destination, Priorities, Snapshot,
    tests::{common, upsert},
};

fn db() -> ServiceName {
    "shop/db".parse().unwrap()
}

fn local() -> String {
    common().cluster.to_string()
}

fn pod(name: &str, address: &str) -> Value {
    let id = format!("{}.shop", name.split('.').next().unwrap());
    json!({ "name": name, "has_hostname": true, "id": id, "addresses": [address] })
}

fn pods(mut pods: Vec<Value>) -> Value {
    pods.sort_by_key(|pod| pod["name"].as_str().unwrap().parse::<PodName>().unwrap());
    json!({ "kind": "pods", "service": "shop/db", "pods": pods })
}

fn cluster(name: &str, health: &str) -> Value {
    json!({ "kind": "cluster", "name": name, "region": "", "trust_domain": format!("{name}.mesh.test"),
        "gateways": {}, "share": 1.0, "standing": health, "rtt_us": 0 })
}

fn decision(clusters: &[&str], share: f64) -> Value {
    let tier = |name: &&str| json!({ "name": name, "share": share, "members": [{ "cluster": name, "weight": 1.0 }] });
    json!({ "kind": "failover", "service": "shop/db", "tiers": Vec::from_iter(clusters.iter().map(tier)) })
}

fn import(fields: Value) -> Value {
    let mut import = json!({ "kind": "import", "service": "shop/db",
        "ports": [{ "port": { "name": "sql", "port": 80, "protocol": "TCP", "targetPort": 8080 } }] });
    import.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    import
}

fn service(fields: Value) -> Value {
    let mut service = json!({ "kind": "service", "name": "shop/db", "global": false, "clusterset": true,
        "address_index": 16, "set_address": "242.0.0.1", "addresses": ["10.96.0.7"], "exported": "all", "routes": [],
        "ports": [{ "name": "sql", "port": 80, "protocol": "tcp" }, { "name": "new", "port": 81, "protocol": "tcp" }],
        "subsets": {}, "policy": isthmus_mesh::model::TrafficPolicy::default() });
    service.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    service
}

/// A proxy that knows `shop/db` with an endpoint here, in `north` and in `south`.
struct Proxy(Builder);

impl Proxy {
    fn new(addressing: Addressing) -> Self {
        Self::adapted(|builder| builder.with_addressing(addressing))
    }

    fn adapted(adapt: impl FnOnce(Builder) -> Builder) -> Self {
        let mut common = common();
        common.name = "db-9.shop".into();
        common.address = "127.2.11.1".parse().unwrap();
        let mut proxy = Self(adapt(Builder::new(common, 1)));
        let group = json!([{ "zone": "", "labels": {}, "identities": [], "usable": 1, "total": 1, "weight": 1 }]);
        let endpoint = json!({ "id": "db-0.shop", "address": "10.0.0.1:15006", "locality": {}, "labels": {}, "weight": 1,
            "identity": "spiffe://here.mesh.test/ns/shop/sa/db", "state": "ready", "targets": { "80": 8080 } });
        let remote = json!({ "north": group, "south": group });
        let endpoints = json!({ "kind": "endpoints", "service": "shop/db", "local": [endpoint], "remote": remote });
        let decision = decision(&[&local(), "north", "south"], 1.0);
        proxy.apply([cluster("north", "alive"), cluster("south", "alive"), service(json!({})), endpoints, decision]);
        proxy
    }

    fn headless(addressing: Addressing) -> Self {
        let mut proxy = Self::new(addressing);
        let here = format!("db-0.{}", local());
        let all = vec![pod(&here, "10.0.0.1"), pod("db-0.north", "10.0.0.1"), pod("db-1.south", "10.0.0.1")];
        proxy.apply([import(json!({ "headless": true })), pods(all)]);
        proxy
    }

    fn apply(&mut self, resources: impl IntoIterator<Item = Value>) -> Snapshot {
        let read = |json: Value| upsert(Resource::from_json(json.to_string().as_bytes()).unwrap());
        self.0.apply(resources.into_iter().map(read).collect(), &[], true)
    }
}

fn clusters(priorities: &Priorities) -> Vec<String> {
    let name = |scope: &Scope| if let Scope::Remote(cluster) = scope { cluster.to_string() } else { "local".into() };
    priorities.list.priorities().iter().map(|priority| name(&priority.scope)).collect()
}

fn tcp_clusters(snapshot: &Snapshot, port: u16, scope: HostScope) -> Vec<String> {
    clusters(snapshot.service(&db()).unwrap().priorities(None).unwrap().for_port(port).for_scope(scope))
}

fn pod_ips(snapshot: &Snapshot, name: &str) -> Vec<IpAddr> {
    match snapshot.resolve_pod(&db(), &name.parse().unwrap()) {
        PodLookup::Found(pod, _) => pod.addresses,
        other => panic!("{name}: {other:?}"),
    }
}

fn target(snapshot: &Snapshot) -> Target {
    snapshot.resolve_service(&db(), HostScope::ClusterSet).unwrap().target
}

/// Returns the cluster and the endpoint that a connection to an address reaches.
fn reached(snapshot: &Snapshot, address: IpAddr, port: u16) -> Result<String, String> {
    let Destination::Pod(service, name) = snapshot.resolve(SocketAddr::new(address, port)) else {
        return Err("no pod has the address".into());
    };
    let pod = snapshot.pod_port(&service, &name, PortProtocol::Tcp, port).map_err(|(_, reason)| reason)?;
    let priorities = pod.state.priorities(None).unwrap().for_scope(HostScope::ClusterSet);
    assert!(priorities.list.choose(0).is_some());
    Ok(format!("{} {} {}", clusters(priorities).join(","), pod.state.pinned.as_ref().unwrap(), pod.port))
}

#[test]
fn a_port_leads_only_to_the_clusters_that_export_it() {
    let ports = json!([
        { "port": { "name": "sql", "port": 80, "protocol": "TCP" } },
        { "port": { "name": "new", "port": 81, "protocol": "TCP" }, "clusters": ["south"] },
        { "port": { "name": "dns", "port": 80, "protocol": "UDP" }, "clusters": ["north"] },
    ]);
    let snapshot =
        Proxy::new(Addressing::Captured).apply([import(json!({ "ports": ports, "remote_only_ports": [81] }))]);
    assert_eq!(tcp_clusters(&snapshot, 80, HostScope::ClusterSet), ["local", "north", "south"]);
    assert_eq!(tcp_clusters(&snapshot, 81, HostScope::ClusterSet), ["south"]);
    assert_eq!(clusters(snapshot.service(&db()).unwrap().udp.as_ref().unwrap().priorities(80).unwrap()), ["north"]);
    assert!(matches!(snapshot.resolve("10.96.0.7:81".parse().unwrap()), Destination::Unknown));
}

#[test]
fn a_local_service_serves_the_clusterset_only_if_it_is_exported_or_global() {
    let of =
        |addressing, fields| tcp_clusters(&Proxy::new(addressing).apply([service(fields)]), 80, HostScope::ClusterSet);
    assert_eq!(of(Addressing::Captured, json!({ "exported": null })), ["north", "south"]);
    assert_eq!(of(Addressing::ClusterProxy, json!({ "exported": null })), ["north", "south"]);
    assert_eq!(of(Addressing::Captured, json!({ "exported": null, "global": true })).len(), 3);
    assert_eq!(of(Addressing::Listeners, json!({ "exported": null })).len(), 3, "both names have one address");
    let snapshot = Proxy::new(Addressing::Captured).apply([service(json!({ "exported": null }))]);
    assert_eq!(tcp_clusters(&snapshot, 80, HostScope::Cluster), ["local"]);
}

#[test]
fn every_address_of_an_import_leads_to_it() {
    let mut proxy = Proxy::new(Addressing::Captured);
    let ipv4: IpAddr = "242.0.0.1".parse().unwrap();
    let ipv6: IpAddr = "fd49:7374:686d::f200:1".parse().unwrap();
    let of_proxy: IpAddr = "10.96.9.9".parse().unwrap();
    assert_eq!(target(&proxy.apply([])), Target::Addresses(vec![ipv4]));
    let snapshot = proxy.apply([import(json!({ "has_ipv6": true, "proxy_ips": [of_proxy] }))]);
    assert_eq!(target(&snapshot), Target::Addresses(vec![ipv4]), "the workload has no IPv6");
    let ports = isthmus_mesh::model::CapturedPorts::AllExcept([].into());
    let snapshot = proxy.apply([json!({ "kind": "workload", "id": "db-9.shop", "address": "127.2.11.1:15006",
        "second_address": "fd00::9", "identity": "spiffe://here.mesh.test/ns/shop/sa/db", "ports": ports })]);
    assert_eq!(target(&snapshot), Target::Addresses(vec![ipv4, ipv6]));
    for address in [ipv4, ipv6, of_proxy] {
        let destination = snapshot.resolve(SocketAddr::new(address, 80));
        assert!(matches!(destination, Destination::Service(_, HostScope::ClusterSet)), "{address}");
    }
    let udp = json!([{ "port": { "port": 53, "protocol": "UDP" } }]);
    let snapshot = proxy.apply([import(json!({ "ports": udp, "proxy_ips": [of_proxy] }))]);
    assert_eq!(target(&snapshot), Target::Addresses(vec![of_proxy]), "datagrams are not captured");
}

#[test]
fn a_workload_with_ipv6_alone_gets_no_ipv4_address() {
    let mut common = common();
    common.address = "fd00::9".parse().unwrap();
    let snapshot = Proxy(Builder::new(common, 1).with_addressing(Addressing::Captured)).apply([service(json!({}))]);
    assert_eq!(target(&snapshot), Target::Addresses(vec!["fd49:7374:686d::f200:1".parse().unwrap()]));
    let automatic = clusterset_ip::to_ipv6([240, 240, 0, 1].into());
    assert!(matches!(snapshot.resolve((automatic, 80).into()), Destination::Unknown), "a ServiceEntry may have it");
}

#[test]
fn pods_with_the_same_address_in_three_clusters_are_told_apart() {
    let snapshot = Proxy::headless(Addressing::Captured).apply([]);
    let at = |name: &str, port| reached(&snapshot, pod_ips(&snapshot, name)[0], port);
    assert_eq!(at(&format!("db-0.{}", local()), 8080).as_deref(), Ok("local db-0.shop 80"));
    assert_eq!(at("db-0.north", 8080).as_deref(), Ok("north db-0.shop 80"));
    assert_eq!(at("db-1.south", 80).as_deref(), Ok("south db-1.shop 80"));
    assert_eq!(at("db-1.south", 22), Err("south exports no port 22/TCP of shop/db".into()));
    let IpAddr::V4(ipv4) = pod_ips(&snapshot, "db-0.north")[0] else { panic!() };
    assert_eq!(reached(&snapshot, clusterset_ip::to_ipv6(ipv4).into(), 80).as_deref(), Ok("north db-0.shop 80"));
}

#[test]
fn a_pod_keeps_its_address_while_it_moves_and_is_refused_while_it_is_away() {
    let mut proxy = Proxy::headless(Addressing::Captured);
    let address = pod_ips(&proxy.apply([]), "db-0.north")[0];
    let away = proxy.apply([pods(vec![])]);
    assert_eq!(reached(&away, address, 80), Err("shop/db has no ready pod db-0.north".into()));
    assert_eq!(away.resolve_pod(&db(), &"db-0.north".parse().unwrap()), PodLookup::Missing);
    let back = proxy.apply([pods(vec![pod("db-0.north", "10.0.0.99")])]);
    let is_dead = |snapshot: &Snapshot| {
        snapshot.dead_addresses(&db(), &[80].into(), &[].into()).contains(&SocketAddr::new(address, 80))
    };
    assert!(is_dead(&away) && !is_dead(&back));
    assert_eq!(pod_ips(&back, "db-0.north"), [address]);
    assert!(reached(&back, address, 80).is_ok());
}

#[test]
fn a_pod_finds_its_own_address_under_its_own_name() {
    let own = format!("db-9.{}", local());
    let snapshot = Proxy::headless(Addressing::Captured).apply([pods(vec![pod(&own, "10.0.0.9")])]);
    assert_eq!(pod_ips(&snapshot, &own), [IpAddr::from([10, 0, 0, 9])]);
}

#[test]
fn a_pod_is_reached_in_a_drained_cluster_but_not_in_one_that_the_policy_rules_out() {
    let snapshot = Proxy::headless(Addressing::Captured).apply([decision(&["north"], 0.0)]);
    assert!(reached(&snapshot, pod_ips(&snapshot, "db-0.north")[0], 80).is_ok());
    let refused = reached(&snapshot, pod_ips(&snapshot, "db-1.south")[0], 80);
    assert_eq!(refused, Err("the failover policy of shop/db does not include south".into()));
}

#[test]
fn the_name_of_a_headless_service_lists_reachable_pods_once_they_are_fetched() {
    let mut unfetched = Proxy::new(Addressing::Captured);
    let snapshot = unfetched.apply([import(json!({ "headless": true }))]);
    assert_eq!(target(&snapshot), Target::Addresses(vec![[242, 0, 0, 1].into()]));
    assert_eq!(snapshot.resolve_pod(&db(), &"db-0.north".parse().unwrap()), PodLookup::Unknown);
    let snapshot = Proxy::headless(Addressing::Captured).apply([cluster("south", "dead")]);
    let Target::Pods(listed) = target(&snapshot) else { panic!("it is headless") };
    assert_eq!(Vec::from_iter(listed.iter().map(|pod| pod.name.cluster.to_string())), [local(), "north".into()]);
    assert!(matches!(snapshot.resolve("242.0.0.1:80".parse().unwrap()), Destination::Service(..)), "clients keep it");
}

#[test]
fn on_a_host_a_pod_has_listeners_and_gives_its_address_up_to_a_service() {
    let mut proxy = Proxy::headless(Addressing::Listeners);
    let called = |snapshot: &Snapshot, address: IpAddr, port| {
        let frontend = snapshot.frontends.get(&(SocketAddr::new(address, port), PortProtocol::Tcp))?;
        Some(format!("{} {:?}", frontend.service, frontend.pod.as_ref().map(ToString::to_string)))
    };
    let snapshot = proxy.apply([]);
    let first = pod_ips(&snapshot, "db-0.north")[0];
    assert_eq!(called(&snapshot, first, 8080).unwrap(), r#"shop/db Some("db-0.north")"#);
    let IpAddr::V4(address) = first else { panic!() };
    let snapshot = proxy.apply([service(json!({ "name": "shop/web", "address_index": address.octets()[3] }))]);
    assert_eq!(called(&snapshot, first, 80).unwrap(), "shop/web None");
    assert_eq!(called(&snapshot, first, 8080), None);
    assert_eq!(called(&snapshot, pod_ips(&snapshot, "db-0.north")[0], 80).unwrap(), r#"shop/db Some("db-0.north")"#);
}

#[test]
fn under_isthmus_run_every_service_has_an_address_and_no_pod_loses_its_address() {
    let mut proxy = Proxy::adapted(Builder::without_service_listeners);
    let snapshot = proxy.apply([import(json!({ "headless": true })), pods(vec![pod("db-0.north", "10.0.0.1")])]);
    let of_pod = pod_ips(&snapshot, "db-0.north");
    let name = |number: u16| format!("shop/s{number}").parse::<ServiceName>().unwrap();
    let numbered = |number, index: Option<u16>| service(json!({ "name": name(number), "address_index": index }));
    let address_of = |snapshot: &Snapshot, number| {
        let host = snapshot.resolve_service(&name(number), HostScope::ClusterSet).unwrap();
        let Target::Addresses(addresses) = host.target else { panic!("it is not headless") };
        let frontend = snapshot.frontends.get(&(SocketAddr::new(addresses[0], 80), PortProtocol::Tcp));
        assert_eq!(frontend.unwrap().service, name(number));
        addresses[0]
    };
    let snapshot = proxy.apply((17..600).map(|number| numbered(number, (number <= 254).then_some(number))));
    for number in 17..600 {
        assert_eq!(address_of(&snapshot, number).is_loopback(), number <= 254);
    }
    assert_eq!(pod_ips(&snapshot, "db-0.north"), of_pod);
    assert_eq!(snapshot.host_at(of_pod[0]).unwrap(), "db-0.north.db.shop.svc.clusterset.local");

    let known = address_of(&snapshot, 300);
    let snapshot = proxy.apply([numbered(17, None), numbered(300, Some(17))]);
    assert_eq!(address_of(&snapshot, 300), known, "an index that comes later changes nothing");
    let restarted = Proxy::adapted(Builder::without_service_listeners).apply([numbered(300, None)]);
    assert_eq!(address_of(&restarted, 300), known);
}

#[test]
fn the_addresses_of_services_and_pods_lead_back_to_their_names() {
    for addressing in [Addressing::Captured, Addressing::Listeners] {
        let snapshot = Proxy::new(addressing).apply([]);
        let Target::Addresses(addresses) = target(&snapshot) else { panic!("it is not headless") };
        assert_eq!(snapshot.host_at(addresses[0]).unwrap(), "db.shop.svc.clusterset.local");
        assert_eq!(snapshot.host_at([10, 96, 0, 7].into()), None);
        let snapshot = Proxy::headless(addressing).apply([]);
        let address = pod_ips(&snapshot, "db-0.north")[0];
        assert_eq!(snapshot.host_at(address).unwrap(), "db-0.north.db.shop.svc.clusterset.local");
    }
}

#[test]
fn a_pod_finds_the_address_that_all_other_workloads_have_for_it() {
    let own: PodName = format!("db-9.{}", local()).parse().unwrap();
    let shared = IpAddr::V4(clusterset_ip::pod_candidates(&db(), &own).next().unwrap());
    for addressing in [Addressing::Captured, Addressing::Listeners] {
        let snapshot = Proxy::headless(addressing).apply([pods(vec![pod(&own.to_string(), "10.0.0.9")])]);
        let PodLookup::Found(found, _) = snapshot.resolve_virtual_pod(&db(), &own) else { panic!("it is listed") };
        assert_eq!(found.addresses, [shared]);
        assert_eq!(snapshot.host_at(shared), Some(own.host(&db())));
    }
}

#[test]
fn a_port_that_the_service_does_not_list_is_reached_only_in_the_local_cluster() {
    let snapshot = Proxy::headless(Addressing::Captured).apply([]);
    let real = |name: &str, port| snapshot.unlisted_port(SocketAddr::new(pod_ips(&snapshot, name)[0], port));
    let here = format!("db-0.{}", local());
    assert_eq!(real(&here, 4369), Some(SocketAddr::from(([10, 0, 0, 1], 4369))));
    assert_eq!(real(&here, 8080), None);
    assert_eq!(real("db-0.north", 4369), None, "a local pod has the same address");
}
