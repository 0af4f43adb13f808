//! The expressions in a log format of `meshConfig` give what Envoy logs, and its Zipkin address gets what Envoy sends.

use std::{path::Path, sync::Arc};

use axum::{Router, body::Bytes, routing::post};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use tokio::net::TcpListener;

use super::{
    process::{Envoy, cluster, extension, http_chain},
    site::{self, Site},
};
use crate::support::{
    eventually,
    yaml::{YamlMesh, mesh_config},
};

const FORMAT: &str = "%CEL(request.duration.getMilliseconds() < 1000)% %CEL(duration('61500ms').getMilliseconds())% \
    %CEL(duration('61500ms').getSeconds())% %CEL(timestamp('2000-02-29T12:00:00Z').getDayOfYear())% \
    %CEL(response.code==200?request.method:nil)% %CEL(response.code==1?request.method:nil)% \
    %CEL(has(request.colour))% %CEL(request.headers[USER-AGENT])%\n";

/// Sends a request through Envoy, whose connection manager has one more field.
async fn call_envoy(mesh: &YamlMesh, field: &str, value: Value, mut clusters: Vec<Value>) -> Envoy {
    let application = mesh.servers[2].port(9100);
    Site::default().serve(application).await;
    clusters.push(cluster("application", application));
    let mut chain = http_chain(None, "BASE");
    chain[0]["typed_config"][field] = value;
    let envoy = Envoy::start(mesh, &[chain], clusters, false).await;
    site::send(envoy.listener(0), "GET / | x-by: envoy", false).await.unwrap();
    envoy
}

async fn first_line(path: &Path) -> String {
    eventually("a line is logged", || async {
        let text = std::fs::read_to_string(path).unwrap();
        text.split_once('\n').map(|(line, _)| line.to_owned()).ok_or_else(|| text.clone())
    })
    .await
}

#[tokio::test]
async fn accessors_and_unknown_names_are_logged_as_in_envoy() {
    let ours = NamedTempFile::new().unwrap();
    let theirs = NamedTempFile::new().unwrap();
    let mut mesh = YamlMesh::start("").await;
    mesh.apply(&mesh_config(&format!("accessLogFile: {}, accessLogFormat: {}", json!(ours.path()), json!(FORMAT))))
        .await;
    mesh.clients("ratings")[0].get("/", &[]).await;
    let log = json!({ "path": theirs.path(), "log_format": { "text_format_source": { "inline_string": FORMAT } } });
    let logs = json!([extension("access_loggers.file.v3.FileAccessLog", log)]);
    let _envoy = call_envoy(&mesh, "access_log", logs, vec![]).await;
    assert_eq!(first_line(ours.path()).await, first_line(theirs.path()).await);
}

#[tokio::test]
async fn the_zipkin_address_gets_spans_with_the_default_tags_as_from_envoy() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let spans = Arc::<Mutex<Vec<Value>>>::default();
    let collected = Arc::clone(&spans);
    let collect = move |body: Bytes| async move {
        collected.lock().extend(serde_json::from_slice::<Vec<Value>>(&body).unwrap());
    };
    tokio::spawn(axum::serve(listener, Router::new().route("/api/v2/spans", post(collect))).into_future());

    let header = json!({ "name": "x-by" });
    let tracing =
        json!({ "sampling": 100, "zipkin": { "address": address }, "customTags": { "by": { "header": header } } });
    let mut mesh = YamlMesh::start("").await;
    mesh.apply(&mesh_config(&format!("defaultConfig: {{tracing: {tracing}}}"))).await;
    mesh.clients("ratings")[0].get("/", &[("x-by", "isthmus")]).await;

    let zipkin = json!({
        "@type": "type.googleapis.com/envoy.config.trace.v3.ZipkinConfig",
        "collector_cluster": "zipkin",
        "collector_endpoint": "/api/v2/spans",
        "collector_endpoint_version": "HTTP_JSON",
    });
    let tags = json!([{ "tag": "by", "request_header": header }]);
    let tracing = json!({ "provider": { "name": "zipkin", "typed_config": zipkin }, "custom_tags": tags });
    let _envoy = call_envoy(&mesh, "tracing", tracing, vec![cluster("zipkin", address)]).await;
    for proxy in ["isthmus", "envoy"] {
        eventually("its span arrives", || async {
            let spans = spans.lock().clone();
            if spans.iter().any(|span| span["tags"]["by"] == proxy) { Ok(()) } else { Err(format!("{spans:?}")) }
        })
        .await;
    }
}
