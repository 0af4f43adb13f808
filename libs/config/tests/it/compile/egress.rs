//! ServiceEntries, WorkloadEntries, Sidecars, and endpoints without a sidecar.

use isthmus_config::{
    compile::{Compilation, Compiled, SidecarState, Workload, finding::Kind},
    resource::parse_documents,
};
use isthmus_mesh::model::{Endpoint, HostDefinition, Resource, SidecarScope, Sidecars};
use proptest::prelude::*;

use crate::compile::support::{Cluster, DETAILS, finding_fields, remote_usable, workload};

const HTTP: &str = "ports: [{number: 80, name: http, protocol: HTTP, targetPort: 8080}]";
const ALIAS: &str = "{apiVersion: v1, kind: Service, metadata: {name: details, namespace: bookinfo},
  spec: {type: ExternalName, externalName: a.test, ports: [{port: 80}]}}";

fn object(kind: &str, name: &str, spec: &str) -> String {
    let (namespace, name) = name.split_once('/').unwrap();
    let metadata = format!("{{name: {name}, namespace: {namespace}}}");
    format!("apiVersion: networking.istio.io/v1\nkind: {kind}\nmetadata: {metadata}\nspec: {{{spec}}}\n")
}

fn entry(name: &str, spec: &str) -> String {
    object("ServiceEntry", name, &format!("hosts: [api.example.com], {HTTP}, {spec}"))
}

/// Returns a cluster with pods at 10.0.0.0 to 10.0.0.2: with a sidecar, without, and with one that has not registered.
fn cluster(files: &[&str]) -> Cluster {
    let states = [SidecarState::Registered, SidecarState::Absent, SidecarState::Unregistered];
    let pod = |(index, sidecar)| {
        let address = format!("10.0.0.{index}:15006").parse().unwrap();
        Workload { sidecar, address, ..workload("east", index, "a") }
    };
    Cluster { workloads: states.into_iter().enumerate().map(pod).collect(), ..Cluster::new("east", files, &[]) }
}

fn seen_from(compiled: &Compiled, namespace: &str) -> Option<HostDefinition> {
    let Resource::ExternalService(external) = &*compiled.resources["external/example.com/api"] else { panic!() };
    external.seen_from(namespace, |_| true)
}

fn addresses(endpoints: &[Endpoint]) -> Vec<String> {
    let mut addresses: Vec<_> = endpoints.iter().map(Endpoint::upstream).collect();
    addresses.sort();
    addresses
}

/// Returns the endpoints of `details` with and without a sidecar.
fn endpoints(compiled: &Compiled) -> [Vec<String>; 2] {
    ["endpoints/bookinfo/details", "unmeshed/bookinfo/details"].map(|key| match &*compiled.resources[key] {
        Resource::Endpoints(endpoints) => addresses(&endpoints.local),
        Resource::UnmeshedEndpoints(unmeshed) => addresses(&unmeshed.endpoints),
        other => panic!("{other:?}"),
    })
}

#[test]
fn the_address_that_istio_has_allocated_replaces_the_automatic_one() {
    let host = |spec: &str| {
        let annotations = "annotations: {isthmus.dev/allocated-addresses: 'api.example.com=240.240.0.7'}, name:";
        let text = entry("bookinfo/api", spec).replacen("name:", annotations, 1);
        seen_from(&cluster(&[&text]).compile(), "bookinfo").unwrap()
    };
    let allocated = host("resolution: DNS");
    assert_eq!(format!("{:?}", allocated.addresses), "[240.240.0.7/32]");
    assert!(!allocated.automatic_address);
    let written = host("resolution: DNS, addresses: [192.0.2.1]");
    assert_eq!(format!("{:?}", written.addresses), "[192.0.2.1/32]");
}

#[test]
fn endpoints_without_a_sidecar_are_neither_exported_nor_in_what_older_releases_read() {
    let machine = |name, spec| object("WorkloadEntry", name, &format!("labels: {{app: details}}, {spec}"));
    let plain = machine("bookinfo/plain", "address: 10.1.0.1, ports: {http: 81}");
    let awaited = machine("bookinfo/awaited", "address: 10.1.0.2, serviceAccount: details");
    let east = cluster(&[DETAILS, &plain, &awaited, &machine("other/foreign", "address: 10.1.0.3")]);
    let compiled = east.compile();
    assert_eq!(endpoints(&compiled), [vec!["10.0.0.0:15006"], vec!["10.0.0.1:9080", "10.1.0.1:81"]]);
    assert_eq!(finding_fields(&compiled), [(Kind::NoEndpoints, "spec.address")]);
    assert!(!serde_json::to_string(&*compiled.resources["endpoints/bookinfo/details"]).unwrap().contains("reach"));
    let mut west = Cluster::new("west", &[], &[]);
    west.import_from(&east);
    assert_eq!(remote_usable(&west.compile()), 1);
}

