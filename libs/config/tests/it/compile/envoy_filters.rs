//! EnvoyFilters that set something which the proxy has, in the forms that are in use.

mod logins;
mod protocols;

use std::{sync::Arc, time::Duration};

use isthmus_config::{
    compile::{Compiled, finding::Kind},
    resource::{policy_documents, recover_policies},
};
use isthmus_mesh::{
    model::{
        Resource,
        filter::{Action, Coding, ConnectionSettings, Direction, Filter, Filters, ProxyHeader},
    },
    request::filter::Chain,
};

use crate::compile::support::{Cluster, finding_fields, yaml};

fn compile(patches: &[&str]) -> Compiled {
    let head = "apiVersion: networking.istio.io/v1alpha3\nkind: EnvoyFilter\nmetadata: {name: a, namespace: shop}";
    let selector = "workloadSelector: {labels: {istio: ingressgateway}}";
    Cluster::new("east", &[&format!("{head}\nspec: {{{selector}, configPatches: [{}]}}", patches.join(", "))], &[])
        .compile()
}

fn resource(compiled: &Compiled) -> Filters {
    match compiled.resources.get("filters/shop").map(AsRef::as_ref) {
        Some(Resource::Filters(filters)) => filters.clone(),
        _ => Filters::default(),
    }
}

/// Returns the filters of patches that have no finding.
#[track_caller]
fn filters(patches: &[&str]) -> Vec<Filter> {
    let compiled = compile(patches);
    assert_eq!(compiled.findings, []);
    resource(&compiled).current().cloned().collect()
}

fn patch(target: &str, matching: &str, operation: &str, value: &str) -> String {
    format!("{{applyTo: {target}, match: {{{matching}}}, patch: {{operation: {operation}, value: {{{value}}}}}}}")
}

fn manager(matching: &str, fields: &str) -> String {
    patch(
        "NETWORK_FILTER",
        matching,
        "MERGE",
        &format!("typed_config: {{'@type': v3.HttpConnectionManager, {fields}}}"),
    )
}

fn http_filter(matching: &str, name: &str, config: &str) -> String {
    patch("HTTP_FILTER", matching, "INSERT_BEFORE", &format!("name: {name}, typed_config: {{'@type': {config}}}"))
}

const OPA: &str = "v3.ExtAuthz, grpc_service: {google_grpc: {target_uri: '127.0.0.1:9191', stat_prefix: a}}";

#[test]
fn each_form_of_the_proxy_protocol_is_translated() {
    let names = "listener_filters: [{name: envoy.listener.proxy_protocol}, {name: envoy.listener.tls_inspector}]";
    let typed = "name: a, typed_config: {'@type': v3.ProxyProtocol, allow_requests_without_proxy_protocol: true}";
    let one_port = "context: GATEWAY, listener: {portNumber: 8443, name: 0.0.0.0_8443}";
    for (patch, wanted) in [
        (patch("LISTENER", "", "MERGE", names), [Some(ProxyHeader::Required); 2]),
        (patch("LISTENER", one_port, "MERGE", names), [None, Some(ProxyHeader::Required)]),
        (patch("LISTENER_FILTER", "", "INSERT_FIRST", typed), [Some(ProxyHeader::Optional); 2]),
    ] {
        let chain = Chain::new(filters(&[&patch]));
        assert_eq!([80, 443].map(|port| chain.connection_settings(&[port], "").proxy_header), wanted, "{patch}");
    }
}

#[test]
fn later_settings_of_connections_replace_earlier_ones() {
    let for_all = "use_remote_address: true, xff_num_trusted_hops: 1, preserve_external_request_id: true";
    let for_one = "xffNumTrustedHops: 5, common_http_protocol_options: {idle_timeout: 30s}, stream_idle_timeout: 0s";
    let tcp = "typed_config: {'@type': v3.TcpProxy, idle_timeout: 24h}";
    let chain = Chain::new(filters(&[
        &manager("", for_all),
        &manager("context: GATEWAY, listener: {filterChain: {sni: app.test}}", for_one),
        &patch("NETWORK_FILTER", "listener: {filterChain: {filter: {name: envoy.tcp_proxy}}}", "MERGE", tcp),
    ]));
    let usual = ConnectionSettings {
        trusted_proxies: Some(1),
        trusts_peer: Some(false),
        keeps_request_id: Some(true),
        tcp_idle_timeout: Some(Duration::from_secs(86_400)),
        ..ConnectionSettings::default()
    };
    assert_eq!(chain.connection_settings(&[443], "other.test"), usual);
    let special = ConnectionSettings {
        trusted_proxies: Some(5),
        http_idle_timeout: Some(Duration::from_secs(30)),
        stream_idle_timeout: Some(Duration::ZERO),
        ..usual
    };
    assert_eq!(chain.connection_settings(&[443], "App.test"), special);
}

