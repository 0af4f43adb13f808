//! Puts the same list of HTTP filters into Envoy, an ingress and both sidecars, in front of one application.

use std::net::SocketAddr;

use bytes::Bytes;
use http_body_util::Full;
use isthmus_config::compile::finding::Kind;
use serde_json::{Value, json};

use super::process::{Envoy, cluster, extension, http_chain};
use crate::{
    applications::filter_settings::envoy_filter,
    support::{
        Sidecar,
        echo::{Client, Reply, Speaks},
        ways::Way,
        yaml::YamlMesh,
    },
};

/// The cluster of the application, for filters that call it.
pub const SITE: &str = "outbound|9102||site.bookinfo.svc.cluster.local";
/// The filters are in the client's sidecar for the first port, and in the server's sidecar for the second.
const PORTS: [u16; 3] = [9100, 9101, 9102];
const OBJECTS: &str = "
apiVersion: v1
kind: Service
metadata: {name: site, namespace: bookinfo}
spec:
  selector: {app: ratings}
  ports: [{name: http-a, port: 9100}, {name: http-b, port: 9101}, {name: http-c, port: 9102}]
---
apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {name: edge, namespace: bookinfo}
spec: {servers: [{port: {number: 80, protocol: HTTP}, hosts: ['*']}]}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: edge, namespace: bookinfo}
spec: {hosts: ['*'], gateways: [edge], http: [{route: [{destination: {host: site, port: {number: 9102}}}]}]}
";

pub struct Proxies {
    /// The clients of the three proxies of the mesh.
    pub ours: [Client; 3],
    pub envoy: Client,
    _running: (Envoy, Sidecar, YamlMesh),
}

impl Proxies {
    pub async fn start(filters: &[Value], application: axum::Router) -> Self {
        let mut mesh = YamlMesh::start(OBJECTS).await;
        let ingress = mesh.start_ingress(Way::SameCluster, 8080).await;
        for port in PORTS {
            let listener = tokio::net::TcpListener::bind(mesh.servers[2].port(port)).await.unwrap();
            tokio::spawn(axum::serve(listener, application.clone()).into_future());
        }
        let mut objects = OBJECTS.to_owned();
        for (app, context, port) in [
            ("curl", "SIDECAR_OUTBOUND", PORTS[0]),
            ("ratings", "SIDECAR_INBOUND", PORTS[1]),
            ("ingress", "GATEWAY", 8080),
        ] {
            let matching = json!({ "context": context, "listener": { "portNumber": port } });
            let patch = |filter: &Value| json!({ "applyTo": "HTTP_FILTER", "match": matching, "patch": { "operation": "ADD", "value": filter } });
            objects += &envoy_filter(app, &format!(" {}", Value::from_iter(filters.iter().map(patch))));
        }
        // The proxies of clients are no workloads of this mesh, so their selectors match nothing that it knows.
        let findings = mesh.apply(&objects).await;
        assert!(findings.iter().all(|finding| finding.kind == Kind::NoEndpoints), "{findings:?}");

        let mut chain = http_chain(None, "DEFAULT");
        chain[0]["typed_config"]["http_filters"].as_array_mut().unwrap().splice(..0, filters.iter().cloned());
        let clusters = ["application", SITE].map(|name| cluster(name, mesh.servers[2].port(PORTS[2])));
        let envoy = Envoy::start(&mesh, &[chain], clusters.into(), false).await;

        let service = mesh.connect(Way::SameCluster, "bookinfo/site", PORTS[0]).await.peer_addr().unwrap().ip();
        let client = |to: SocketAddr| Client { to, authority: "site.test".into(), speaks: Speaks::Http1 };
        let ours = [SocketAddr::new(service, PORTS[0]), SocketAddr::new(service, PORTS[1]), ingress.port(8080)];
        Self { ours: ours.map(client), envoy: client(envoy.listener(0)), _running: (envoy, ingress, mesh) }
    }

    /// Asserts that all proxies give the same status, body and headers about tokens and codings. Returns Envoy's reply.
    pub async fn compare(&self, method: &str, target: &str, headers: &[(&str, &str)], body: &[u8]) -> Reply {
        let describe = |reply: &Reply| {
            let coding = reply.header("content-encoding");
            // Two encoders need not write the same bytes.
            let body = if coding.is_empty() { reply.body.as_str() } else { "" };
            format!("{} [{coding}] [{}] {body}", reply.status, reply.header("www-authenticate"))
        };
        let body = Full::new(Bytes::copy_from_slice(body));
        let expected = self.envoy.send_body(method, target, headers, body.clone()).await;
        for client in &self.ours {
            let seen = client.send_body(method, target, headers, body.clone()).await;
            assert_eq!(describe(&seen), describe(&expected), "{method} {target} {headers:?} at {}", client.to);
        }
        expected
    }
}

pub fn script(source: &str) -> Value {
    extension("filters.http.lua.v3.Lua", json!({ "default_source_code": { "inline_string": source } }))
}
