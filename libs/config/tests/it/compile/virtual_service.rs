//! What the fields of a VirtualService compile to, and which combinations are refused.

use isthmus_config::{
    compile::{Compiled, finding::Kind},
    resource::parse_documents,
};
use isthmus_mesh::{
    model::{HttpRoute, RetryOn, StringMatch},
    name::HostScope,
};

use crate::compile::support::{Cluster, DETAILS, finding_fields, service};

/// Returns a VirtualService `namespace/name`. `TO` in its spec is a route to details.
fn object(name: &str, spec: &str) -> String {
    let (namespace, name) = name.split_once('/').unwrap();
    let spec = spec.replace("TO", "route: [{destination: {host: details.bookinfo}}]");
    format!(
        "{{apiVersion: networking.istio.io/v1beta1, kind: VirtualService, metadata: {{name: {name}, namespace: {namespace}}}, \
         spec: {{{spec}}}}}"
    )
}

fn compile(objects: &[(&str, &str)]) -> Compiled {
    let mut cluster = Cluster::new("west", &[DETAILS], &["a"]);
    objects.iter().for_each(|(name, spec)| cluster.add_file(&object(name, spec)));
    cluster.compile()
}

fn routes(compiled: &Compiled, caller: &str) -> Vec<HttpRoute> {
    compiled.service_for(caller, &"bookinfo/details".parse().unwrap()).unwrap().routes
}

fn names(compiled: &Compiled, caller: &str) -> String {
    routes(compiled, caller).into_iter().map(|route| route.name).collect::<Vec<_>>().join(" ")
}

#[test]
fn the_most_specific_host_wins_without_a_conflict() {
    let all = [
        ("bookinfo/a", "hosts: ['*.local'], http: [{name: short, TO}]"),
        ("bookinfo/b", "hosts: ['*.bookinfo.svc.cluster.local'], http: [{name: long, TO}]"),
        ("bookinfo/c", "hosts: [Details], http: [{name: exact, TO}]"),
    ];
    for (count, winner) in [(1, "short"), (2, "long"), (3, "exact")] {
        let compiled = compile(&all[..count]);
        assert_eq!((names(&compiled, "shop").as_str(), finding_fields(&compiled)), (winner, vec![]));
    }
}

#[test]
fn a_wildcard_applies_to_imported_services_and_only_to_callers_of_its_namespace() {
    let mut east = Cluster::new("east", &[&object("shop/a", "hosts: ['*.local'], http: [{name: mine, TO}]")], &[]);
    east.import_from(&Cluster::new("west", &[DETAILS], &["a"]));
    assert_eq!(["shop", "bookinfo"].map(|caller| names(&east.compile(), caller)), ["mine", ""]);
}

#[test]
fn export_to_narrows_the_callers_and_never_widens_them() {
    let own = compile(&[("bookinfo/a", "hosts: [details], exportTo: [., shop], http: [{name: a, TO}]")]);
    assert_eq!(["bookinfo", "shop", "other"].map(|caller| names(&own, caller)), ["a", "a", ""]);
    let foreign = compile(&[("shop/a", "hosts: [details.bookinfo], exportTo: ['*'], http: [{name: a, TO}]")]);
    assert_eq!(["shop", "other"].map(|caller| names(&foreign, caller)), ["a", ""]);
    assert_eq!(finding_fields(&foreign), [(Kind::Unsupported, "spec.exportTo")]);
}

#[test]
fn sidecars_apply_only_the_rules_for_the_mesh() {
    let rules = "http: [{name: edge, match: [{gateways: [edge]}], TO}, {name: mesh, match: [{gateways: [mesh]}], TO}]";
    for (gateways, expected) in [("mesh, edge", "mesh"), ("edge", "")] {
        let compiled = compile(&[("bookinfo/a", &format!("hosts: [details], gateways: [{gateways}], {rules}"))]);
        assert_eq!(names(&compiled, "shop"), expected);
    }
}

#[test]
fn a_delegate_inherits_from_its_root_and_cannot_leave_its_conditions() {
    let root = "hosts: [details], http: [{name: root, match: [{uri: {prefix: /a}, method: {exact: GET}}], timeout: 2s, \
                delegate: {name: team, namespace: shop}}]";
    let team = "http: [{name: in, match: [{uri: {exact: /a/1}}], TO}, {name: out, match: [{uri: {prefix: /b}}], TO}, \
                {name: rest, timeout: 1s, TO}]";
    let compiled = compile(&[("bookinfo/root", root), ("shop/team", team)]);
    assert_eq!(names(&compiled, "other"), "root-in root-rest");
    assert_eq!(finding_fields(&compiled), [(Kind::Invalid, "spec.http[1].match")]);
    let [within, rest] = routes(&compiled, "other").try_into().unwrap();
    assert_eq!(within.matches[0].method, Some(StringMatch::Exact("GET".into())));
    assert_eq!(rest.matches[0].uri, Some(StringMatch::Prefix("/a".into())));
    assert_eq!([&within, &rest].map(|route| route.timeout.unwrap().as_secs()), [2, 1]);
    assert_eq!(rest.origin, "VirtualService shop/team spec.http[2]");
    let hidden = compile(&[("bookinfo/root", root), ("shop/team", &format!("exportTo: [.], {team}"))]);
    assert_eq!(finding_fields(&hidden), [(Kind::NoDelegate, "spec.http[0].delegate")]);
}