#[test]
fn of_patches_for_several_releases_the_newest_apply() {
    let hops = |version: &str, count: u8| {
        manager(&format!("proxy: {{proxyVersion: '{version}'}}"), &format!("xff_num_trusted_hops: {count}"))
    };
    assert_eq!(filters(&[&hops(r"^1\.18\.2$", 1)]).len(), 1);
    let compiled = compile(&[&hops(r"^1\.(19|2[0-9]).*", 2), &hops(r"^1\.9.*", 1)]);
    assert_eq!(finding_fields(&compiled), [(Kind::Unsupported, "spec.configPatches[1].match.proxy.proxyVersion")]);
    assert_eq!(Chain::new(resource(&compiled).filters).connection_settings(&[80], "").trusted_proxies, Some(2));
}

#[test]
fn a_compressor_is_read_in_its_older_and_its_newer_form() {
    let gzip = "v3.Compressor, content_length: 100, remove_accept_encoding_header: true, compressor_library: \
                {name: a, typed_config: {'@type': v3.Gzip, compression_level: BEST_COMPRESSION, window_bits: 15}}";
    let brotli = "v3.Compressor, response_direction_config: {common_config: {content_type: [Text/HTML]}}, \
                  request_direction_config: {common_config: {enabled: {default_value: false, runtime_key: a}}}, \
                  compressor_library: {name: a, typed_config: {'@type': v3.Brotli}}";
    let all = filters(&[&http_filter("", "a", gzip), &http_filter("", "b", brotli)]);
    let [Action::Compress(gzip), Action::Compress(brotli)] = [&all[0].action, &all[1].action] else {
        panic!("{all:?}")
    };
    assert_eq!((gzip.coding, gzip.level, gzip.min_length, gzip.removes_accept_encoding), (Coding::Gzip, 9, 100, true));
    assert_eq!((brotli.coding, brotli.min_length, &*brotli.content_types[0]), (Coding::Brotli, 30, "text/html"));
}

#[test]
fn an_object_that_would_grow_by_the_square_is_refused() {
    let conditions = vec!["{name: a}"; 300].join(", ");
    let removals = vec!["a"; 300].join(", ");
    let route = format!(
        "match: {{prefix: /, headers: [{conditions}]}}, direct_response: {{status: 200}}, \
         response_headers_to_remove: [{removals}]"
    );
    let long_key = format!("typed_per_filter_config: {{{}: {{}}}}", "a".repeat(300));
    for (patch, reason) in [
        (patch("HTTP_ROUTE", "", "INSERT_FIRST", &route), "its filters exceed 512 KiB"),
        (patch("HTTP_ROUTE", "", "MERGE", &long_key), "more than 256 bytes"),
    ] {
        let compiled = compile(&[&patch]);
        let [finding] = &compiled.findings[..] else { panic!("{:?}", compiled.findings) };
        assert!(finding.kind == Kind::FullyInvalid && finding.reason.contains(reason), "{finding}");
    }
}

#[test]
fn a_refused_authorizer_denies_its_requests() {
    let inbound = "context: SIDECAR_INBOUND";
    let authorizer = http_filter(inbound, "a", OPA);
    let unknown = http_filter("", "b", "v3.Buffer");
    let misspelt = http_filter(inbound, "a", &format!("{OPA}, failure_mode: deny"));
    let untyped = patch("HTTP_FILTER", inbound, "INSERT_FIRST", "name: envoy.ext_authz, config: {}");
    let never = http_filter(&format!("{inbound}, proxy: {{proxyVersion: '^2'}}"), "a", OPA);
    let unknown_match = http_filter(&format!("{inbound}, listener: {{name: other}}"), "a", OPA);
    for patches in [&[&*authorizer, &unknown][..], &[&misspelt], &[&untyped], &[&never], &[&unknown_match]] {
        let compiled = compile(patches);
        let [finding] = &compiled.findings[..] else { panic!("{patches:?}: {:?}", compiled.findings) };
        assert!(finding.kind == Kind::FullyInvalid && finding.reason.ends_with("get 403"), "{finding}");
        let [denial] = &resource(&compiled).filters[..] else { panic!("{patches:?}") };
        assert_eq!(
            (&denial.action, &denial.directions),
            (&Action::deny_for_invalid_guard(), &vec![Direction::Inbound])
        );
        assert_eq!((denial.labels.len(), denial.is_fallback), (1, false));
    }
    let of_custom_policy = authorizer.replace("INSERT_BEFORE", "MERGE");
    assert_eq!(resource(&compile(&[&of_custom_policy])), Filters::default());
}

