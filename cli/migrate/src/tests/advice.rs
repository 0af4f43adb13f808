//! What means the same in both meshes blocks no move.

use super::*;

fn authorization(action: &str, rule: Value) -> Value {
    policy("AuthorizationPolicy", "shop/a", json!({ "action": action, "rules": [rule] }))
}

fn with_helm_gateway() -> Cluster {
    let mut gateway = workload("Deployment", "istio-ingress/edge");
    let pod = &mut gateway["spec"]["template"];
    pod["metadata"]["annotations"] = json!({ "inject.istio.io/templates": "gateway" });
    pod["metadata"]["labels"]["istio"] = "public".into();
    pod["spec"]["serviceAccountName"] = "door".into();
    Cluster::with([namespace("istio-ingress", json!({})), gateway])
}

/// Returns a gateway whose manifest has Istio's proxy, so that no label moves it.
fn fixed_gateway(name: &str) -> Value {
    let mut gateway = workload("Deployment", name);
    gateway["spec"]["template"]["spec"]["containers"] =
        json!([{ "name": "istio-proxy", "image": "proxyv2", "args": ["proxy", "router"] }]);
    gateway
}

#[test]
fn advice_is_a_warning() {
    let route = json!([{ "destination": { "host": "web" } }]);
    let idle_fault = json!({ "route": route, "fault": { "abort": { "httpStatus": 500 } } });
    let ports = json!([{ "name": "http", "number": 8080, "protocol": "HTTP" }]);
    let endpoints = json!([{ "address": "192.0.2.1" }]);
    let hidden = json!({ "hosts": ["web.shop.svc.cluster.local"], "resolution": "STATIC", "ports": ports, "endpoints": endpoints });
    for object in [
        authorization("ALLOW", json!({ "from": [{ "source": { "namespaces": ["istio-system"] } }] })),
        authorization("DENY", json!({ "from": [{ "source": { "notRequestPrincipals": ["*"] } }] })),
        authorization("ALLOW", json!({ "to": [{ "operation": { "methods": ["get"], "paths": ["admin"] } }] })),
        policy("PeerAuthentication", "istio-system/a", json!({ "selector": { "matchLabels": { "app": "tool" } } })),
        networking("ServiceEntry", "shop/a", hidden),
        networking("VirtualService", "shop/a", json!({ "http": [{ "route": route }] })),
        networking("VirtualService", "shop/a", json!({ "hosts": ["web"], "http": [idle_fault] })),
    ] {
        let mut cluster = Cluster::with([object.clone()]);
        cluster.add_application("istio-system/tool");
        let findings = cluster.findings();
        assert!(
            !findings.is_empty() && findings.iter().all(|one| one.starts_with("warning")),
            "{object}: {findings:?}"
        );
    }
}

#[test]
fn a_condition_that_only_envoy_can_test_blocks() {
    let rule =
        json!({ "when": [{ "key": "experimental.envoy.filters.network.mysql_proxy[db.table]", "values": ["a"] }] });
    let findings = Cluster::with([authorization("ALLOW", rule)]).findings();
    assert_eq!(findings, ["error Unsupported AuthorizationPolicy shop/a: shop"]);
}

#[test]
fn a_refused_route_of_a_gateway_blocks_only_the_gateways() {
    let mut cluster = with_helm_gateway();
    let rule = json!({ "timeuot": "1s", "route": [{ "destination": { "host": "web" } }] });
    cluster.apply(networking(
        "VirtualService",
        "shop/a",
        json!({ "hosts": ["a.test"], "gateways": ["a"], "http": [rule] }),
    ));
    assert_eq!(cluster.findings()[0], "error Invalid VirtualService shop/a: istio-ingress");
}

