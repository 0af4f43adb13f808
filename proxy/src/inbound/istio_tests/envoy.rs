//! Runs Envoy, which `test.sh` installs, as a client or a server in Istio's mesh.

use std::{net::SocketAddr, time::Duration};

use serde_json::{Value, json};
use tokio::{
    net::TcpStream,
    process::{Child, Command},
};

/// A listener with its filter chains.
pub(super) struct Listener {
    pub(super) address: SocketAddr,
    pub(super) chains: Vec<Value>,
}

/// Starts it, and waits until all listeners serve. The addresses must be the test's own.
pub(super) async fn start(listeners: &[Listener], clusters: &[Value]) -> Child {
    let listener = |Listener { address, chains }: &Listener| {
        let has_tls = chains.iter().any(|chain| chain.get("transport_socket").is_some());
        let inspector = has_tls.then(|| extension("filters.listener.tls_inspector.v3.TlsInspector", json!({})));
        json!({"address": socket(*address), "listener_filters": Vec::from_iter(inspector), "filter_chains": chains})
    };
    // A connection to one of the others would reach the sidecar.
    let ready = SocketAddr::new(listeners[0].address.ip(), 9999);
    let greeting = extension("filters.network.direct_response.v3.Config", json!({"response": {"inline_string": "+"}}));
    let last = Listener { address: ready, chains: vec![json!({"filters": [greeting]})] };
    let listeners: Vec<_> = listeners.iter().chain([&last]).map(listener).collect();
    let config = json!({"static_resources": {"listeners": listeners, "clusters": clusters}}).to_string();
    let mut process = Command::new("envoy")
        .args(["--concurrency", "1", "--disable-hot-restart", "--log-level", "error", "--config-yaml", &config])
        .kill_on_drop(true)
        .spawn()
        .expect("envoy is not in PATH; ./test.sh installs it into target/tools/bin");
    let mut attempts = tokio::time::interval(Duration::from_millis(20));
    while async { TcpStream::connect(ready).await?.peek(&mut [0]).await }.await.is_err() {
        assert_eq!(process.try_wait().unwrap(), None, "Envoy has ended");
        attempts.tick().await;
    }
    process
}

fn socket(at: SocketAddr) -> Value {
    json!({"socket_address": {"address": at.ip(), "port_value": at.port()}})
}

fn extension(kind: &str, mut config: Value) -> Value {
    config["@type"] = format!("type.googleapis.com/envoy.extensions.{kind}").into();
    json!({"name": kind, "typed_config": config})
}

/// Returns a cluster with one endpoint.
pub(super) fn cluster(name: &str, at: SocketAddr) -> Value {
    let endpoints = json!([{"lb_endpoints": [{"endpoint": {"address": socket(at)}}]}]);
    json!({"name": name, "connect_timeout": "60s", "load_assignment": {"cluster_name": name, "endpoints": endpoints}})
}

/// Returns a cluster that is reached with mutual TLS.
pub(super) fn tls_cluster(name: &str, at: SocketAddr, context: &Value, server_name: &str) -> Value {
    let mut cluster = cluster(name, at);
    let tls = json!({"common_tls_context": context, "sni": server_name});
    cluster["transport_socket"] = extension("transport_sockets.tls.v3.UpstreamTlsContext", tls);
    cluster
}

/// Returns a chain that passes its bytes on to a cluster, with further fields of the TCP proxy.
pub(super) fn tcp_chain(cluster: &str, mut fields: Value) -> Value {
    fields["stat_prefix"] = "tcp".into();
    fields["cluster"] = cluster.into();
    json!({"filters": [extension("filters.network.tcp_proxy.v3.TcpProxy", fields)]})
}

/// Returns a chain that serves HTTP by one route.
pub(super) fn http_chain(route: &Value) -> Value {
    let config = json!({
        "stat_prefix": "http",
        "upgrade_configs": [{"upgrade_type": "CONNECT"}],
        "route_config": {"virtual_hosts": [{"name": "all", "domains": ["*"], "routes": [route]}]},
        "http_filters": [extension("filters.http.router.v3.Router", json!({}))],
    });
    json!({"filters": [extension("filters.network.http_connection_manager.v3.HttpConnectionManager", config)]})
}

/// Lets a chain end mutual TLS, for the clients that offer one of these protocols.
pub(super) fn with_tls(mut chain: Value, context: &Value, protocols: &[&str]) -> Value {
    let tls = json!({"common_tls_context": context, "require_client_certificate": true});
    chain["transport_socket"] = extension("transport_sockets.tls.v3.DownstreamTlsContext", tls);
    chain["filter_chain_match"] = json!({"transport_protocol": "tls", "application_protocols": protocols});
    chain
}
