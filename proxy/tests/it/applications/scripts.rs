//! Lua scripts among the other parts of the mesh. `envoy::lua` compares the API itself with Envoy's.

mod calls;
mod limits;
mod routes;
mod security;

use serde_json::{Value, json};

use crate::support::yaml::YamlMesh;

/// Returns a TrafficExtension for the proxies with this label `app`. `spec` has further fields.
fn extension(name: &str, app: &str, mut spec: Value, source: &str) -> String {
    spec["selector"] = json!({ "matchLabels": { "app": app } });
    spec["lua"] = json!({ "inlineCode": source });
    let metadata = json!({ "name": name, "namespace": "bookinfo" });
    let object = json!({ "apiVersion": "extensions.istio.io/v1alpha1", "kind": "TrafficExtension", "metadata": metadata, "spec": spec });
    format!("\n---\n{object}\n")
}

/// Returns a script with these statements for requests. They have the variables `handle` and `headers`.
fn on_request(statements: &str) -> String {
    format!("function envoy_on_request(handle) local headers = handle:headers()\n{statements}\nend\n")
}

/// Returns the failures of scripts in `ratings` with a reason.
async fn failures(mesh: &YamlMesh, reason: &str) -> u64 {
    crate::support::metric(&mesh.servers[2].metrics().await, "isthmus_proxy_script_failures_total", reason)
}

#[tokio::test]
async fn extensions_run_by_phase_and_priority_and_backwards_on_the_response() {
    let marking = |name: &str, spec| {
        let mark = format!("function(handle) handle:headers():add('x-order', '{name}') end");
        extension(name, "ratings", spec, &format!("envoy_on_request = {mark}; envoy_on_response = envoy_on_request"))
    };
    let objects = [
        marking("d", json!({})),
        marking("c", json!({ "phase": "AUTHZ" })),
        marking("b", json!({ "phase": "AUTHN", "match": [{ "mode": "SERVER" }, { "ports": [{ "number": 9080 }] }] })),
        marking("a", json!({ "phase": "AUTHN", "priority": 10 })),
        marking("of-clients", json!({ "match": [{ "mode": "CLIENT" }] })),
        marking("of-another-port", json!({ "match": [{ "ports": [{ "number": 81 }] }] })),
    ];
    let mesh = YamlMesh::start(&objects.concat()).await;
    for client in mesh.clients("ratings") {
        let reply = client.get("/", &[]).await;
        assert_eq!([reply.received().header("x-order"), reply.header("x-order")], ["a,b,c,d", "d,c,b,a"]);
    }
}

#[tokio::test]
async fn a_script_knows_its_pod_and_its_client() {
    let script = on_request(
        "local info = handle:streamInfo()
        local tls = info:downstreamSslConnection()
        headers:add('x-client', tls:uriSanPeerCertificate()[1])
        headers:add('x-own', tls:uriSanLocalCertificate()[1])
        headers:add('x-tls', tls:tlsVersion() .. tostring(tls:peerCertificateValidated()) .. #tls:sha256PeerCertificateDigest())
        headers:add('x-address', info:downstreamDirectRemoteAddress():match('^(127)%.') .. info:protocol())
        headers:add('x-pod', os.getenv('POD_NAMESPACE') .. tostring(os.getenv('PA' .. 'TH')))",
    );
    let mesh = YamlMesh::start(&extension("a", "ratings", json!({}), &script)).await;
    let received = mesh.clients("ratings")[4].get("/", &[]).await.received();
    assert_eq!(received.header("x-client"), "spiffe://west.mesh.test/ns/bookinfo/sa/curl");
    assert_eq!(received.header("x-own"), "spiffe://east.mesh.test/ns/bookinfo/sa/ratings");
    assert_eq!(
        ["x-tls", "x-address", "x-pod"].map(|name| received.header(name)),
        ["TLSv1.3true64", "127HTTP/2", "bookinfonil"]
    );
}

#[tokio::test]
async fn metadata_of_a_script_is_in_header_formats_and_metrics() {
    let script = on_request("handle:streamInfo():dynamicMetadata():set('own.filter', 'tenant', 'acme')");
    let others = r#"
---
apiVersion: telemetry.istio.io/v1
kind: Telemetry
metadata: {name: a, namespace: bookinfo}
spec: {metrics: [{overrides: [{tagOverrides: {tenant: {value: "metadata.filter_metadata['own.filter']['tenant']"}}}]}]}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: a, namespace: bookinfo}
spec:
  hosts: [ratings]
  http: [{route: [{destination: {host: ratings}}], headers: {request: {set: {x-tenant: '%DYNAMIC_METADATA(own.filter:tenant)%'}}}}]
"#;
    let mesh = YamlMesh::start(&(extension("a", "curl", json!({}), &script) + others)).await;
    assert_eq!(mesh.clients("ratings")[0].get("/", &[]).await.received().header("x-tenant"), "acme");
    crate::support::eventually("the request is counted with the tag", || async {
        let metrics = mesh.callers[0].metrics().await;
        if metrics.contains(r#"tenant="acme""#) { Ok(()) } else { Err(metrics) }
    })
    .await;
}

#[tokio::test]
async fn a_changed_script_applies_to_the_next_request() {
    let version = |version: u8| {
        extension("a", "ratings", json!({}), &on_request(&format!("headers:add('x-version', {version})")))
    };
    let mut mesh = YamlMesh::start(&version(1)).await;
    let client = mesh.clients("ratings").remove(1);
    for (objects, expected) in [(version(1), "1"), (version(2), "2"), (String::new(), "")] {
        assert_eq!(mesh.apply(&objects).await, []);
        assert_eq!(client.get("/", &[]).await.received().header("x-version"), expected);
    }
}

#[tokio::test]
async fn only_scripts_see_the_time_of_the_upstream() {
    let script = "function envoy_on_response(handle)
        handle:headers():add('x-time', handle:headers():get('x-envoy-upstream-service-time'))
    end";
    for app in ["curl", "ratings"] {
        let mesh = YamlMesh::start(&extension("a", app, json!({}), script)).await;
        let reply = mesh.clients("ratings")[0].get("/", &[]).await;
        assert!(reply.header("x-time").parse::<u64>().is_ok(), "{app}");
        assert_eq!(reply.header("x-envoy-upstream-service-time"), "");
    }
}

#[tokio::test]
async fn a_script_that_does_not_load_leaves_the_last_working_one_in_force() {
    let mut mesh = YamlMesh::start("").await;
    for (version, top_level, expected) in [(1, "", "1"), (2, "error('a')", "1"), (3, "", "3")] {
        let script = on_request(&format!("headers:add('x-version', {version})")) + top_level;
        assert_eq!(mesh.apply(&extension("a", "ratings", json!({}), &script)).await, []);
        for client in mesh.clients("ratings") {
            assert_eq!(client.get("/", &[]).await.received().header("x-version"), expected);
        }
    }
    assert!(failures(&mesh, "load").await > 0);
}