#[test]
fn a_destination_has_the_scope_of_its_name_unless_it_repeats_the_host() {
    let (local, set) = ("details.bookinfo.svc.cluster.local", "details.bookinfo.svc.clusterset.local");
    for (host, to, scope) in [
        (local, set, Some(HostScope::ClusterSet)),
        (set, local, Some(HostScope::Cluster)),
        (local, local, None),
        (set, "details", None),
    ] {
        let spec = format!("hosts: [{host}], http: [{{route: [{{destination: {{host: {to}}}}}]}}]");
        assert_eq!(routes(&compile(&[("bookinfo/a", &spec)]), "shop")[0].destinations[0].scope, scope, "{host} {to}");
    }
}

#[test]
fn the_resource_of_the_service_has_only_the_basic_fields() {
    let spec = "hosts: [details], tcp: [{TO}], http: [{match: [{uri: {regex: /a.*}}], TO}, {match: [{name: b, port: 1}], \
                rewrite: {uri: /b}, retries: {attempts: 3, retryOn: '5xx, 429,deadline-exceeded'}, TO}]";
    let compiled = compile(&[("bookinfo/a", spec)]);
    let retry_on = [RetryOn::ServerError, RetryOn::Status(429), RetryOn::Grpc(4)];
    assert_eq!(routes(&compiled, "shop")[1].retries.retry_on, retry_on);
    let released = serde_json::json!([{
        "name": "1",
        "matches": [{"uri": null, "method": null, "headers": {}, "port": 1}],
        "destinations": [{"service": "bookinfo/details", "subset": null, "port": null, "weight": 1}],
        "timeout": null,
        "retries": {"attempts": 3, "per_try_timeout": null},
    }]);
    let json = serde_json::to_value(service(&compiled)).unwrap();
    assert_eq!((&json["routes"], json.get("stream_routes")), (&released, None));
}

#[test]
fn a_rule_that_does_not_do_what_it_seems_to_is_reported() {
    for (rule, kind, field) in [
        ("fault: {abort: {httpStatus: 500}}", Kind::Invalid, "spec.http[0].fault.abort"),
        ("mirror: {host: gone}", Kind::NoService, "spec.http[0]"),
        ("match: [{headers: {'@request.auth.claims.sub': {exact: a}}}]", Kind::Unsupported, "spec.http[0].match[0]"),
        ("headers: {request: {set: {connection: close}}}", Kind::Invalid, "spec.http[0].headers"),
    ] {
        let compiled = compile(&[("bookinfo/a", &format!("hosts: [details], http: [{{{rule}, TO}}]"))]);
        assert_eq!(finding_fields(&compiled), [(kind, field)]);
    }
}

#[test]
fn what_istio_refuses_is_refused_at_its_field() {
    for (rule, field) in [
        ("redirect: {uri: /a}, TO", ""),
        ("redirect: {uri: /a, redirectCode: 200}", ".redirect.redirectCode"),
        ("match: [{uri: {regex: '(?=a)'}}], TO", ".match[0].uri.regex"),
        ("match: [{uri: {regex: 'a)|(b'}}], TO", ".match[0].uri.regex"),
        ("match: [{uri: {exact: /a, prefix: /a}}], TO", ".match[0].uri"),
        ("retries: {attempts: 1, retryOn: 4xx}, TO", ".retries.retryOn"),
        ("fault: {abort: {grpcStatus: DOWN}}, TO", ".fault.abort.grpcStatus"),
        ("mirrorPercentage: {value: 101}, TO", ".mirrorPercentage"),
        ("directResponse: {status: 200, body: {bytes: '!'}}", ".directResponse.body"),
        ("rewrite: {authority: 'a b'}, TO", ".rewrite.authority"),
        ("headers: {request: {remove: [Host]}}, TO", ".headers.request.remove[0]"),
        (r#"headers: {response: {set: {a: "1\r\nb: 2"}}}, TO"#, ".headers.response.set.a"),
    ] {
        let text = object("bookinfo/a", &format!("hosts: [details], http: [{{{rule}}}]"));
        let errors = parse_documents("a.yaml", &text).remove(0).unwrap_err();
        assert_eq!(Vec::from_iter(errors.into_iter().map(|error| error.field)), [format!("spec.http[0]{field}")]);
    }
}