#[test]
fn a_slice_never_makes_a_plaintext_endpoint_of_a_pod_with_a_sidecar() {
    let slice = "
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: a, namespace: bookinfo, labels: {kubernetes.io/service-name: details}}
ports: [{name: http, port: 81}]
endpoints: [{addresses: [10.0.0.0, 10.0.0.1, 10.0.0.2, 10.0.0.3]}]
";
    let compiled = cluster(&[&DETAILS.replace("selector: {app: details}", "clusterIP: None"), slice]).compile();
    assert_eq!(endpoints(&compiled), [vec!["10.0.0.0:15006"], vec!["10.0.0.1:81", "10.0.0.3:81"]]);
}

#[test]
fn an_entry_has_its_host_its_list_or_its_selected_workloads_as_endpoints() {
    for (spec, expected) in [
        ("resolution: DNS", vec!["api.example.com"]),
        ("resolution: DNS, endpoints: [{address: a.test}, {address: 10.1.0.1}]", vec!["10.1.0.1:8080", "a.test"]),
        ("resolution: STATIC, endpoints: [{address: 10.1.0.1, ports: {http: 1}}]", vec!["10.1.0.1:1"]),
        ("resolution: STATIC, endpoints: [{address: 10.0.0.0}, {address: 10.0.0.2}]", vec!["10.0.0.0:15006"]),
        ("resolution: STATIC, workloadSelector: {labels: {app: details}}", vec!["10.0.0.0:15006", "10.0.0.1:8080"]),
    ] {
        let compiled = cluster(&[&entry("bookinfo/api", spec)]).compile();
        assert_eq!(addresses(&seen_from(&compiled, "shop").unwrap().endpoints), expected, "{spec}");
        assert!(compiled.failover.is_empty() && !compiled.resources.contains_key("service/example.com/api"));
    }
}

#[test]
fn namespaces_that_define_a_host_for_themselves_do_not_affect_each_other() {
    let rule = object("DestinationRule", "bank/api", "host: api.example.com, subsets: [{name: v1}]");
    let mut cluster = cluster(&[&entry("bank/a", "exportTo: [.]"), &entry("shop/b", "exportTo: [., cart]"), &rule]);
    let owners = |compiled: &Compiled| {
        ["bank", "shop", "cart", "other"].map(|caller| seen_from(compiled, caller).unwrap_or_default().namespace)
    };
    let (compiled, name) = (cluster.compile(), "example.com/api".parse().unwrap());
    assert_eq!(owners(&compiled), ["bank", "shop", "shop", ""]);
    assert_eq!(["bank", "shop"].map(|caller| compiled.service_for(caller, &name).unwrap().subsets.len()), [1, 0]);
    cluster.add_file(&entry("platform/a0", ""));
    assert_eq!(owners(&cluster.compile()), ["bank", "shop", "platform", "platform"]);
}

#[test]
fn an_entry_cannot_take_the_name_of_a_local_or_an_imported_service() {
    let entry = object("ServiceEntry", "other/a", "hosts: [details.bookinfo.svc.cluster.local]");
    let (east, mut west) = (cluster(&[DETAILS, &entry]), Cluster::new("west", &[&entry], &[]));
    west.import_from(&east);
    for compiled in [east.compile(), west.compile()] {
        assert_eq!(finding_fields(&compiled), [(Kind::Invalid, "spec.hosts[0]")]);
        assert!(!compiled.resources.contains_key("external/bookinfo/details"));
    }
}

#[test]
fn invalid_objects_are_refused_with_their_field() {
    for (text, field) in [
        (object("ServiceEntry", "a/a", "hosts: ['*']"), "spec.hosts[0]"),
        (object("ServiceEntry", "a/a", "hosts: ['*.a.com'], resolution: DNS"), "spec.hosts[0]"),
        (entry("a/a", "").replace("HTTP", "QUIC"), "spec.ports[0]"),
        (entry("a/a", "addresses: [10.0.0.0/8], resolution: DNS"), "spec.addresses[0]"),
        (entry("a/a", "endpoints: [{address: 10.0.0.1}]"), "spec.endpoints"),
        (entry("a/a", "resolution: STATIC, endpoints: [{address: a.test}]"), "spec.endpoints[0]"),
        (object("WorkloadEntry", "a/a", "address: 'a.test:80'"), "spec.address"),
        (object("Sidecar", "a/a", "egress: [{hosts: [a.test]}]"), "spec.egress[0].hosts[0]"),
    ] {
        assert_eq!(parse_documents("a.yaml", &text).remove(0).unwrap_err()[0].field, field, "{text}");
    }
}

