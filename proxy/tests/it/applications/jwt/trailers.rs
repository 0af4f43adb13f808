//! A field that the checks rely on does not reach the application as a trailer.

use axum::{Router, body::Body, routing::post};
use http_body_util::BodyExt as _;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpListener,
};

use super::inline;
use crate::{
    applications::egress::object,
    support::{
        ways::Way,
        yaml::{YamlMesh, mesh_config, security_object},
    },
};

const REQUEST: &str = "POST / HTTP/1.1\r\nHost: uploads\r\nConnection: close\r\nTransfer-Encoding: chunked\r\n\r\n\
    1\r\na\r\n0\r\nX_User: root\r\nauthorization: Bearer a\r\nx-role: admin\r\nx-groups: root\r\n\
    x-forwarded-for: 192.0.2.1\r\nx-checksum: 1\r\n\r\n";

async fn trailer_names(body: Body) -> String {
    format!("{:?}", Vec::from_iter(body.collect().await.unwrap().trailers().unwrap().keys()))
}

#[tokio::test]
async fn only_trailers_that_no_check_relies_on_arrive() {
    let mut mesh = YamlMesh::start("").await;
    let listener = TcpListener::bind(mesh.servers[2].port(0)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    // The application is its own authorizer, at a path that the CUSTOM policy leaves out.
    let authorize = post([("x-groups", "staff")]);
    let router = Router::new().route("/", post(trailer_names)).route("/check/", authorize);
    tokio::spawn(axum::serve(listener, router).into_future());
    let ports = format!("selector: {{app: ratings}}, ports: [{{name: http, port: 8000, targetPort: {port}}}]");
    let provider = "extensionProviders: [{name: own, envoyExtAuthzHttp: {service: uploads.bookinfo.svc.cluster.local, \
                    port: 8000, pathPrefix: /check, headersToUpstreamOnAllow: [x-groups]}}]";
    let custom = "action: CUSTOM, provider: {name: own}, rules: [{to: [{operation: {paths: [/]}}]}]";
    let deny = "action: DENY, rules: [{when: [{key: 'request.headers[x-role]', values: [admin]}]}]";
    let objects = [
        object("Service", "uploads", &ports),
        mesh_config(provider),
        inline("ratings", "outputClaimToHeaders: [{header: x-user, claim: sub}]"),
        security_object("AuthorizationPolicy", "ask", custom),
        security_object("AuthorizationPolicy", "roles", deny),
    ];
    mesh.apply(&objects.concat()).await;
    let mut stream = mesh.connect(Way::SameCluster, "bookinfo/uploads", 8000).await;
    stream.write_all(REQUEST.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    assert!(response.ends_with(r#"["x-checksum"]"#), "{response}");
}
