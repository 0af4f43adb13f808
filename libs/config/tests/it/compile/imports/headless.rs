//! The pods of a headless import, and their names.

use isthmus_config::compile::{Compilation, SidecarState};
use isthmus_mesh::{
    mcs::{MAX_PODS, PortProtocol},
    model::EndpointState,
};

use super::*;

fn stateful_set(cluster: &str, spec: &str) -> Cluster {
    let workloads = vec![pod(cluster, 0, &["10.0.0.1"]), pod(cluster, 1, &["10.0.0.2"])];
    Cluster { workloads, ..exporter(cluster, 1, spec) }
}

#[test]
fn each_pod_has_a_name_in_every_cluster_also_if_their_addresses_overlap() {
    let mut west = stateful_set("west", HEADLESS);
    let east = stateful_set("east", HEADLESS);
    let north = importer(&[&west, &east]);
    west.import_from(&east);
    for compiled in [west.compile(), north.compile()] {
        assert_eq!(pod_names(&compiled), ["db-0.east", "db-1.east", "db-0.west", "db-1.west"]);
        assert!(import(&compiled).clusterset_ips.is_empty() && for_proxies(&compiled).headless);
        let Some(Resource::Pods(pods)) = resource(&compiled, "pods") else { panic!() };
        let found = pods.get(&"db-1.west".parse().unwrap()).unwrap();
        assert_eq!((found.id.as_str(), found.has_hostname), ("details-1", true));
        assert_eq!(found.addresses, ips(&["10.0.0.2"]));
    }
}

#[test]
fn a_hostname_counts_only_in_the_service_of_its_subdomain() {
    let mut west = stateful_set("west", HEADLESS);
    west.workloads[1].pod.as_mut().unwrap().subdomain = "other".into();
    let compiled = importer(&[&west]).compile();
    assert_eq!(pod_names(&compiled), ["10-0-0-2.west", "db-0.west"]);
    assert!(!import(&compiled).pods[0].has_hostname);
}

#[test]
fn an_unready_pod_has_a_name_only_if_the_service_publishes_it() {
    let early = format!("publishNotReadyAddresses: true, {HEADLESS}");
    for (spec, expected) in [(HEADLESS, vec!["db-0.west"]), (&early, vec!["db-0.west", "db-1.west"])] {
        let mut west = stateful_set("west", spec);
        west.workloads[1].state = EndpointState::Unready;
        assert_eq!(pod_names(&west.compile()), expected);
        assert_eq!(pod_names(&importer(&[&west]).compile()), expected);
    }
}

#[test]
fn a_pod_that_moves_keeps_its_name_and_changes_only_the_list_of_pods() {
    let mut west = stateful_set("west", HEADLESS);
    let before = importer(&[&west]).compile_next(Compilation::default());
    let resources = before.compiled.resources.clone();
    west.workloads[0] = pod("west", 0, &["10.0.0.9"]);
    let compiled = importer(&[&west]).compile_next(before).compiled;
    assert_eq!(pod_names(&compiled), ["db-0.west", "db-1.west"]);
    assert_eq!(import(&compiled).pods[0].addresses, ips(&["10.0.0.9"]));
    let changed = compiled.resources.values().filter(|new| resources.get(new.key().as_str()) != Some(*new));
    assert_eq!(Vec::from_iter(changed.map(|resource| resource.key())), ["pods/bookinfo/details"]);
}

#[test]
fn the_pods_of_a_cluster_that_is_dead_for_too_long_lose_their_names() {
    let mut north = importer(&[&stateful_set("west", HEADLESS)]);
    north.remote_clusters.values_mut().for_each(|west| west.stale = true);
    assert_eq!(pod_names(&north.compile()), [""; 0]);
}

#[test]
fn a_pod_without_a_sidecar_has_a_name_only_in_its_own_cluster() {
    let mut west = stateful_set("west", HEADLESS);
    west.workloads[1].sidecar = SidecarState::Absent;
    assert_eq!(pod_names(&west.compile()), ["db-0.west", "db-1.west"]);
    assert_eq!(pod_names(&importer(&[&west]).compile()), ["db-0.west"]);
}

