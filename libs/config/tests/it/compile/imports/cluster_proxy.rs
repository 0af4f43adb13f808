//! The proxy through which pods without a sidecar serve exports and call imports.

use isthmus_config::{
    compile::{Compilation, SidecarState},
    resource::parse_documents,
};
use isthmus_mesh::{
    mcs::PortProtocol,
    model::{
        EndpointState,
        cluster_proxy::{Listener, Replicas},
    },
};

use super::*;
use crate::compile::support::remote_usable;

const IDENTITY: &str = "spiffe://west.mesh.local/ns/isthmus-system/sa/cluster-proxy";

fn replica() -> Workload {
    let id = "cluster-proxy-1".parse().unwrap();
    Workload { id, identity: IDENTITY.parse().unwrap(), labels: BTreeMap::new(), ..pod("west", 9, &["10.0.9.1"]) }
}

fn without_sidecars() -> Cluster {
    let plain = Workload { sidecar: SidecarState::Absent, ..pod("west", 0, &["10.0.0.1"]) };
    Cluster { workloads: vec![plain], ..exporter("west", 1, HTTP) }
}

fn served(compiled: &Compiled) -> Vec<String> {
    let Some(Resource::ClusterProxyEndpoints(served)) = resource(compiled, "cluster-proxy/endpoints") else {
        return vec![];
    };
    served.endpoints.iter().map(|endpoint| endpoint.address.to_string()).collect()
}

/// Returns a Service that claims to stand for the import.
fn proxy_service(namespace: &str, annotations: &str, target: u16) -> String {
    let labels = "{isthmus.dev/import-namespace: bookinfo, isthmus.dev/import-name: details}";
    let spec = format!("spec: {{clusterIP: 10.96.0.7, ports: [{{name: http, port: 9080, targetPort: {target}}}]}}");
    yaml(&format!("Service {namespace}/import-1"), &format!("labels: {labels}, annotations: {{{annotations}}}"), &spec)
}

#[test]
fn without_the_proxy_an_export_of_pods_without_a_sidecar_is_reported() {
    let mut west = without_sidecars();
    // Only the service account in the system namespace makes a replica.
    let identity = IDENTITY.replace("isthmus-system", "bookinfo").parse().unwrap();
    west.workloads.push(Workload { identity, ..replica() });
    let compiled = west.compile();
    assert!(not_exported(&compiled).contains("clusterProxy.enabled"));
    assert!(summaries(&compiled).is_empty() && served(&compiled).is_empty());
    assert!(!compiled.resources.contains_key(Replicas::KEY));
}

#[test]
fn the_proxy_serves_such_pods_under_its_own_identity_while_a_replica_is_ready() {
    let mut west = without_sidecars();
    let off = west.compile_next(Compilation::default());
    west.workloads.push(replica());
    let on = west.compile_next(off);
    assert_eq!(on.compiled.findings, []);
    assert_eq!(served(&on.compiled), ["10.0.0.1:9080"]);
    assert_eq!(Vec::from_iter(summaries(&on.compiled)[0].identities.iter().map(ToString::to_string)), [IDENTITY]);
    let Resource::ClusterProxyReplicas(replicas) = &*on.compiled.resources[Replicas::KEY] else { panic!() };
    assert_eq!(Vec::from_iter(replicas.addresses.iter().map(|address| address.ip())), ips(&["10.0.9.1"]));
    assert_eq!(remote_usable(&importer(&[&west]).compile()), 1);
    west.workloads[1].state = EndpointState::Unready;
    let unready = west.compile_next(on).compiled;
    assert_eq!(summaries(&unready)[0].count.unready, 1);
    assert!(!unready.resources.contains_key(Replicas::KEY));
    assert_eq!(remote_usable(&importer(&[&west]).compile()), 0, "other clusters fail over");
}

#[test]
fn pods_with_a_sidecar_keep_their_identity_beside_the_proxy() {
    let mut west = without_sidecars();
    west.workloads.extend([pod("west", 1, &["10.0.0.2"]), replica()]);
    let compiled = west.compile();
    let identities = summaries(&compiled).into_iter().flat_map(|summary| &summary.identities);
    let mut accounts = Vec::from_iter(identities.map(|identity| identity.service_account()));
    accounts.sort_unstable();
    assert_eq!(accounts, ["cluster-proxy", "details"]);
    assert_eq!(served(&compiled), ["10.0.0.1:9080"]);
}

