//! Client and application see the same behind each script of `scripts.lua`, whether Envoy runs it or a proxy of the mesh.

use std::net::SocketAddr;

use serde_json::{Value, json};

use super::{
    process::{Envoy, cluster, extension, http_chain, merge},
    site::{self, Message, Site},
};
use crate::support::{ways::Way, yaml::YamlMesh};

/// The script runs in the client's sidecar for the first port, and in the server's sidecar for the second.
const CLIENT_PORT: u16 = 9100;
const SERVER_PORT: u16 = 9101;
const SITE: &str = "outbound|9100||site.bookinfo.svc.cluster.local";
const OBJECTS: &str = "
apiVersion: v1
kind: Service
metadata: {name: site, namespace: bookinfo}
spec: {selector: {app: ratings}, ports: [{name: http-a, port: 9100}, {name: http-b, port: 9101}]}
---
apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {name: edge, namespace: bookinfo}
spec: {servers: [{port: {number: 80, protocol: HTTP}, hosts: ['*']}]}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: edge, namespace: bookinfo}
spec: {hosts: ['*'], gateways: [edge], http: [{route: [{destination: {host: site, port: {number: 9100}}}]}]}
---
";

struct Script {
    name: &'static str,
    source: String,
    requests: Vec<&'static str>,
}

fn scripts() -> Vec<Script> {
    let script = |text: &'static str| {
        let (name, source) = text.split_once('\n').unwrap();
        let requests = source.lines().filter_map(|line| line.strip_prefix("--> ")).collect();
        Script { name, source: source.replace("SITE", &format!("'{SITE}'")), requests }
    };
    include_str!("scripts.lua").split("\n--- ").skip(1).map(script).collect()
}

fn lua_filter(source: &str) -> Value {
    extension("filters.http.lua.v3.Lua", json!({ "default_source_code": { "inline_string": source } }))
}

fn envoy_filter(source: &str) -> String {
    let patch = |context: &str, port: u16| {
        let matching = json!({ "context": context, "listener": { "portNumber": port } });
        json!({ "applyTo": "HTTP_FILTER", "match": matching, "patch": { "operation": "INSERT_BEFORE", "value": lua_filter(source) } })
    };
    let patches =
        [patch("SIDECAR_OUTBOUND", CLIENT_PORT), patch("SIDECAR_INBOUND", SERVER_PORT), patch("GATEWAY", 8080)];
    let metadata = json!({ "name": "script", "namespace": "bookinfo" });
    let spec = json!({ "configPatches": patches });
    json!({ "apiVersion": "networking.istio.io/v1alpha3", "kind": "EnvoyFilter", "metadata": metadata, "spec": spec })
        .to_string()
}

/// Returns each response with the requests that the application got for it.
async fn observe(
    script: &Script,
    to: SocketAddr,
    site: &Site,
    is_http2: bool,
) -> Vec<(Result<Message, String>, Vec<Message>)> {
    // Envoy has trailers only in HTTP/2. It closes a connection of HTTP/1.1 under a client that is still sending.
    let needs_http2 = |request: &str| request.contains("/trailers") || request.ends_with("LARGE");
    // In HTTP/2, it is up to the application whether Envoy's last chunk is empty.
    let fits = |request: &str| if is_http2 { !request.ends_with("?http1") } else { !needs_http2(request) };
    let mut seen = vec![];
    for request in script.requests.iter().filter(|request| fits(request)) {
        seen.push((site::send(to, request, is_http2).await, site.take()));
    }
    seen
}

async fn compare(is_http2: bool) {
    let scripts = scripts();
    assert!(scripts.len() >= 30 && scripts.iter().all(|script| !script.requests.is_empty()));
    let mut mesh = YamlMesh::start(OBJECTS).await;
    let ingress = mesh.start_ingress(Way::SameCluster, 8080).await;
    let site = Site::default();
    let application = mesh.servers[2].port(CLIENT_PORT);
    site.serve(application).await;
    site.serve(mesh.servers[2].port(SERVER_PORT)).await;

    let options = json!({ "envoy.extensions.upstreams.http.v3.HttpProtocolOptions": {
        "@type": "type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions",
        "use_downstream_protocol_config": { "http_protocol_options": {}, "http2_protocol_options": {} },
    } });
    let same_version =
        merge(cluster("application", application), json!({ "typed_extension_protocol_options": options }));
    let chains: Vec<_> = scripts.iter().map(|script| http_chain(Some(lua_filter(&script.source)), "DEFAULT")).collect();
    let envoy = Envoy::start(&mesh, &chains, vec![same_version, cluster(SITE, application)], false).await;

    let service = mesh.connect(Way::SameCluster, "bookinfo/site", CLIENT_PORT).await.peer_addr().unwrap().ip();
    let places = [
        ("the client's sidecar", SocketAddr::from((service, CLIENT_PORT))),
        ("the server's sidecar", SocketAddr::from((service, SERVER_PORT))),
        ("the ingress", ingress.port(8080)),
    ];
    let mut differences = vec![];
    for (index, script) in scripts.iter().enumerate() {
        assert_eq!(mesh.apply(&(OBJECTS.to_owned() + &envoy_filter(&script.source))).await, [], "{}", script.name);
        let expected = observe(script, envoy.listener(index), &site, is_http2).await;
        assert!(expected.iter().all(|(response, _)| response.is_ok()), "{}: {expected:?}", script.name);
        for (place, to) in places {
            let seen = observe(script, to, &site, is_http2).await;
            let different = expected.iter().zip(&seen).filter(|(expected, seen)| expected != seen);
            differences.extend(different.map(|(expected, seen)| {
                format!("{}, at {place}:\n  Envoy: {expected:?}\n  ours:  {seen:?}", script.name)
            }));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[tokio::test]
async fn scripts_do_what_they_do_in_envoy_with_http1() {
    compare(false).await;
}

#[tokio::test]
async fn scripts_do_what_they_do_in_envoy_with_http2() {
    compare(true).await;
}

#[tokio::test]
async fn a_script_at_an_ingress_sets_the_timeout_as_in_envoy() {
    let source = "function envoy_on_request(handle) handle:headers():add('x-envoy-upstream-rq-timeout-ms', '1') end";
    let mesh = YamlMesh::start(&(OBJECTS.to_owned() + &envoy_filter(source))).await;
    let ingress = mesh.start_ingress(Way::SameCluster, 8080).await;
    let application = mesh.servers[2].port(CLIENT_PORT);
    Site::default().serve(application).await;
    let chains = [http_chain(Some(lua_filter(source)), "DEFAULT")];
    let envoy = Envoy::start(&mesh, &chains, vec![cluster("application", application)], false).await;
    for to in [envoy.listener(0), ingress.port(8080)] {
        let response = site::send(to, "GET /hang", false).await.unwrap();
        assert!(response.first_line.starts_with("504"), "{response:?}");
    }
}
