//! Filters that decide who may pass: `jwt_authn`, `oauth2`, and authorizers that wait for metadata.

use isthmus_config::compile::finding::Kind;
use isthmus_mesh::{
    model::filter::{Action, Filter},
    request::filter::Chain,
};

use super::{OPA, compile, filters, http_filter, patch, resource};

const SERVICE: &str = "outbound|5556||id.test.svc.cluster.local";

fn jwt_authn(cluster: &str, requires: &str) -> String {
    let keys =
        format!("http_uri: {{uri: 'https://id.test/keys', cluster: '{cluster}'}}, cache_duration: {{seconds: 300}}");
    let rules = format!("rules: [{{match: {{prefix: /}}, requires: {requires}}}]");
    http_filter("", "a", &format!("v3.JwtAuthentication, providers: {{id: {{remote_jwks: {{{keys}}}}}}}, {rules}"))
}

fn cluster_with_tls() -> String {
    let endpoint = "{endpoint: {address: {socket_address: {address: id.test, port_value: 443}}}}";
    let tls = "transport_socket: {name: tls, typed_config: {'@type': v3.UpstreamTlsContext, sni: id.test}}";
    let value = format!("name: id, {tls}, load_assignment: {{endpoints: [{{lb_endpoints: [{endpoint}]}}]}}");
    patch("CLUSTER", "", "ADD", &value)
}

#[test]
fn keys_come_from_the_server_of_the_cluster() {
    let source = |all: Vec<Filter>| match &all[0].action {
        Action::Authenticate(own) => own.provider_sets[0][0].keys.to_string(),
        other => panic!("{other:?}"),
    };
    assert_eq!(source(filters(&[&jwt_authn(SERVICE, "{}")])), "http://id.test.svc.cluster.local:5556/keys");
    assert_eq!(source(filters(&[&jwt_authn("id", "{}"), &cluster_with_tls()])), "https://id.test/keys");
}

#[test]
fn a_refused_login_denies_its_requests_and_names_the_remedy() {
    let caller = http_filter("", "b", r#"v3.Lua, inline_code: "function envoy_on_request(h) h:httpCall('id') end""#);
    let oauth2 = [caller, cluster_with_tls(), http_filter("", "a", "v3.OAuth2, config: {}")].join(", ");
    for (patches, remedy) in [
        (oauth2, "external-authorization.md#log-users-in"),
        (jwt_authn(SERVICE, "{provider_name: other}"), "no such provider"),
        (jwt_authn(SERVICE, "{provider: id}"), "provider is misspelt"),
        (jwt_authn(SERVICE, "id"), "write a map"),
        (jwt_authn(SERVICE, "{requires_all: {}}"), "it is empty"),
    ] {
        let compiled = compile(&[&patches]);
        let [finding] = &compiled.findings[..] else { panic!("{patches}: {:?}", compiled.findings) };
        assert!(finding.kind == Kind::FullyInvalid && finding.reason.contains(remedy), "{finding}");
        assert!(
            resource(&compiled).filters.iter().any(|filter| filter.action == Action::deny_for_invalid_guard()),
            "{patches}"
        );
    }
}

#[test]
fn an_authorizer_whose_metadata_nothing_sets_is_always_asked() {
    let condition = "filter_enabled_metadata: {filter: flags, path: [{key: a}], value: {bool_match: true}}";
    let compiled = compile(&[&http_filter("", "a", &format!("{OPA}, {condition}"))]);
    assert!(compiled.findings[0].reason.contains("asked about every request"), "{:?}", compiled.findings);
    let chain = Chain::new(resource(&compiled).filters);
    assert!(matches!(&chain.filters[0].action, Action::Authorize(own) if own.enabled_by.is_none()));
}

#[test]
fn an_exemption_from_jwt_authn_for_a_gateway_is_a_filter_of_its_own() {
    let exemption = "typed_per_filter_config: {jwt: {'@type': v3.FilterConfig, disabled: true}}";
    let of_gateway = patch("HTTP_ROUTE", "routeConfiguration: {gateway: shop/edge}", "MERGE", exemption);
    let all = resource(&compile(&[&jwt_authn(SERVICE, "{provider_name: id}"), &of_gateway]));
    assert_eq!(all.filters.len(), 2);
}