#[test]
fn an_address_that_a_tenant_wrote_into_a_slice_is_served_only_if_it_is_a_pod_of_the_namespace() {
    let slice = "addressType: IPv4, ports: [{name: http, port: 80}], endpoints: [{addresses: [192.0.2.1]}]";
    let mut on_host = with_slices("west", HTTP, &[slice]);
    on_host.workloads.push(replica());
    assert_eq!(served(&on_host.compile()), ["192.0.2.1:80"], "files are trusted");
    for file in ["00.yaml", "02.yaml"] {
        let mut west = on_host.clone();
        west.move_to_api_server(file);
        assert_eq!(served(&west.compile()), [""; 0], "{file}");
        assert!(not_exported(&west.compile()).contains("belong to no pod"));
        west.workloads.push(Workload { sidecar: SidecarState::Absent, ..pod("west", 0, &["192.0.2.1"]) });
        assert_eq!(served(&west.compile()), ["192.0.2.1:80"], "{file}");
    }
}

#[test]
fn a_service_of_the_proxy_gives_the_import_its_address_and_listeners() {
    let mut north = importer(&[&exporter("west", 1, HTTP)]);
    let before = north.compile_next(Compilation::default());
    assert!(import(&before.compiled).ips(true).is_empty());
    north.add_file(&proxy_service("isthmus-system", "", 16_000));
    let compiled = north.compile_next(before).compiled;
    assert_eq!(compiled.findings, []);
    assert_eq!(import(&compiled).ips(true), ips(&["10.96.0.7"]));
    assert_eq!(for_proxies(&compiled).proxy_ips, ips(&["10.96.0.7"]));
    let Some(Resource::ClusterProxyListeners(found)) = resource(&compiled, "cluster-proxy/listeners") else { panic!() };
    assert_eq!(found.listeners, [Listener { listen: 16_000, protocol: PortProtocol::Tcp, port: 9080, pod: None }]);
    assert!(!compiled.resources.contains_key("service/isthmus-system/import-1"));
}

#[test]
fn a_service_of_the_proxy_may_stand_for_one_pod() {
    let workloads = vec![pod("west", 0, &["10.0.0.1"]), pod("west", 1, &["10.0.0.2"])];
    let mut north = importer(&[&Cluster { workloads, ..exporter("west", 1, HEADLESS) }]);
    north.add_file(&proxy_service("isthmus-system", "isthmus.dev/import-pod: db-1.west", 16_000));
    let compiled = north.compile();
    let import = import(&compiled);
    let addresses =
        |index: usize, has_proxy| import.pod_ips(&import.pods[index], &north.local_cluster.cluster, has_proxy);
    assert_eq!(addresses(1, true), ips(&["10.96.0.7"]));
    assert_eq!(addresses(1, false), ips(&["10.0.0.2"]));
    assert!(addresses(0, true).is_empty());
}

#[test]
fn the_labels_count_only_in_the_system_namespace_and_only_while_the_import_exists() {
    let mut north = importer(&[&exporter("west", 1, HTTP)]);
    north.add_file(&proxy_service("bookinfo", "", 16_000));
    let compiled = north.compile();
    assert!(import(&compiled).proxy_ips.is_empty() && resource(&compiled, "cluster-proxy/listeners").is_none());
    assert!(compiled.resources.contains_key("service/bookinfo/import-1"));
    let left_over = Cluster::new("north", &[&proxy_service("isthmus-system", "", 16_000)], &[]).compile();
    assert_eq!(left_over.resources, Cluster::new("north", &[], &[]).compile().resources);
}

#[test]
fn a_listener_outside_the_range_of_the_proxy_is_refused() {
    let errors = parse_documents("f", &proxy_service("isthmus-system", "", 15_000)).remove(0).unwrap_err();
    assert_eq!(errors[0].field, "spec.ports[0]");
}