#[test]
fn the_chart_accepts_the_printed_names_of_a_gateway() {
    let mut cluster = with_helm_gateway();
    let report = cluster.report();
    let setting = report["clusters"][0]["findings"][0]["remedy"].as_str().unwrap().split('\'').nth(1).unwrap();
    assert!(setting.contains(r#""serviceAccount":"door""#), "{setting}");
    cluster.install(&[setting.into(), "ingress.enabled=true".into()]);
}

#[test]
fn a_restriction_that_the_mesh_has_anyway_neither_blocks_nor_becomes_a_value() {
    let mut cluster = Cluster::new();
    cluster.set_mesh_config(json!({ "tlsDefaults": { "minProtocolVersion": "TLSV1_2" } }));
    assert_eq!(cluster.findings(), [""; 0]);
    assert_eq!(cluster.report()["clusters"][0]["values"]["meshConfig"], json!({ "rootNamespace": "istio-system" }));
}

#[test]
fn a_refused_http_route_blocks_the_namespace_of_its_gateway() {
    for (parent, blocked) in [
        (json!({ "name": "edge", "namespace": "istio-ingress" }), "istio-ingress"),
        (json!({ "name": "web", "kind": "Service", "group": "" }), "shop"),
    ] {
        let mut cluster = with_helm_gateway();
        cluster.apply(fixed_gateway("istio-system/other"));
        let spec = json!({ "parentRefs": [parent], "rules": [{ "timeuots": {} }] });
        cluster.apply(object("gateway.networking.k8s.io/v1", "HTTPRoute", "shop/a", json!({ "spec": spec })));
        assert_eq!(cluster.findings()[0], format!("error Invalid HTTPRoute shop/a: {blocked}"));
    }
}

#[test]
fn a_gateway_blocks_the_applications_beside_it_only_if_it_moves_with_them() {
    let plugin = wasm_plugin("shop/a", json!({ "selector": { "matchLabels": { "app": "edge" } } }));
    let mut cluster = Cluster::with([fixed_gateway("shop/edge"), plugin]);
    assert_eq!(cluster.findings()[0], "warning UnsupportedKind WasmPlugin shop/a: shop");
    cluster.get("Deployment shop/edge")["spec"]["template"]["metadata"]["annotations"] =
        json!({ "inject.istio.io/templates": "gateway" });
    assert_eq!(cluster.findings()[0], "error UnsupportedKind WasmPlugin shop/a: shop");
}

#[test]
fn a_selector_that_the_built_in_gateway_would_not_match_gets_a_warning() {
    let mut gateway = fixed_gateway("istio-system/edge");
    gateway["spec"]["template"]["metadata"]["labels"]["tier"] = "edge".into();
    let servers = json!([{ "hosts": ["*"], "port": { "name": "http", "number": 80, "protocol": "HTTP" } }]);
    for (key, is_lost) in [("tier", true), ("app", false)] {
        let selecting = networking("Gateway", "shop/a", json!({ "selector": { key: "edge" }, "servers": servers }));
        let findings = Cluster::with([gateway.clone(), selecting]).findings();
        assert_eq!(findings.iter().any(|one| one == "warning Gateway Gateway shop/a: istio-system"), is_lost, "{key}");
    }
}

#[test]
fn a_setting_without_effect_is_to_be_removed_only_after_the_move() {
    let patch = json!({ "operation": "MERGE", "value": { "per_connection_buffer_limit_bytes": 32768 } });
    let spec = json!({ "configPatches": [{ "applyTo": "LISTENER", "patch": patch }] });
    let report = Cluster::with([networking("EnvoyFilter", "shop/a", spec)]).report();
    assert!(report["clusters"][0]["findings"][0]["remedy"].as_str().unwrap().ends_with("after they have moved"));
}

#[test]
fn a_script_may_select_the_deployment_of_a_gateway() {
    let mut cluster = with_helm_gateway();
    let labels = json!({ "istio": "public" });
    let servers = json!([{ "hosts": ["*"], "port": { "name": "http", "number": 80, "protocol": "HTTP" } }]);
    cluster.apply(networking("Gateway", "istio-ingress/a", json!({ "selector": labels, "servers": servers })));
    let config = json!({
        "@type": "type.googleapis.com/envoy.extensions.filters.http.lua.v3.Lua",
        "inlineCode": "function envoy_on_request(handle) handle:logInfo('a') end",
    });
    let patch = json!({ "operation": "INSERT_BEFORE", "value": { "name": "a", "typed_config": config } });
    let patches = json!([{ "applyTo": "HTTP_FILTER", "match": { "context": "GATEWAY" }, "patch": patch }]);
    let spec = json!({ "workloadSelector": { "labels": labels }, "configPatches": patches });
    cluster.apply(networking("EnvoyFilter", "istio-ingress/a", spec));
    let findings = cluster.findings();
    assert!(!findings.iter().any(|one| one.contains("NoEndpoints EnvoyFilter")), "{findings:?}");
}

#[test]
fn the_idle_timeout_of_a_gateway_gets_a_warning() {
    for (name, is_lost) in [("ISTIO_META_IDLE_TIMEOUT", true), ("ISTIO_META_MESH_ID", false)] {
        let mut gateway = fixed_gateway("istio-system/edge");
        gateway["spec"]["template"]["spec"]["containers"][0]["env"] = json!([{ "name": name, "value": "5s" }]);
        let findings = Cluster::with([gateway]).findings();
        assert_eq!(findings.iter().any(|one| one.starts_with("warning Gateway Deployment")), is_lost, "{findings:?}");
    }
}

#[test]
fn a_switch_for_dns_gets_a_finding_only_if_it_is_off() {
    for value in ["true", "false"] {
        let mut cluster = Cluster::new();
        cluster.set_mesh_config(json!({ "defaultConfig": { "proxyMetadata": { "ISTIO_META_DNS_CAPTURE": value } } }));
        assert_eq!(cluster.findings().is_empty(), value == "true");
    }
}
