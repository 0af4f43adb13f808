//! Which callers the VirtualServices and DestinationRules of a namespace are for.

use isthmus_config::compile::{Compiled, finding::Kind};
use isthmus_mesh::model::{CallerRouting, Resource};

use crate::compile::support::{Cluster, DETAILS, finding_fields, service};

/// A VirtualService for details that sends all requests to `to`.
fn route(namespace: &str, name: &str, to: &str, created: &str) -> String {
    format!(
        "{{apiVersion: networking.istio.io/v1, kind: VirtualService, \
         metadata: {{name: {name}, namespace: {namespace}, creationTimestamp: {created}}}, \
         spec: {{hosts: [details.bookinfo], http: [{{name: {namespace}-{name}, route: [{{destination: {{host: {to}}}}}]}}]}}}}"
    )
}

/// Exports a VirtualService only to its own namespace.
fn private(route: &str) -> String {
    route.replace("spec: {", "spec: {exportTo: [.], ")
}

/// A DestinationRule for details with a subset of the same name as its label, and a timeout for connections.
fn rule(namespace: &str, subset: &str, timeout: &str) -> String {
    format!(
        "{{apiVersion: networking.istio.io/v1, kind: DestinationRule, metadata: {{name: {subset}, namespace: {namespace}}}, \
         spec: {{host: details.bookinfo, subsets: [{{name: {subset}, labels: {{version: {subset}}}}}], \
         trafficPolicy: {{connectionPool: {{tcp: {{connectTimeout: {timeout}}}}}}}}}}}"
    )
}

fn for_caller(compiled: &Compiled, namespace: &str) -> Option<CallerRouting> {
    let key = format!("caller-routing/{namespace}/bookinfo/details");
    match compiled.resources.get(key.as_str()).map(AsRef::as_ref) {
        Some(Resource::CallerRouting(routing)) => Some(routing.clone()),
        _ => None,
    }
}

fn compile(files: &[String]) -> Compiled {
    let mut cluster = Cluster::new("west", &[DETAILS], &["a"]);
    files.iter().for_each(|file| cluster.add_file(file));
    cluster.compile()
}

#[test]
fn a_namespace_cannot_take_the_requests_of_callers_in_other_namespaces() {
    let details = "details.bookinfo";
    let compiled = compile(&[route("a-dev", "mine", details, "null")]);
    assert_eq!(service(&compiled).routes, [], "the callers of all other namespaces");
    assert_eq!(for_caller(&compiled, "a-dev").unwrap().routes[0].name, "a-dev-mine");
    assert_eq!(finding_fields(&compiled), [(Kind::Unsupported, "spec.exportTo")], "Istio would apply it to all");
    assert_eq!(compile(&[private(&route("a-dev", "mine", details, "null"))]).findings, []);
}

#[test]
fn the_callers_own_namespace_comes_first_then_that_of_the_service_then_the_root_namespace() {
    let route_in = |namespace| route(namespace, "r", "details.bookinfo", "null");
    let all = [route_in("isthmus-system"), route_in("bookinfo"), private(&route_in("shop"))];
    let names = |files: &[String]| {
        let compiled = compile(files);
        assert!(compiled.findings.is_empty(), "{:?}", compiled.findings);
        let general = service(&compiled).routes[0].name.clone();
        let of = |namespace| for_caller(&compiled, namespace).map(|routing| routing.routes[0].name.clone());
        (general, of("shop"), of("isthmus-system"), of("bookinfo"))
    };
    let [root, own, shop] = ["isthmus-system-r", "bookinfo-r", "shop-r"].map(str::to_owned);
    assert_eq!(names(&all), (own, Some(shop.clone()), Some(root.clone()), None));
    assert_eq!(names(&[all[0].clone(), all[2].clone()]), (root, Some(shop), None, None));
}

#[test]
fn a_callers_own_rule_adds_to_that_of_the_service() {
    let own = rule("bookinfo", "v1", "1s");
    let compiled = compile(&[own, rule("shop", "v2", "2s"), rule("isthmus-system", "v3", "3s")]);
    let subsets =
        |subsets: &std::collections::BTreeMap<String, _>| subsets.keys().cloned().collect::<Vec<_>>().join(" ");
    assert_eq!(
        (subsets(&service(&compiled).subsets), service(&compiled).policy.connect_timeout.as_secs()),
        ("v1 v3".into(), 1)
    );
    let shop = for_caller(&compiled, "shop").unwrap();
    assert_eq!((subsets(&shop.subsets), shop.policy.connect_timeout.as_secs()), ("v1 v2 v3".into(), 2));
}

#[test]
fn of_two_objects_for_the_same_callers_the_older_one_counts_and_both_say_so() {
    let (old, young) = ("\"2026-01-02T03:04:05Z\"", "\"2026-01-02T03:04:06Z\"");
    for (first, second, winner) in [(young, old, "b"), (old, young, "a"), ("null", "null", "a")] {
        let details = "details.bookinfo";
        let compiled = compile(&[route("bookinfo", "a", details, first), route("bookinfo", "b", details, second)]);
        assert_eq!(service(&compiled).routes[0].name, format!("bookinfo-{winner}"));
        let (winning, losing) = if winner == "a" { ("01.yaml", "02.yaml") } else { ("02.yaml", "01.yaml") };
        let of = |file: &str| compiled.findings.iter().find(|finding| finding.file == file).unwrap();
        assert_eq!((of(winning).kind, of(losing).kind), (Kind::TakesPrecedence, Kind::Conflicted));
        let why = if first == "null" { "comes first by name" } else { "is older" };
        let expected =
            format!("VirtualService bookinfo/{winner} routes bookinfo/details for the same callers already, and {why}");
        assert_eq!(of(losing).reason, expected);
        assert!(of(winning).reason.ends_with(&format!("without effect: this object {why}")), "{}", of(winning).reason);
    }
}

#[test]
fn a_route_for_some_callers_may_use_the_subsets_that_those_have() {
    let to_subset = |namespace: &str| {
        route(namespace, "r", "details.bookinfo", "null")
            .replace("host: details.bookinfo}", "host: details.bookinfo, subset: v1}")
    };
    let compiled = compile(&[rule("shop", "v1", "2s"), private(&to_subset("shop")), to_subset("bookinfo")]);
    assert_eq!(for_caller(&compiled, "shop").unwrap().routes[0].destinations.len(), 1);
    assert_eq!(service(&compiled).routes[0].destinations, [], "other callers do not have the subset");
    let [finding] = compiled.findings.as_slice() else { panic!("{:?}", compiled.findings) };
    assert_eq!((finding.kind, finding.file.as_str()), (Kind::NoSubset, "03.yaml"));
}

#[test]
fn a_route_for_all_callers_leads_to_a_subset_of_another_service_for_those_that_have_it() {
    let other = |text: String| text.replace("details", "ratings");
    let to_subset = route("bookinfo", "r", "ratings, subset: v1", "null");
    let compiled = compile(&[other(DETAILS.into()), other(rule("shop", "v1", "2s")), to_subset]);
    assert_eq!(for_caller(&compiled, "shop").unwrap().routes[0].destinations.len(), 1);
    assert_eq!(service(&compiled).routes[0].destinations, [], "other callers do not have the subset");
    let missing = compiled.findings.iter().find(|finding| finding.kind == Kind::NoSubset).unwrap();
    assert!(missing.reason.starts_with("only some callers have the subset"), "{missing:?}");
}