#[test]
fn a_pod_has_the_addresses_of_the_families_of_its_service() {
    for (families, expected) in
        [("IPv4", vec!["10.0.0.1"]), ("IPv6", vec!["fd00::1"]), ("IPv6, IPv4", vec!["fd00::1", "10.0.0.1"])]
    {
        let mut west = exporter("west", 1, &format!("ipFamilies: [{families}], {HEADLESS}"));
        west.workloads = vec![pod("west", 0, &["10.0.0.1", "fd00::1"])];
        assert_eq!(import(&importer(&[&west]).compile()).pods[0].addresses, ips(&expected), "{families}");
    }
}

#[test]
fn clients_of_a_pod_connect_to_its_own_port() {
    for target in ["8080", "web"] {
        let mut west = stateful_set("west", &HEADLESS.replace("9080", &format!("9080, targetPort: {target}")));
        west.workloads.iter_mut().for_each(|pod| pod.ports = BTreeMap::from([("web".to_owned(), 8080)]));
        let compiled = importer(&[&west]).compile();
        assert_eq!(for_proxies(&compiled).port_at_pod(PortProtocol::Tcp, 8080).unwrap().port.port, 9080, "{target}");
    }
}

#[test]
fn slices_give_hostnames_and_may_list_an_endpoint_once_for_each_family() {
    let slices = [
        "addressType: IPv4, ports: [{name: http, port: 9080}], \
         endpoints: [{addresses: [10.0.0.1], hostname: primary}, {addresses: [10.0.0.2]}]",
        "addressType: IPv6, ports: [{name: http, port: 9080}], endpoints: [{addresses: ['fd00::1'], hostname: primary}]",
    ];
    let mut west = with_slices("west", &format!("ipFamilies: [IPv4, IPv6], {HEADLESS}"), &slices);
    west.workloads = vec![pod("west", 0, &["10.0.0.1"])];
    let compiled = west.compile();
    assert_eq!(pod_names(&compiled), ["10-0-0-2.west", "primary.west"]);
    assert_eq!(import(&compiled).pods[1].addresses, ips(&["10.0.0.1", "fd00::1"]));
    assert_eq!(pod_names(&importer(&[&west]).compile()), ["primary.west"]);
}

#[test]
fn pods_that_share_a_hostname_all_get_a_name() {
    let mut west = stateful_set("west", HEADLESS);
    west.workloads[1].pod.as_mut().unwrap().hostname = "db-0".parse().ok();
    for compiled in [west.compile(), importer(&[&west]).compile()] {
        assert_eq!(pod_names(&compiled), ["10-0-0-2.west", "db-0.west"]);
    }
}

#[test]
fn pods_beyond_the_limit_are_reported_and_get_no_name() {
    let mut west = exporter("west", 1, HEADLESS);
    let numbered = |index: usize| pod("west", index, &[&format!("10.0.{}.{}", index / 256, index % 256)]);
    west.workloads = (1..=MAX_PODS).map(numbered).collect();
    assert_eq!(west.compile().findings, []);
    west.workloads.push(numbered(MAX_PODS + 1));
    assert!(not_exported(&west.compile()).contains("more than 1000 ready pods"));
    assert_eq!(import(&importer(&[&west]).compile()).pods.len(), MAX_PODS);
}

#[test]
fn a_terminating_pod_keeps_its_name_only_if_the_service_publishes_unready_pods() {
    let publishing = format!("publishNotReadyAddresses: true, {HEADLESS}");
    for state in [EndpointState::Terminating, EndpointState::Draining] {
        for (spec, expected) in [(HEADLESS, vec!["db-0.west"]), (&publishing, vec!["db-0.west", "db-1.west"])] {
            let mut west = stateful_set("west", spec);
            west.workloads[1].state = state;
            assert_eq!(pod_names(&west.compile()), expected);
            assert_eq!(pod_names(&importer(&[&west]).compile()), expected);
        }
    }
}

#[test]
fn other_clusters_learn_which_published_pods_are_unready() {
    let mut west = stateful_set("west", &format!("publishNotReadyAddresses: true, {HEADLESS}"));
    west.workloads[1].state = EndpointState::Draining;
    let compiled = importer(&[&west]).compile();
    let Some(Resource::Pods(pods)) = resource(&compiled, "pods") else { panic!() };
    assert_eq!(Vec::from_iter(pods.pods.iter().map(|pod| pod.unready)), [false, true]);
}

#[test]
fn an_export_without_ports_is_reported() {
    assert!(not_exported(&stateful_set("west", "clusterIP: None").compile()).contains("lists no ports"));
}
