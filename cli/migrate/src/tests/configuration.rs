use super::*;

fn route(name: &str, host: &str) -> Value {
    networking(
        "VirtualService",
        name,
        json!({ "hosts": [host], "http": [{ "route": [{ "destination": { "host": host } }] }] }),
    )
}

#[test]
fn an_unsupported_kind_blocks_the_namespaces_that_it_reaches() {
    let selector = json!({ "selector": { "matchLabels": { "app": "ledger" } } });
    for (name, spec, affected) in [
        ("shop/auth", json!({}), Some("shop")),
        ("istio-system/auth", json!({}), Some("all")),
        ("istio-system/auth", selector, Some("billing")),
        ("plain/auth", json!({}), None),
    ] {
        let expected = affected.map(|names| format!("error UnsupportedKind WasmPlugin {name}: {names}"));
        assert_eq!(Cluster::with([wasm_plugin(name, spec)]).findings(), Vec::from_iter(expected));
    }
}

#[test]
fn a_refused_filter_for_gateways_blocks_no_application() {
    let filter = |context: &str| {
        let patch = json!({ "operation": "INSERT_BEFORE", "value": { "name": "envoy.filters.http.wasm" } });
        let patches = json!([{ "applyTo": "HTTP_FILTER", "match": { "context": context }, "patch": patch }]);
        networking("EnvoyFilter", "istio-system/web", json!({ "configPatches": patches }))
    };
    let findings = Cluster::with([filter("SIDECAR_INBOUND")]).findings();
    assert_eq!(findings, ["error Invalid EnvoyFilter istio-system/web: all"]);
    assert_eq!(Cluster::with([filter("GATEWAY")]).findings(), [""; 0]);
}

#[test]
fn a_route_of_a_third_namespace_blocks_the_callers_that_would_lose_it() {
    let mut foreign = route("plain/ledger", "ledger.billing.svc.cluster.local");
    assert_eq!(Cluster::with([foreign.clone()]).findings(), ["error RouteScope VirtualService plain/ledger: all"]);
    foreign["spec"]["exportTo"] = json!(["shop"]);
    assert_eq!(Cluster::with([foreign.clone()]).findings(), ["error RouteScope VirtualService plain/ledger: shop"]);
    foreign["spec"]["exportTo"] = json!(["."]);
    assert_eq!(Cluster::with([foreign]).findings(), [""; 0]);
}

#[test]
fn a_refused_route_blocks_its_callers_and_one_that_leads_nowhere_only_warns() {
    let mut refused = route("billing/ledger", "ledger");
    refused["spec"]["http"][0]["timeuot"] = "1s".into();
    assert_eq!(Cluster::with([refused]).findings(), ["error Invalid VirtualService billing/ledger: all"]);
    let mut dangling = route("billing/ledger", "ledger");
    dangling["spec"]["http"][0]["route"][0]["destination"]["subset"] = "v9".into();
    assert_eq!(Cluster::with([dangling]).findings(), ["warning SubsetNotFound VirtualService billing/ledger: billing"]);
}

#[test]
fn an_authorizer_is_found_among_istios_providers() {
    let spec = json!({ "action": "CUSTOM", "provider": { "name": "opa" }, "rules": [{}] });
    let mut cluster = Cluster::with([policy("AuthorizationPolicy", "shop/opa", spec)]);
    assert_eq!(
        cluster.findings(),
        ["warning ProviderNotFound AuthorizationPolicy shop/opa: shop"],
        "Istio lacks it too"
    );
    let refused = json!({ "name": "opa", "envoyExtAuthzGrpc": { "ofALaterIstio": true } });
    cluster.set_mesh_config(json!({ "extensionProviders": [refused] }));
    assert_eq!(cluster.findings()[0], "error ProviderNotFound AuthorizationPolicy shop/opa: shop");
    let authorizer = json!({ "service": "ledger.billing.svc.cluster.local", "port": 8080 });
    cluster.set_mesh_config(json!({ "extensionProviders": [{ "name": "opa", "envoyExtAuthzGrpc": authorizer }] }));
    assert_eq!(cluster.findings(), [""; 0]);
}

#[test]
fn strict_mode_and_policies_that_name_callers_are_no_findings() {
    let tls = json!({ "host": "ledger", "trafficPolicy": { "tls": { "mode": "ISTIO_MUTUAL" } } });
    let rules = json!([{ "from": [{ "source": { "principals": ["cluster.local/ns/shop/sa/default"] } }] }]);
    let cluster = Cluster::with([
        policy("PeerAuthentication", "istio-system/default", json!({ "mtls": { "mode": "STRICT" } })),
        networking("DestinationRule", "billing/ledger", tls),
        policy("AuthorizationPolicy", "billing/callers", json!({ "rules": rules })),
    ]);
    assert_eq!(cluster.findings(), [""; 0]);
}

