//! Objects that were written for Istio's waypoints keep their effect, and allow no more than there.

mod bindings;
mod routes;
mod shared_pods;

use isthmus_config::{
    compile::Compiled,
    explain::{Call, Explanation, ProxyView, check_destinations, explain, policies},
};
use isthmus_mesh::{
    model::{
        Resource,
        proxy::Proxy,
        security::{Applied, Security},
    },
    request::claims::Claims,
};

use crate::compile::{
    analysis::{analyzed, heads},
    explain::{get, steps},
    support::{Cluster, yaml},
};

const USE: &str = "labels: {istio.io/use-waypoint: waypoint}";
const AT_SERVICE: &str = "targetRefs: [{kind: Service, name: details}]";
const AT_GATEWAY: &str = "targetRefs: [{group: gateway.networking.k8s.io, kind: Gateway, name: waypoint}]";
const AT_CLASS: &str = "targetRefs: [{group: gateway.networking.k8s.io, kind: GatewayClass, name: istio-waypoint}]";
const AT_PODS: &str = "selector: {matchLabels: {app: details}}";

fn gateway(namespace: &str, metadata: &str, from: &str) -> String {
    let listener =
        format!("{{name: mesh, port: 15008, protocol: HBONE, allowedRoutes: {{namespaces: {{from: {from}}}}}}}");
    let spec = format!("spec: {{gatewayClassName: istio-waypoint, listeners: [{listener}]}}");
    yaml(&format!("ApiGateway {namespace}/waypoint"), metadata, &spec)
}

fn waypoint() -> String {
    gateway("bookinfo", "", "Same")
}

fn service(name: &str, metadata: &str, selector: &str) -> String {
    let spec = format!("spec: {{selector: {{{selector}}}, ports: [{{name: http, port: 80, targetPort: 9080}}]}}");
    yaml(&format!("Service bookinfo/{name}"), metadata, &spec)
}

fn details() -> String {
    service("details", USE, "app: details")
}

fn policy(name: &str, target: &str, rest: &str) -> String {
    yaml(&format!("AuthorizationPolicy {name}"), "", &format!("spec: {{{target}, {rest}}}"))
}

fn from(account: &str) -> String {
    format!("rules: [{{from: [{{source: {{principals: [cluster.local/ns/bookinfo/sa/{account}]}}}}]}}]")
}

fn cluster(objects: &[String]) -> Cluster {
    Cluster::new("east", &Vec::from_iter(objects.iter().map(String::as_str)), &["a"])
}

fn securities(compiled: &Compiled) -> impl Iterator<Item = &Security> {
    compiled.resources.values().filter_map(|resource| match &**resource {
        Resource::Security(security) => Some(&**security),
        _ => None,
    })
}

/// Returns what applies to a pod of `bookinfo`, whose labels are written as `name=value name=value`.
fn applied<'a>(compiled: &'a Compiled, labels: &str) -> Applied<'a> {
    let labels = labels.split(' ').filter_map(|label| label.split_once('='));
    Applied::new(securities(compiled), "bookinfo", &labels.map(|(name, value)| (name.into(), value.into())).collect())
}

fn view(compiled: &Compiled, account: &str) -> ProxyView {
    let (namespace, name) = account.split_once('/').unwrap_or(("bookinfo", account));
    let labels = [("app".into(), name.into())].into();
    let proxy = Proxy { namespace: namespace.into(), service_account: name.into(), labels, ..Proxy::default() };
    ProxyView::new(proxy, compiled.resources.values().cloned())
}

fn checked(compiled: &Compiled, caller: &str, call: &Call) -> Explanation {
    let view = view(compiled, caller);
    check_destinations(explain(&view, call), &view, |_| Ok(&view))
}

fn call() -> Call {
    get("details.bookinfo.svc.cluster.local", 80, "/")
}

/// Returns those of the callers `web`, `other` and the ingress that may call `details`.
fn allowed(objects: &[String]) -> Vec<&'static str> {
    let compiled = cluster(objects).compile();
    let callers = ["web", "other", "isthmus-system/ingressgateway"].into_iter();
    callers.filter(|caller| checked(&compiled, caller, &call()).authorization[0].allowed).collect()
}

#[test]
fn both_stages_must_allow_and_the_second_sees_the_waypoint() {
    for (name, target) in [("bookinfo/a", AT_SERVICE), ("bookinfo/a", AT_GATEWAY), ("istio-system/a", AT_CLASS)] {
        let with = |second: &str| {
            let first = policy(name, target, &from("web"));
            allowed(&[waypoint(), details(), first, policy("bookinfo/b", AT_PODS, second)])
        };
        assert_eq!(with(&from("waypoint")), ["web"], "{target}");
        assert_eq!(with(&from("other")), [""; 0], "{target}");
        assert_eq!(with(&format!("action: DENY, {}", from("waypoint"))), [""; 0], "{target}");
    }
}

