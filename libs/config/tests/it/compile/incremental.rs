//! A compilation on top of an earlier one equals one from nothing, and keeps what did not change.

use std::{collections::BTreeMap, sync::Arc};

use isthmus_config::compile::{Compilation, Compiled, PodDetails, SidecarState, Workload};
use isthmus_mesh::{
    model::EndpointState,
    name::{Locality, ServiceName},
};
use proptest::{prelude::*, sample::select};

use crate::compile::support::{Cluster, workload};

const SERVICES: [&str; 3] = ["details", "ratings", "reviews"];
const NAMESPACES: [&str; 4] = ["bookinfo", "shop", "isthmus-system", "istio-system"];

/// A change of one input.
#[derive(Clone, Debug)]
enum Edit {
    /// Replaces a file; an empty text removes it.
    File(usize, String),
    /// Adds an object or a comment at the top of a file.
    Prepend(usize, String),
    /// Replaces what another cluster exports.
    Remote(&'static str, Vec<String>),
    RemoteState {
        stale: bool,
        rtt_us: u64,
    },
    Workload {
        index: usize,
        app: &'static str,
        namespace: &'static str,
        state: EndpointState,
        sidecar: SidecarState,
        /// The headless Service in which it has a hostname.
        subdomain: Option<&'static str>,
    },
    /// Changes only the state of a workload.
    State(usize, EndpointState),
    RemoveWorkload(usize),
    /// Adds or replaces a replica of the cluster proxy.
    ClusterProxy(usize, EndpointState),
    Node(&'static str),
    RemoveWorkloads,
    Pin(&'static str),
    Operators(bool),
    Region(&'static str),
    Hours(u64),
}

fn object(kind: &str, namespace: &str, name: &str, spec: &str) -> String {
    let group = match kind {
        "Service" | "Namespace" => "v1",
        "ServiceExport" => "multicluster.x-k8s.io/v1alpha1",
        "EndpointSlice" => "discovery.k8s.io/v1",
        "FailoverPolicy" | "MeshCluster" => "isthmus.dev/v1alpha1",
        "AuthorizationPolicy" | "PeerAuthentication" => "security.istio.io/v1",
        "Telemetry" => "telemetry.istio.io/v1",
        "HTTPRoute" => "gateway.networking.k8s.io/v1",
        "IstioOperator" => "install.istio.io/v1alpha1",
        _ => "networking.istio.io/v1",
    };
    format!("{{apiVersion: {group}, kind: {kind}, metadata: {{name: {name}, namespace: {namespace}}}, {spec}}}")
}

fn headless(namespace: &str, name: &str) -> String {
    let ports = "[{name: peer, port: 2380}, {name: dns, port: 53, protocol: UDP, targetPort: dns}]";
    object("Service", namespace, name, &format!("spec: {{clusterIP: None, selector: {{app: {name}}}, ports: {ports}}}"))
}

/// Returns two objects that both select the workloads of an application. `@` in the spec stands for the labels.
fn pair(kind: &str, namespace: &str, app: &str, spec: &str) -> String {
    let with =
        |name: &str, labels: &str| object(kind, namespace, name, &format!("spec: {{{}}}", spec.replace('@', labels)));
    format!("{}\n---\n{}", with("by-app", &format!("app: {app}")), with("by-version", "version: v1"))
}

/// Gives a workload a pod, which has a hostname in a headless Service.
fn name_pod(workload: &mut Workload, index: usize, subdomain: &str) {
    workload.address = ([10, 0, 0, index as u8], 15006).into();
    workload.ports = [("web".into(), 8080 + index as u16)].into();
    workload.pod = Some(PodDetails {
        hostname: Some(format!("member-{index}").parse().unwrap()),
        subdomain: subdomain.into(),
        addresses: vec![workload.address.ip()],
        udp_ports: [("dns".into(), 5353)].into(),
        ..PodDetails::default()
    });
}

fn replace_workload(cluster: &mut Cluster, new: Workload) {
    cluster.workloads.retain(|known| known.id != new.id);
    cluster.workloads.push(new);
}

/// Returns objects of all kinds for few services, so that they concern each other.
fn text() -> impl Strategy<Value = String> {
    let places = (select(&NAMESPACES[..]), select(&SERVICES[..]), select(&SERVICES[..]), 0..33u8);
    places.prop_map(|(namespace, name, other, variant)| {
        let of = |kind: &str, name: &str, spec: String| object(kind, namespace, name, &spec);
        let labels = "labels: {isthmus.dev/global: 'true'}";
        match variant {
            0 | 1 => of("Service", name, format!("spec: {{selector: {{app: {name}}}, ports: [{{port: 80}}]}}")),
            2 => of("Service", name, "spec: {ports: [{name: http, port: 81, targetPort: web}]}".into()),
            3 => of("Service", name, "spec: {type: ExternalName, externalName: api.example}".into()),
            4 | 5 => of("ServiceExport", name, String::new()),
            6 => of("ServiceExport", name, "spec: {consumers: [north, mars, 'region:west']}".into()),
            7 => of("VirtualService", name, format!("spec: {{hosts: [{name}.bookinfo, {other}], http: [{{route: [{{destination: {{host: {other}.bookinfo, subset: v1}}}}]}}]}}")),
            8 => of("VirtualService", other, format!("spec: {{hosts: [{name}.bookinfo], http: [{{route: [{{destination: {{host: {other}}}}}]}}]}}")),
            9 => of("DestinationRule", other, format!("spec: {{host: {name}.bookinfo, subsets: [{{name: v1, labels: {{version: v1}}}}], trafficPolicy: {{outlierDetection: {{}}}}}}")),
            10 => object("FailoverPolicy", "bookinfo", other, &format!("spec: {{services: {{names: [{name}]}}, caps: [{{shareOfCapacity: 0.5}}]}}")),
            11 => object("Namespace", "x", namespace, "").replace("namespace: x", labels),
            12 => object("MeshCluster", "x", "east", &format!("spec: {{imports: {{{namespace}: [west]}}, operators: [north], regions: {{west: [{other}]}}}}")),
            13 => of("VirtualService", name, format!("spec: {{hosts: ['*.local'], exportTo: [., shop], tcp: [{{route: [{{destination: {{host: {other}, port: {{number: 81}}}}}}]}}]}}")),
            14 => of("VirtualService", name, format!("spec: {{hosts: [{name}], gateways: [mesh, shop/edge], http: [{{delegate: {{name: team, namespace: shop}}}}]}}")),
            15 => object("VirtualService", "shop", "team", &format!("spec: {{http: [{{mirror: {{host: {name}}}, route: [{{destination: {{host: {other}.bookinfo}}}}]}}]}}")),
            16 => object("Gateway", "shop", "edge", "spec: {selector: {app: details}, servers: [{port: {number: 80, name: http, protocol: HTTP}, hosts: ['*']}]}"),
            17 => of("AuthorizationPolicy", name, format!("spec: {{targetRefs: [{{kind: Service, name: {other}}}]}}")),
            18 => of("AuthorizationPolicy", name, format!("spec: {{selector: {{matchLabels: {{app: {other}}}}}}}")),
            19 => of("PeerAuthentication", name, "spec: {mtls: {mode: STRICT}}".into()),
            20 => of("IstioOperator", name, format!("spec: {{meshConfig: {{rootNamespace: {namespace}, trustDomain: {other}}}}}")),
            21 => object("ServiceEntry", "shop", "api", &format!("spec: {{hosts: [{name}.example.com], ports: [{{number: 80, name: http}}]}}")),
            22 => of("HTTPRoute", name, format!("spec: {{parentRefs: [{{group: networking.istio.io, kind: ServiceEntry, name: api, namespace: shop}}], rules: [{{backendRefs: [{{name: {other}, port: 80}}]}}]}}")),
            23 => object("FailoverPolicy", namespace, other, "spec: {constraints: {regions: ['@SameAsImporter@'], never: [north]}}"),
            24 => of("Service", name, "spec: {ports: [{port: 80}]}".into()).replace("metadata: {", "metadata: {annotations: {networking.istio.io/exportTo: .}, "),
            25 | 26 => format!("{}\n---\n{}", headless(namespace, name), of("ServiceExport", name, String::new())),
            27 => of("PeerAuthentication", name, format!("spec: {{selector: {{matchLabels: {{app: {other}}}}}, mtls: {{mode: STRICT}}}}")),
            28 => pair("PeerAuthentication", namespace, other, "selector: {matchLabels: {@}}"),
            29 => pair("Telemetry", namespace, other, "selector: {matchLabels: {@}}"),
            30 => pair("Sidecar", namespace, other, "workloadSelector: {labels: {@}}, egress: [{hosts: ['./*']}]"),
            31 => of("Service", name, format!("spec: {{selector: {{app: {other}, version: v1}}, ports: [{{port: 80, targetPort: web}}]}}")),
            _ => format!(
                "{{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {{name: {name}, namespace: {namespace}, \
                 labels: {{kubernetes.io/service-name: {name}}}}}, addressType: IPv4, \
                 endpoints: [{{addresses: [127.0.0.1]}}], ports: [{{name: http, port: 8080}}]}}"
            ),
        }
    })
}

fn edit() -> impl Strategy<Value = Edit> {
    let states = [EndpointState::Ready, EndpointState::Draining, EndpointState::Unknown];
    let sidecars =
        vec![SidecarState::Registered, SidecarState::Older, SidecarState::Unregistered, SidecarState::Absent];
    let subdomain = proptest::option::of(select(&SERVICES[..]));
    prop_oneof![
        10 => (0..8usize, text()).prop_map(|(file, text)| Edit::File(file, text)),
        5 => (0..3usize, prop_oneof![text(), Just("# a comment".into())]).prop_map(|(file, text)| Edit::Prepend(file, text)),
        2 => (0..8usize).prop_map(|file| Edit::File(file, String::new())),
        4 => (select(&["west", "north"][..]), proptest::collection::vec(text(), 0..6))
            .prop_map(|(cluster, files)| Edit::Remote(cluster, files)),
        1 => (any::<bool>(), select(&[0, 9_000, 9_500, 80_000][..]))
            .prop_map(|(stale, rtt_us)| Edit::RemoteState { stale, rtt_us }),
        8 => (0..4usize, select(&SERVICES[..]), select(&NAMESPACES[..]), select(states.to_vec()), select(sidecars), subdomain)
            .prop_map(|(index, app, namespace, state, sidecar, subdomain)| Edit::Workload { index, app, namespace, state, sidecar, subdomain }),
        2 => (0..4usize, select(states.to_vec())).prop_map(|(index, state)| Edit::State(index, state)),
        2 => (0..4usize).prop_map(Edit::RemoveWorkload),
        2 => (0..2usize, select(states.to_vec())).prop_map(|(index, state)| Edit::ClusterProxy(index, state)),
        1 => select(&["n1", "n2"][..]).prop_map(Edit::Node),
        1 => Just(Edit::RemoveWorkloads),
        1 => select(&SERVICES[..]).prop_map(Edit::Pin),
        1 => any::<bool>().prop_map(Edit::Operators),
        1 => select(&["east", "west"][..]).prop_map(Edit::Region),
        1 => (0..3u64).prop_map(Edit::Hours),
    ]
}

fn apply(cluster: &mut Cluster, edit: Edit) {
    match edit {
        Edit::File(file, text) => cluster.set_file(&format!("{file}.yaml"), &text),
        Edit::Prepend(file, text) => cluster.prepend(&format!("{file}.yaml"), &text),
        Edit::Remote(name, files) => {
            let files: Vec<_> = files.iter().map(String::as_str).collect();
            let mut other = Cluster::new(name, &files, &["a", "b"]);
            other.workloads[1].labels.insert("app".into(), "ratings".into());
            name_pod(&mut other.workloads[0], 0, "details");
            cluster.import_from(&other);
        }
        Edit::RemoteState { stale, rtt_us } => {
            cluster.remote_clusters.values_mut().for_each(|other| (other.stale, other.rtt_us) = (stale, rtt_us));
        }
        Edit::Workload { index, app, namespace, state, sidecar, subdomain } => {
            let mut new = workload("east", index, "z");
            new.identity = format!("spiffe://east.mesh.local/ns/{namespace}/sa/{app}").parse().unwrap();
            new.labels.insert("app".into(), app.into());
            new.state = state;
            new.sidecar = sidecar;
            subdomain.into_iter().for_each(|subdomain| name_pod(&mut new, index, subdomain));
            replace_workload(cluster, new);
        }
        Edit::State(index, state) => cluster.workloads.iter_mut().skip(index).take(1).for_each(|one| one.state = state),
        Edit::RemoveWorkload(index) => {
            if index < cluster.workloads.len() {
                cluster.workloads.remove(index);
            }
        }
        Edit::ClusterProxy(index, state) => {
            let replica = Workload {
                id: format!("cluster-proxy-{index}").parse().unwrap(),
                identity: "spiffe://east.mesh.local/ns/isthmus-system/sa/cluster-proxy".parse().unwrap(),
                labels: BTreeMap::new(),
                address: ([10, 0, 1, index as u8], 15006).into(),
                state,
                ..workload("east", index, "z")
            };
            replace_workload(cluster, replica);
        }
        Edit::Node(name) => {
            let nodes = &mut cluster.local_cluster.nodes;
            if nodes.remove(name).is_none() {
                nodes.insert(name.into(), Locality { region: String::new(), zone: "a".into() });
            }
        }
        Edit::RemoveWorkloads => cluster.workloads.clear(),
        Edit::Pin(service) => {
            let service = ServiceName::new("bookinfo", service).unwrap();
            if cluster.pins.remove(&service).is_none() {
                cluster.pins.insert(service, vec!["west".parse().unwrap()]);
            }
        }
        Edit::Operators(is_operator) => {
            cluster.operators = if is_operator { vec!["north".parse().unwrap()] } else { vec![] };
        }
        Edit::Region(region) => cluster.local_cluster.region = region.into(),
        Edit::Hours(hours) => cluster.now_ms += hours * 3_600_000,
    }
}

/// Checks that what does not differ is the same allocation as before.
fn check_changes(before: &Compiled, next: &Compilation) {
    for (key, resource) in next.compiled.resources.changes_since(&before.resources, Arc::ptr_eq) {
        assert_ne!(before.resources.get(key), resource, "{key} was compiled again to the same");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    #[test]
    fn a_compilation_on_top_of_another_equals_one_from_nothing(
        edits in proptest::collection::vec(proptest::collection::vec(edit(), 1..3), 1..25),
    ) {
        let mut cluster = Cluster::new("east", &[], &[]);
        let mut compilation = Compilation::default();
        for edits in edits {
            edits.into_iter().for_each(|edit| apply(&mut cluster, edit));
            let before = compilation.compiled.clone();
            compilation = cluster.compile_next(compilation);
            prop_assert_eq!(&compilation.compiled, &cluster.compile());
            check_changes(&before, &compilation);
            cluster.address_indexes = compilation.compiled.address_indexes.clone();
        }
    }
}

#[test]
fn a_change_of_one_service_leaves_all_others_as_they_are() {
    let service = |name: &str, port: u16| {
        object("Service", "bookinfo", name, &format!("spec: {{selector: {{app: {name}}}, ports: [{{port: {port}}}]}}"))
    };
    let files: BTreeMap<_, _> = SERVICES.iter().map(|name| (*name, service(name, 80))).collect();
    let mut cluster = Cluster::new("east", &[], &["a"]);
    files.iter().for_each(|(name, text)| cluster.set_file(name, text));
    let first = cluster.compile_next(Compilation::default());
    cluster.address_indexes = first.compiled.address_indexes.clone();
    cluster.set_file("ratings", &service("ratings", 81));
    let before = first.compiled.resources.clone();
    let after = cluster.compile_next(first).compiled.resources;
    let changed = after.changes_since(&before, Arc::ptr_eq).map(|(key, _)| &**key);
    assert_eq!(changed.collect::<Vec<_>>(), ["service/bookinfo/ratings"]);
}

#[test]
fn a_change_of_more_workloads_than_are_followed_one_by_one_reaches_their_services_and_policies() {
    let files = [
        headless("bookinfo", "details"),
        pair("PeerAuthentication", "bookinfo", "details", "selector: {matchLabels: {@}}"),
    ];
    let mut cluster = Cluster::new("east", &[&files[0], &files[1]], &[]);
    let mut compilation = Compilation::default();
    for count in [1, 600, 599, 0] {
        cluster.workloads = (0..count).map(|index| workload("east", index, "a")).collect();
        compilation = cluster.compile_next(compilation);
        assert_eq!(compilation.compiled, cluster.compile());
    }
}

#[test]
fn a_finding_follows_the_line_of_its_object() {
    let mut cluster = Cluster::new("east", &[], &["a"]);
    cluster.set_file("all", &object("ServiceExport", "bookinfo", "missing", ""));
    let mut compilation = cluster.compile_next(Compilation::default());
    let first = compilation.compiled.findings[0].line;
    for (text, added) in [("# a comment", 2), ("{apiVersion: v1, kind: Namespace, metadata: {name: a}}", 4)] {
        cluster.prepend("all", text);
        compilation = cluster.compile_next(compilation);
        assert_eq!(Vec::from_iter(compilation.compiled.findings.iter().map(|finding| finding.line)), [first + added]);
    }
}

#[test]
fn only_the_file_whose_warning_changes_is_listed_again() {
    let mut cluster = Cluster::new("east", &[], &[]);
    for name in SERVICES {
        cluster.set_file(name, &object("ServiceExport", "bookinfo", name, ""));
    }
    let first = cluster.compile_next(Compilation::default());
    assert_eq!(first.compiled.findings.len(), SERVICES.len());
    cluster.address_indexes = first.compiled.address_indexes.clone();
    cluster.set_file("service", &object("Service", "bookinfo", "ratings", "spec: {ports: [{port: 80}]}"));
    let next = cluster.compile_next(first);
    assert_eq!(Vec::from_iter(next.relisted_files()), ["ratings"]);
    assert_eq!(next.compiled.findings, cluster.compile().findings);
}

#[test]
fn a_new_distance_compiles_only_the_services_that_several_clusters_export() {
    let exported = |name: &str| {
        let service = object("Service", "bookinfo", name, "spec: {ports: [{port: 80}]}");
        format!("{service}\n---\n{}", object("ServiceExport", "bookinfo", name, ""))
    };
    let mut cluster = Cluster::new("east", &[], &[]);
    cluster.import_from(&Cluster::new("west", &[&exported("details"), &exported("ratings")], &[]));
    cluster.import_from(&Cluster::new("north", &[&exported("ratings"), &exported("reviews")], &[]));
    let first = cluster.compile_next(Compilation::default());
    cluster.address_indexes = first.compiled.address_indexes.clone();
    cluster.remote_clusters.values_mut().take(1).for_each(|north| north.rtt_us = 900_000);
    let next = cluster.compile_next(first);
    assert_eq!(next.compiled_services, 1);
    assert_eq!(next.compiled, cluster.compile());
}