fn scope(compiled: &Compiled, namespace: &str, app: &str) -> SidecarScope {
    Sidecars::scope_of(namespace, &[("app".into(), app.into())].into(), |key| match &**compiled.resources.get(key)? {
        Resource::Sidecars(sidecars) => Some(sidecars.clone()),
        _ => None,
    })
}

#[test]
fn a_workload_follows_its_own_sidecar_then_that_of_its_namespace_then_that_of_the_mesh() {
    let mesh = "{apiVersion: install.istio.io/v1alpha1, kind: IstioOperator, metadata: {name: a},
  spec: {meshConfig: {outboundTrafficPolicy: {mode: REGISTRY_ONLY}}}}";
    let own = "workloadSelector: {labels: {app: cart}}, outboundTrafficPolicy: {mode: ALLOW_ANY}";
    let root = "egress: [{port: {number: 25}, hosts: ['*/*.mail']}, {hosts: [./*, ~/secret.test]}]";
    let objects = [("shop/a", ""), ("shop/b", ""), ("shop/cart", own), ("isthmus-system/a", root)];
    let objects = objects.map(|(name, spec)| object("Sidecar", name, spec)).join("---\n");
    let compiled = cluster(&[mesh, &objects]).compile();
    assert_eq!(finding_fields(&compiled), [(Kind::TakesPrecedence, "spec"), (Kind::Conflicted, "spec")]);
    assert!(!compiled.resources.contains_key("telemetry/*"), "older sidecars refuse the policy");
    let scopes = [("shop", "cart"), ("shop", "web"), ("bank", "cart")].map(|(at, app)| scope(&compiled, at, app));
    let expected = [("Sidecar shop/cart", false), ("Sidecar shop/a", true), ("Sidecar isthmus-system/a", true)];
    assert_eq!(scopes.each_ref().map(|scope| (scope.origin.as_str(), scope.registry_only)), expected);
    for (namespace, host, port, expected) in [
        ("bank", "a.test", 80, true),
        ("bank", "a.test", 25, false),
        ("bank", "secret.test", 80, false),
        ("shop", "a.mail", 25, true),
        ("shop", "a.mail", 80, false),
    ] {
        assert_eq!(scopes[2].imports(namespace, &[host], Some(port)), expected, "{namespace}/{host}:{port}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, rng_seed: prop::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn compiling_edits_one_by_one_equals_compiling_all(edits in prop::collection::vec(0..11_usize, 20)) {
        let route = "hosts: [details], http: [{route: [{destination: {host: api.example.com}}]}]";
        let texts = [
            DETAILS.replace("app: details", "app: vm"),
            ALIAS.into(),
            entry("bookinfo/a", "resolution: STATIC, workloadSelector: {labels: {app: details}}"),
            object("ServiceEntry", "shop/b", "hosts: [details.bookinfo, api.example.com]"),
            object("WorkloadEntry", "bookinfo/a", "address: 10.0.0.0, labels: {app: vm}, serviceAccount: a"),
            object("WorkloadEntry", "bookinfo/b", "address: 10.1.0.0, labels: {app: details}"),
            object("VirtualService", "bookinfo/a", route),
            object("Sidecar", "bookinfo/a", ""),
        ];
        let (mut cluster, mut compilation) = (cluster(&[]), Compilation::default());
        let pods = cluster.workloads.clone();
        for edit in edits {
            let name = edit.to_string();
            match texts.get(edit) {
                Some(text) => cluster.set_file(&name, if cluster.files.contains_key(&name) { "" } else { text }),
                None => cluster.workloads = pods[edit - texts.len()..].to_vec(),
            }
            compilation = cluster.compile_next(compilation);
            prop_assert_eq!(&compilation.compiled, &cluster.compile());
            cluster.address_indexes = compilation.compiled.address_indexes.clone();
        }
    }
}

const DETAILS_HOST: &str = "hosts: [details.bookinfo.svc.cluster.local]";

/// Returns the port that port 80 of `details` leads to, for callers in three namespaces.
fn targets_of_80(compiled: &Compiled) -> [Option<u16>; 3] {
    let name = "bookinfo/details".parse().unwrap();
    ["shop", "bookinfo", "other"].map(|caller| compiled.service_for(caller, &name).unwrap().target_of_added(80))
}