/// Returns what remains of an EnvoyFilter whose file is refused.
fn recovered(spec: &str) -> Vec<Action> {
    let text = yaml("EnvoyFilter shop/a", "", &format!("spec: {{{spec}}}"));
    let objects = recover_policies(&text);
    assert_eq!(recover_policies(&policy_documents(&text)).len(), objects.len(), "in a file that is too large");
    let mut cluster = Cluster::new("east", &[], &[]);
    cluster.files.insert("f".into(), Arc::new(objects.into_iter().map(Arc::new).collect()));
    resource(&cluster.compile()).current().map(|filter| filter.action.clone()).collect()
}

#[test]
fn an_authorizer_that_cannot_be_parsed_denies_its_requests() {
    for config in [OPA, "v3.JwtAuthentication", "v3.OAuth2"] {
        let authorizer = http_filter("context: SIDECAR_INBOUND", "a", config);
        for spec in [
            format!("priority: high, configPatches: [{authorizer}]"),
            format!("configPatch: [{authorizer}]"),
            format!("configPatches: {authorizer}"),
            format!("configPatches: [{authorizer}"),
        ] {
            assert_eq!(recovered(&spec), [Action::deny_for_invalid_guard()], "{spec}");
        }
    }
    assert_eq!(recovered("filters: [{filterName: envoy.ext_authz}]"), [Action::deny_for_invalid_guard()]);
}

#[test]
fn of_a_refused_file_a_valid_authorizer_is_kept_and_another_filter_is_not() {
    let authorizer = http_filter("context: SIDECAR_INBOUND", "a", OPA);
    assert_eq!(recovered(&format!("configPatches: [{authorizer}]")), [filters(&[&authorizer])[0].action.clone()]);
    let beside = "listener: {filterChain: {filter: {subFilter: {name: envoy.filters.http.jwt_authn}}}}";
    assert_eq!(recovered(&format!("configPatch: [{}]", http_filter(beside, "a", "v3.GrpcWeb"))), []);
}

#[test]
fn what_has_no_effect_gets_a_finding_that_names_the_equivalent() {
    let exemption = "typed_per_filter_config: {other: {'@type': v3.ExtAuthzPerRoute, disabled: true}}";
    let retries = "route: {retry_policy: {num_retries: 2}}";
    for (patch, kind, remedy) in [
        (http_filter("", "a", "v3.JwtAuthentication"), Kind::FullyInvalid, "RequestAuthentication"),
        (http_filter("", "envoy.filters.http.cors", "v3.Cors"), Kind::FullyInvalid, "corsPolicy"),
        (manager("", "merge_slashes: true"), Kind::FullyInvalid, "pathNormalization"),
        (manager("", "access_log: [{name: envoy.access_loggers.http_grpc}]"), Kind::FullyInvalid, "Telemetry"),
        (manager("context: SIDECAR_INBOUND", "xff_num_trusted_hops: 1"), Kind::FullyInvalid, "only an ingress"),
        (manager("context: SIDECAR_INBOUND", "use_remote_address: true"), Kind::FullyInvalid, "only an ingress"),
        (patch("CLUSTER", "", "MERGE", "connect_timeout: 1s"), Kind::FullyInvalid, "DestinationRule"),
        (patch("HTTP_ROUTE", "", "MERGE", retries), Kind::FullyInvalid, "retries in a VirtualService"),
        (patch("HTTP_ROUTE", "", "MERGE", exemption), Kind::Unsupported, "no EnvoyFilter inserts"),
    ] {
        let compiled = compile(&[&patch]);
        let [finding] = &compiled.findings[..] else { panic!("{patch}: {:?}", compiled.findings) };
        assert!(finding.kind == kind && finding.reason.contains(remedy), "{finding}");
    }
}
