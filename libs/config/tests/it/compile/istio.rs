//! The resources by which proxies reach the pods of an Istio that runs beside the mesh.

use isthmus_config::compile::{Compilation, Compiled, PodDetails, SidecarState, Workload};
use isthmus_mesh::model::{
    CapturedPorts, EndpointState, Resource,
    istio::{Installation, Membership, Proxy},
};

use crate::compile::support::{Cluster, DETAILS, workload, yaml};

fn istio_pod(index: u8, proxy: Proxy) -> Workload {
    let address = [10, 0, 0, index].into();
    let istio = Some(Box::new(Membership { proxy, workload: "details-v1".into() }));
    Workload {
        address: (address, 0).into(),
        sidecar: SidecarState::Istio,
        pod: Some(PodDetails { addresses: vec![address], istio, ..PodDetails::default() }),
        ..workload("east", index.into(), "a")
    }
}

fn beside_istio(files: &[&str], workloads: Vec<Workload>) -> Cluster {
    let mut cluster = Cluster { workloads, ..Cluster::new("east", files, &[]) };
    cluster.local_cluster.istio = Some(Installation::default());
    cluster
}

/// Compiles on top of the last compilation, and checks that this equals a compilation from nothing.
fn next(cluster: &Cluster, last: &mut Compilation) -> Compiled {
    *last = cluster.compile_next(std::mem::take(last));
    assert_eq!(last.compiled.resources, cluster.compile().resources);
    last.compiled.clone()
}

fn resource<'a>(compiled: &'a Compiled, key: &str) -> Option<&'a Resource> {
    compiled.resources.get(key).map(AsRef::as_ref)
}

#[test]
fn a_sidecar_expects_tls_at_the_ports_that_it_captures_unless_their_mode_is_disable() {
    use CapturedPorts::{AllExcept, Only};
    let mut cluster = beside_istio(&[DETAILS], vec![istio_pod(1, Proxy::Sidecar(AllExcept([81].into())))]);
    let mut last = Compilation::default();
    let selector = "selector: {matchLabels: {app: details}}";
    for (namespace, spec, expected) in [
        ("bookinfo", "mtls: {mode: STRICT}".to_owned(), AllExcept([81].into())),
        ("bookinfo", format!("{selector}, portLevelMtls: {{82: {{mode: DISABLE}}}}"), AllExcept([81, 82].into())),
        (
            "bookinfo",
            format!("{selector}, mtls: {{mode: DISABLE}}, portLevelMtls: {{80: {{mode: STRICT}}}}"),
            Only([80].into()),
        ),
        ("other", "mtls: {mode: DISABLE}".to_owned(), AllExcept([81].into())),
        ("isthmus-system", "mtls: {mode: DISABLE}".to_owned(), Only([].into())),
    ] {
        cluster.set_file(
            "peer.yaml",
            &yaml(&format!("PeerAuthentication {namespace}/p"), "", &format!("spec: {{{spec}}}")),
        );
        let compiled = next(&cluster, &mut last);
        let Some(Resource::IstioPod(pod)) = resource(&compiled, "istio/pod/bookinfo/details-1") else { panic!() };
        assert_eq!(pod.proxy, Proxy::Sidecar(expected), "{namespace} {spec}");
        assert_eq!(Vec::from_iter(pod.labels.keys()), ["app", "version"]);
        assert!(compiled.findings.iter().all(|finding| !finding.reason.contains("turn injection on")));
    }
    cluster.workloads = vec![workload("east", 1, "a")];
    assert_eq!(resource(&next(&cluster, &mut last), "istio/pod/bookinfo/details-1"), None);
}

#[test]
fn istios_roots_never_count_for_a_cluster_of_the_mesh_and_go_with_the_coexistence() {
    let mut cluster = beside_istio(&[DETAILS], vec![istio_pod(1, Proxy::Ztunnel)]);
    cluster.local_cluster.mesh_config.trust_domain_aliases = vec!["old.example".into(), "west.mesh.local".into()];
    let mut last = Compilation::default();
    let compiled = next(&cluster, &mut last);
    let Some(Resource::IstioSettings(settings)) = resource(&compiled, "istio/settings") else { panic!() };
    assert_eq!(
        Vec::from_iter(settings.trust_domains.iter().map(ToString::to_string)),
        ["cluster.local", "old.example"]
    );
    cluster.local_cluster.istio = None;
    assert_eq!(next(&cluster, &mut last).resources.with_prefix("istio/").count(), 0);
}

#[test]
fn a_service_is_called_through_istios_waypoint_while_it_has_a_pod_of_istios() {
    let listener = "{name: mesh, port: 15008, protocol: HBONE}";
    let gateway = yaml(
        "ApiGateway bookinfo/waypoint",
        "",
        &format!("spec: {{gatewayClassName: istio-waypoint, listeners: [{listener}]}}"),
    );
    let spec = "spec: {clusterIP: 10.96.0.7, selector: {app: details}, ports: [{name: http, port: 80}]}";
    let service = yaml("Service bookinfo/details", "labels: {istio.io/use-waypoint: waypoint}", spec);
    let labels = [("gateway.networking.k8s.io/gateway-name".into(), "waypoint".into())].into();
    let waypoint = Workload { labels, ..istio_pod(9, Proxy::Gateway) };
    let workloads = vec![waypoint, workload("east", 2, "a"), istio_pod(1, Proxy::Ztunnel)];
    let mut cluster = beside_istio(&[&gateway, &service], workloads);
    let mut last = Compilation::default();
    let mut route = |cluster: &Cluster| match resource(&next(cluster, &mut last), "istio/waypoint/bookinfo/details") {
        Some(Resource::IstioWaypoint(one)) => format!("{:?} {} {:?}", one.addresses, one.account.name, one.pods),
        _ => "direct".into(),
    };
    assert_eq!(route(&cluster), "[10.96.0.7] waypoint [10.0.0.9]");
    cluster.workloads[0].state = EndpointState::Unready;
    assert_eq!(route(&cluster), "[10.96.0.7] waypoint []", "the policies are not bypassed");
    cluster.workloads.pop();
    assert_eq!(route(&cluster), "direct");
}

#[test]
fn the_bindings_of_pods_and_of_ingresses_reach_the_proxies() {
    let spec = "spec: {gatewayClassName: istio-waypoint, listeners: [{name: mesh, port: 15008, protocol: HBONE}]}";
    let gateway = yaml("ApiGateway bookinfo/waypoint", "labels: {istio.io/waypoint-for: all}", spec);
    let labels = "{istio.io/use-waypoint: waypoint, istio.io/ingress-use-waypoint: 'true'}";
    let namespace = format!("{{apiVersion: v1, kind: Namespace, metadata: {{name: bookinfo, labels: {labels}}}}}");
    let mut exempt = istio_pod(2, Proxy::Ztunnel);
    exempt.labels.insert("istio.io/use-waypoint".into(), "none".into());
    let workloads = vec![istio_pod(1, Proxy::Ztunnel), exempt, workload("east", 3, "a")];
    let compiled = beside_istio(&[&gateway, &namespace, DETAILS], workloads).compile();
    let waypoint = |name: &str| match resource(&compiled, &format!("istio/waypoint/bookinfo/{name}")) {
        Some(Resource::IstioWaypoint(one)) => one,
        other => panic!("{other:?}"),
    };
    assert_eq!(format!("{:?}", waypoint("waypoint").bound_pods), "[10.0.0.1]");
    assert!(waypoint("details").serves_ingress);
}