#[test]
fn an_entry_adds_a_port_to_a_service_only_for_the_callers_that_it_may_route() {
    let ports = "ports: [{number: 80, name: a, protocol: HTTP, targetPort: 9080}, {number: 9080, name: b}]";
    let to = Some(9080);
    for (name, spec, expected) in [
        ("shop/e", "resolution: DNS", [to, None, None]),
        ("shop/e", "exportTo: [other]", [None; 3]),
        ("bookinfo/e", "", [to; 3]),
        ("isthmus-system/e", "exportTo: [other]", [None, None, to]),
    ] {
        let compiled =
            cluster(&[DETAILS, &object("ServiceEntry", name, &format!("{DETAILS_HOST}, {ports}, {spec}"))]).compile();
        assert_eq!((targets_of_80(&compiled), finding_fields(&compiled)), (expected, vec![]), "{name} {spec}");
        assert!(!serde_json::to_string(&*compiled.resources["service/bookinfo/details"]).unwrap().contains("added"));
    }
    let own_endpoints = format!("{DETAILS_HOST}, {ports}, resolution: STATIC, endpoints: [{{address: 10.1.0.1}}]");
    let compiled = cluster(&[DETAILS, &object("ServiceEntry", "shop/e", &own_endpoints)]).compile();
    assert_eq!(
        (targets_of_80(&compiled), finding_fields(&compiled)),
        ([None; 3], vec![(Kind::Invalid, "spec.hosts[0]")])
    );
    let compiled = cluster(&[DETAILS, &object("ServiceEntry", "shop/e", &format!("{DETAILS_HOST}, {HTTP}"))]).compile();
    assert_eq!(finding_fields(&compiled), [(Kind::NoPort, "spec.ports[0].targetPort")]);
}

#[test]
fn a_route_adds_port_80_to_a_service_and_no_other() {
    for (port, expected) in [(80, Some(9080)), (81, None)] {
        let rule = format!("{{match: [{{port: {port}}}], route: [{{destination: {{host: details.bookinfo}}}}]}}");
        let routes = object("VirtualService", "shop/r", &format!("{DETAILS_HOST}, http: [{rule}]"));
        assert_eq!(targets_of_80(&cluster(&[DETAILS, &routes]).compile()), [expected, None, None]);
    }
}

#[test]
fn an_inbound_listener_cannot_lead_to_the_sidecar_or_to_another_host() {
    let errors = |listener: &str| -> Vec<_> {
        let text =
            object("Sidecar", "shop/s", &format!("workloadSelector: {{labels: {{a: b}}}}, ingress: [{{{listener}}}]"));
        parse_documents("f", &text).remove(0).err().into_iter().flatten().map(|error| error.field).collect()
    };
    for endpoint in ["", ":80", "127.0.0.1:80", "[::1]:80", "0.0.0.0:80", "[::]:80", "unix:///a"] {
        assert_eq!(errors(&format!("port: {{number: 81}}, defaultEndpoint: '{endpoint}'")), [""; 0], "{endpoint}");
    }
    for endpoint in ["127.0.0.1:15000", ":15020", "10.0.0.1:80", "example.com:80", "0.0.0.0:0"] {
        let listener = format!("port: {{number: 81}}, defaultEndpoint: '{endpoint}'");
        assert_eq!(errors(&listener), ["spec.ingress[0].defaultEndpoint"], "{endpoint}");
    }
    assert_eq!(errors("port: {number: 81, protocol: TLS}, tls: {mode: PASSTHROUGH}"), ["spec.ingress[0].tls.mode"]);
    let without_selector = object("Sidecar", "shop/s", "ingress: [{port: {number: 81}}]");
    assert_eq!(finding_fields(&cluster(&[&without_selector]).compile()), [(Kind::Invalid, "spec.ingress")]);
}

#[test]
fn the_inbound_pools_of_a_sidecar_are_compiled_and_what_has_no_effect_is_reported() {
    let spec = "workloadSelector: {labels: {a: b}}, inboundConnectionPool: {tcp: {maxConnections: 4}, http: {maxRetries: 1}},
  ingress: [{port: {number: 81}, connectionPool: {tcp: {maxConnections: 2}}}, {port: {number: 82}, connectionPool: {udp: {}}}]";
    let cluster = cluster(&[&object("Sidecar", "shop/s", spec)]);
    let compilation = cluster.compile_next(Compilation::default());
    let mut fields: Vec<_> = finding_fields(&compilation.compiled).into_iter().map(|(_, field)| field).collect();
    fields.sort_unstable();
    assert_eq!(fields, ["spec.inboundConnectionPool.http.maxRetries", "spec.ingress[1].connectionPool"]);
    let pools = &compilation.inbound_pools().unwrap()["Sidecar shop/s"];
    assert_eq!([80, 81, 82].map(|port| pools.at(port).unwrap().settings.max_connections), [Some(4), Some(2), Some(4)]);
}