#[test]
fn a_workload_that_is_not_bound_has_one_set_of_policies() {
    let unbound = service("details", "", "app: details");
    let first = policy("bookinfo/a", AT_SERVICE, &from("web"));
    assert_eq!(allowed(&[waypoint(), unbound, first, policy("bookinfo/b", AT_PODS, &from("other"))]), ["web", "other"]);
}

#[test]
fn an_ingress_or_a_caller_without_identity_does_not_count_as_the_waypoint() {
    let only_waypoint = policy("bookinfo/b", AT_PODS, &from("waypoint"));
    assert_eq!(allowed(&[waypoint(), details(), only_waypoint.clone()]), ["web", "other"]);
    let for_ingress = details().replace("labels: {", "labels: {istio.io/ingress-use-waypoint: 'true', ");
    assert_eq!(allowed(&[waypoint(), for_ingress, only_waypoint.clone()]).len(), 3);
    let plaintext = yaml("PeerAuthentication bookinfo/off", "", "spec: {mtls: {mode: DISABLE}}");
    assert_eq!(allowed(&[waypoint(), details(), only_waypoint, plaintext]), [""; 0]);
}

#[test]
fn a_policy_of_an_unbound_service_with_the_same_pods_widens_neither_stage() {
    let direct = service("direct", "", "app: details");
    let open = policy("bookinfo/open", "targetRefs: [{kind: Service, name: direct}]", "rules: [{}]");
    let with = |target| {
        allowed(&[waypoint(), details(), direct.clone(), open.clone(), policy("bookinfo/a", target, &from("web"))])
    };
    assert_eq!(with(AT_SERVICE), ["web"]);
    assert_eq!(with(AT_PODS), [""; 0]);
}

#[test]
fn the_first_stage_has_the_port_of_the_service_and_the_second_that_of_the_pod() {
    for (target, port, is_denied) in
        [(AT_GATEWAY, 80, true), (AT_GATEWAY, 9080, false), (AT_PODS, 80, false), (AT_PODS, 9080, true)]
    {
        let rules = format!("action: DENY, rules: [{{to: [{{operation: {{ports: ['{port}']}}}}]}}]");
        let callers = allowed(&[waypoint(), details(), policy("bookinfo/a", target, &rules)]);
        assert_eq!(callers.is_empty(), is_denied, "{target} {port}");
    }
}

#[test]
fn a_token_counts_only_in_a_stage_that_verifies_it() {
    let claims = Some(Claims::new(serde_saphyr::from_str("{iss: i, sub: ada}").unwrap(), &[]));
    for (verifies, demands, is_allowed) in [
        (AT_SERVICE, AT_SERVICE, true),
        (AT_PODS, AT_SERVICE, false),
        (AT_SERVICE, AT_PODS, false),
        (AT_PODS, AT_PODS, true),
    ] {
        let rules = format!("spec: {{{verifies}, jwtRules: [{{issuer: i, jwksUri: 'https://i.test/keys'}}]}}");
        let tokens = yaml("RequestAuthentication bookinfo/tokens", "", &rules);
        let known = policy("bookinfo/a", demands, "rules: [{from: [{source: {requestPrincipals: ['*']}}]}]");
        let compiled = cluster(&[waypoint(), details(), tokens, known]).compile();
        let explanation = checked(&compiled, "web", &Call { claims: claims.clone(), ..call() });
        assert_eq!(explanation.authorization[0].allowed, is_allowed, "{:#?}", steps(&explanation));
    }
}

#[test]
fn the_commands_name_the_stages_and_how_they_differ_from_istio() {
    let objects = [waypoint(), details(), policy("bookinfo/a", AT_GATEWAY, &from("web"))];
    let compiled = cluster(&objects).compile();
    assert_eq!(compiled.findings, []);
    let explanation = checked(&compiled, "web", &call());
    assert_eq!(explanation.authorization[0].rule.as_deref(), Some("AuthorizationPolicy bookinfo/a spec.rules[0]"));
    let caller = "caller () these policies see spiffe://east.mesh.local/ns/bookinfo/sa/waypoint";
    assert!(steps(&explanation).contains(&caller.into()), "{:#?}", steps(&explanation));
    let rows = policies(&view(&compiled, "details"));
    let actions: Vec<_> = rows.iter().filter(|row| row.port == Some(9080)).map(|row| row.action).collect();
    assert_eq!(actions, ["MTLS", "STAGE", "ALLOW", "DENY", "STAGE", "ALLOW"]);
    assert_eq!(heads(&analyzed(&[&waypoint()])), ["a:1: info [Waypoint]"]);
}
