//! Options of TCP, TLS and HTTP, and access logs. The tests of the proxy compare their effects with Envoy.

use std::time::Duration;

use isthmus_config::compile::{Compilation, finding::Kind};
use isthmus_mesh::{
    model::{
        TcpKeepalive,
        filter::Action,
        ingress::{Termination, TlsVersion},
    },
    request::filter::Chain,
};

use super::{compile, filters, manager, patch, resource};
use crate::compile::support::{Cluster, yaml};

const LOG: &str = "access_log: [{typed_config: {'@type': v3.FileAccessLog, path: /dev/stdout}}]";

fn tls(matching: &str, parameters: &str) -> String {
    let config = format!("'@type': v3.DownstreamTlsContext, common_tls_context: {{tls_params: {{{parameters}}}}}");
    patch("FILTER_CHAIN", matching, "MERGE", &format!("transport_socket: {{typed_config: {{{config}}}}}"))
}

#[test]
fn lists_of_tls_are_added_to_those_of_the_gateway() {
    let chain = Chain::new(filters(&[
        &tls("", "ecdh_curves: [secp384r1]"),
        &tls("listener: {filterChain: {sni: a.test}}", "tls_minimum_protocol_version: TLSv1_3"),
    ]));
    let server =
        Termination { curves: vec!["P-256".into()], version: Some(TlsVersion::Tls12), ..Termination::default() };
    let merged = |name| chain.protocol_options(&[443], name).tls.merged_into(&server);
    assert_eq!(merged("b.test").unwrap().curves, ["P-256", "P-384"]);
    assert_eq!(merged("a.test"), None);
}

#[test]
fn socket_options_set_the_keepalive_of_their_port() {
    let options = "socket_options: [{level: 1, name: 9, int_value: 1}, {level: 6, name: 4, int_value: 40}]";
    let chain = Chain::new(filters(&[&patch("LISTENER", "listener: {portNumber: 9443}", "MERGE", options)]));
    let wanted = TcpKeepalive { time: Some(Duration::from_secs(40)), ..TcpKeepalive::default() };
    assert_eq!([80, 9443].map(|port| chain.protocol_options(&[port], "").tcp_keepalive), [None, Some(wanted)]);
}

#[test]
fn both_halves_of_preserved_letter_case_are_accepted() {
    let http1 = "http_protocol_options: {header_key_format: {stateful_formatter: \
                 {name: preserve_case, typed_config: {'@type': v3.PreserveCaseFormatterConfig}}}}";
    let options = format!("'@type': v3.HttpProtocolOptions, use_downstream_protocol_config: {{{http1}}}");
    let cluster = format!("typed_extension_protocol_options: {{a: {{{options}}}}}");
    assert_eq!(filters(&[&manager("", http1), &patch("CLUSTER", "", "MERGE", &cluster)]).len(), 1);
    let with_more = patch("CLUSTER", "", "MERGE", &format!("{cluster}, connect_timeout: 1s"));
    assert_eq!(compile(&[&with_more]).findings[0].kind, Kind::FullyInvalid);
}

#[test]
fn a_cluster_may_ask_for_the_heads_that_the_proxy_reads_anyway() {
    for (count, expected) in [(200, vec![]), (500, vec![Kind::Unsupported])] {
        let common = format!("common_http_protocol_options: {{max_headers_count: {count}}}");
        let typed = format!("typed_extension_protocol_options: {{a: {{'@type': v3.HttpProtocolOptions, {common}}}}}");
        for value in [&common, &typed] {
            let compiled = compile(&[&manager("", &common), &patch("CLUSTER", "", "MERGE", value)]);
            assert_eq!(compiled.findings.iter().map(|finding| finding.kind).collect::<Vec<_>>(), expected, "{value}");
        }
    }
}

#[test]
fn a_tcp_proxy_has_a_log_of_its_own() {
    let matching = "listener: {filterChain: {filter: {name: envoy.filters.network.tcp_proxy}}}";
    let all = filters(&[&manager(matching, LOG).replace("HttpConnectionManager", "TcpProxy")]);
    assert!(matches!(&all[0].action, Action::AccessLog { log, .. } if log.is_for_tcp));
}

#[test]
fn node_proxies_do_not_get_the_logs_and_options_of_a_namespace() {
    let all = resource(&compile(&[&manager("", &format!("{LOG}, max_request_headers_kb: 200"))]));
    assert_eq!(all.filters.len(), 2);
    assert!(all.for_shared_process().is_empty());
}

#[test]
fn what_differs_from_envoy_gets_a_finding() {
    for (patch, kind, reason) in [
        (tls("", "ecdh_curves: [P-521, P-384]"), Kind::Unsupported, "not offered: P-521"),
        (tls("", "ecdh_curves: [P-521]"), Kind::FullyInvalid, "not offered: P-521"),
        (tls("context: SIDECAR_INBOUND", "ecdh_curves: [P-384]"), Kind::FullyInvalid, "only an ingress"),
        (manager("", "max_request_headers_kb: 8192"), Kind::Unsupported, "maximum of 1024"),
        (manager("", "http2_protocol_options: {max_concurrent_streams: 0}"), Kind::FullyInvalid, "at least 1"),
        (manager("", "route_config: {virtual_hosts: []}"), Kind::FullyInvalid, "VirtualService"),
        (manager("", "upgrade_configs: [{upgrade_type: CONNECT}]"), Kind::FullyInvalid, "as TCP"),
        (manager("", &LOG.replace("/dev/stdout", "/var/log/a")), Kind::FullyInvalid, "root namespace"),
    ] {
        let compiled = compile(&[&patch]);
        let [finding] = &compiled.findings[..] else { panic!("{patch}: {:?}", compiled.findings) };
        assert!(finding.kind == kind && finding.reason.contains(reason), "{finding}");
    }
}

#[test]
fn tls_params_that_a_later_gateway_cannot_follow_get_a_finding() {
    let labels = "{istio: ingressgateway}";
    let patch = tls("listener: {filterChain: {sni: a.test}}", "tls_minimum_protocol_version: TLSv1_3");
    let filter = yaml(
        "EnvoyFilter shop/a",
        "",
        &format!("spec: {{workloadSelector: {{labels: {labels}}}, configPatches: [{patch}]}}"),
    );
    for (host, settings, reason, count) in [
        ("a.test", "mode: ISTIO_MUTUAL", "tls_params have no effect", 1),
        ("b.test", "mode: ISTIO_MUTUAL", "tls_params", 0),
        ("a.test", "mode: SIMPLE, credentialName: a, maxProtocolVersion: TLSV1_2", "tls_params leave no version", 1),
        ("a.test", "mode: SIMPLE, credentialName: a, minProtocolVersion: TLSV1_3", "tls_params", 0),
    ] {
        let mut cluster = Cluster::new("east", &[&filter], &[]);
        let before = cluster.compile_next(Compilation::default());
        let server = format!("{{hosts: [{host}], port: {{number: 443, protocol: HTTPS}}, tls: {{{settings}}}}}");
        cluster.add_file(&yaml("Gateway web/a", "", &format!("spec: {{selector: {labels}, servers: [{server}]}}")));
        let after = cluster.compile_next(before);
        let found = after.compiled.findings.iter().filter(|finding| finding.reason.starts_with(reason));
        assert_eq!(found.count(), count, "{server}");
    }
}