#[test]
fn a_refused_destination_rule_blocks_only_the_namespaces_that_call_its_host_and_apply_it() {
    let refused = |name| {
        networking("DestinationRule", name, json!({ "host": "ledger.billing.svc.cluster.local", "subsetz": [] }))
    };
    let mut cluster = Cluster::with([refused("billing/ledger")]);
    assert_eq!(cluster.findings(), ["error Invalid DestinationRule billing/ledger: billing"]);
    cluster.container()["args"] = json!(["--ledger=ledger.billing:8080"]);
    assert_eq!(cluster.findings(), ["error Invalid DestinationRule billing/ledger: billing shop"]);
    cluster.get("DestinationRule billing/ledger")["spec"]["exportTo"] = json!(["."]);
    assert_eq!(cluster.findings(), ["error Invalid DestinationRule billing/ledger: billing"]);
    assert_eq!(Cluster::with([refused("shop/ledger")]).findings(), ["error Invalid DestinationRule shop/ledger: shop"]);
}

#[test]
fn a_policy_that_tests_the_original_client_gets_a_warning() {
    let spec = json!({ "rules": [{ "from": [{ "source": { "remoteIpBlocks": ["203.0.113.0/24"] } }] }] });
    let cluster = Cluster::with([policy("AuthorizationPolicy", "billing/callers", spec)]);
    assert_eq!(cluster.findings(), ["warning ClientAddress AuthorizationPolicy billing/callers: billing"]);
}

#[test]
fn a_network_policy_that_closes_the_way_to_control_blocks_until_the_printed_one_is_added() {
    let spec = json!({ "podSelector": {}, "policyTypes": ["Egress"] });
    let mut cluster =
        Cluster::with([object("networking.k8s.io/v1", "NetworkPolicy", "billing/ports", json!({ "spec": spec }))]);
    assert_eq!(cluster.findings(), ["error NetworkPolicy NetworkPolicy billing/ports: billing"]);
    cluster.apply(cluster.report()["clusters"][0]["findings"][0]["manifest"].clone());
    assert_eq!(cluster.findings(), [""; 0]);
}

#[test]
fn a_network_policy_with_only_the_applications_port_does_not_block() {
    let from = json!({ "namespaceSelector": { "matchLabels": { "kubernetes.io/metadata.name": "moved" } } });
    let rule = json!({ "from": [from], "ports": [{ "port": 8080 }] });
    let spec = json!({ "podSelector": {}, "policyTypes": ["Ingress"], "ingress": [rule] });
    let mut caller = object("v1", "Pod", "moved/web", template("moved/web"));
    caller["metadata"]["labels"]["isthmus.dev/injected"] = "true".into();
    let cluster = Cluster::with([
        namespace("moved", json!({ "istio-injection": "disabled", "isthmus.dev/inject": "true" })),
        caller,
        object("networking.k8s.io/v1", "NetworkPolicy", "billing/ports", json!({ "spec": spec })),
    ]);
    assert_eq!(cluster.findings(), [""; 0]);
}

#[test]
fn rules_and_scrapes_that_rely_on_envoy_get_a_warning() {
    let monitoring = |kind, spec| object("monitoring.coreos.com/v1", kind, "plain/envoy", json!({ "spec": spec }));
    let rule = monitoring("PrometheusRule", json!({ "groups": [{ "rules": [{ "expr": "envoy_server_live == 0" }] }] }));
    let scrape =
        monitoring("PodMonitor", json!({ "podMetricsEndpoints": [{ "relabelings": [{ "regex": "istio-proxy" }] }] }));
    let expected = ["PodMonitor", "PrometheusRule"].map(|kind| format!("warning Monitoring {kind} plain/envoy: all"));
    assert_eq!(Cluster::with([rule, scrape]).findings(), expected);
}

#[test]
fn a_refused_route_reaches_only_as_far_as_the_default_exports_it() {
    let mut refused = route("billing/ledger", "ledger");
    refused["spec"]["http"][0]["timeuot"] = "1s".into();
    let mut cluster = Cluster::with([refused]);
    cluster.set_mesh_config(json!({ "defaultVirtualServiceExportTo": ["."] }));
    assert_eq!(cluster.findings(), ["error Invalid VirtualService billing/ledger: billing"]);
    cluster.get("VirtualService billing/ledger")["spec"]["exportTo"] = json!(["*"]);
    assert_eq!(cluster.findings(), ["error Invalid VirtualService billing/ledger: all"]);
}
