//! Runs Envoy, which `test.sh` installs.

use std::net::{IpAddr, SocketAddr};

use serde_json::{Value, json};
use tokio::{
    net::TcpStream,
    process::{Child, Command},
};

use crate::support::{eventually, yaml::YamlMesh};

pub struct Envoy {
    address: IpAddr,
    _process: Child,
}

impl Envoy {
    /// Starts it with a listener for each chain of network filters. With `mutual_tls`, connections first pass a hop that
    /// stands for the sidecar of `curl`.
    pub async fn start(mesh: &YamlMesh, chains: &[Value], mut clusters: Vec<Value>, mutual_tls: bool) -> Self {
        let address = mesh.east.addresses.workload(20);
        let mut listeners = vec![];
        for (index, filters) in chains.iter().enumerate() {
            let (outer, inner) = (port(address, index), port(address, index + chains.len()));
            if mutual_tls {
                let ([client, server], name) = (tls_sockets(), index.to_string());
                clusters.push(merge(cluster(&name, inner), json!({ "transport_socket": client })));
                listeners.push((inner, json!({ "filters": filters, "transport_socket": server })));
                listeners.push((outer, json!({ "filters": [tcp_proxy(&name)] })));
            } else if filters.is_object() {
                // This is a whole filter chain, which may have TLS of its own.
                listeners.push((outer, filters.clone()));
            } else {
                listeners.push((outer, json!({ "filters": filters })));
            }
        }
        // A connection to one of the others could cause a check.
        let ready = port(address, 2 * chains.len());
        let greeting = json!({ "response": { "inline_string": "ready" } });
        listeners
            .push((ready, json!({ "filters": [extension("filters.network.direct_response.v3.Config", greeting)] })));
        let listener = |(at, chain)| json!({ "address": socket(at), "filter_chains": [chain] });
        let listeners: Vec<_> = listeners.into_iter().map(listener).collect();
        let config = json!({ "static_resources": { "listeners": listeners, "clusters": clusters } }).to_string();
        let mut process = Command::new("envoy")
            .args(["--concurrency", "1", "--disable-hot-restart", "--log-level", "error", "--config-yaml", &config])
            .args(["--file-flush-interval-msec", "20"])
            .kill_on_drop(true)
            .spawn()
            .expect("envoy is not in PATH; ./test.sh installs it into target/tools/bin");
        let greets = || async { TcpStream::connect(ready).await?.peek(&mut [0]).await };
        tokio::select! {
            _ = eventually("Envoy serves", || async { greets().await.map_err(|error| error.to_string()) }) => {}
            status = process.wait() => panic!("Envoy ended with {status:?}"),
        }
        Self { address, _process: process }
    }

    /// Returns the address of the chain with this index.
    pub fn listener(&self, index: usize) -> SocketAddr {
        port(self.address, index)
    }
}

fn port(address: IpAddr, index: usize) -> SocketAddr {
    (address, 10000 + index as u16).into()
}

fn socket(at: SocketAddr) -> Value {
    json!({ "socket_address": { "address": at.ip(), "port_value": at.port() } })
}

/// Returns an object with the fields of both.
pub fn merge(mut base: Value, more: Value) -> Value {
    base.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    base
}

pub fn yaml(text: &str) -> Value {
    serde_saphyr::from_str(text).unwrap()
}

pub fn extension(kind: &str, config: Value) -> Value {
    let url = format!("type.googleapis.com/envoy.extensions.{kind}");
    json!({ "name": kind, "typed_config": merge(config, json!({ "@type": url })) })
}

pub fn cluster(name: &str, at: SocketAddr) -> Value {
    let endpoints = json!([{ "lb_endpoints": [{ "endpoint": { "address": socket(at) } }] }]);
    json!({ "name": name, "connect_timeout": "60s", "load_assignment": { "cluster_name": name, "endpoints": endpoints } })
}

pub fn tcp_proxy(cluster: &str) -> Value {
    extension("filters.network.tcp_proxy.v3.TcpProxy", json!({ "stat_prefix": "tcp", "cluster": cluster }))
}

/// Returns a chain that leads HTTP through a filter to the cluster `application`, with a mode of `pathNormalization`.
pub fn http_chain(filter: Option<Value>, mode: &str) -> Value {
    let filters: Vec<_> = filter.into_iter().chain([extension("filters.http.router.v3.Router", json!({}))]).collect();
    let route = yaml("{match: {prefix: /}, route: {cluster: application, timeout: 0s}}");
    let config = json!({
        "stat_prefix": "inbound",
        "normalize_path": mode != "NONE",
        "merge_slashes": mode.ends_with("MERGE_SLASHES"),
        "path_with_escaped_slashes_action": if mode.starts_with("DECODE") { "UNESCAPE_AND_FORWARD" } else { "KEEP_UNCHANGED" },
        "forward_client_cert_details": "APPEND_FORWARD",
        "set_current_client_cert_details": { "uri": true },
        "upgrade_configs": [{ "upgrade_type": "websocket" }],
        "proxy_100_continue": true,
        // The window also limits the bodies that filters hold. This is the limit that Envoy has for HTTP/1.1.
        "http2_protocol_options": { "initial_stream_window_size": 1 << 20 },
        "route_config": { "virtual_hosts": [{ "name": "inbound", "domains": ["*"], "routes": [route] }] },
        "http_filters": filters,
    });
    json!([extension("filters.network.http_connection_manager.v3.HttpConnectionManager", config)])
}

/// Returns the TLS settings of `curl` and of `details`, which trust each other's self-signed certificates.
fn tls_sockets() -> [Value; 2] {
    let [client, server] = ["curl", "details"].map(|account| {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut params = rcgen::CertificateParams::default();
        let id = format!("spiffe://east.mesh.test/ns/bookinfo/sa/{account}");
        params.subject_alt_names = vec![rcgen::SanType::URI(id.try_into().unwrap())];
        let [chain, key] = [params.self_signed(&key).unwrap().pem(), key.serialize_pem()];
        json!({ "certificate_chain": { "inline_string": chain }, "private_key": { "inline_string": key } })
    });
    [("Upstream", &client, &server), ("Downstream", &server, &client)].map(|(side, own, peer)| {
        let context =
            json!({ "tls_certificates": [own], "validation_context": { "trusted_ca": peer["certificate_chain"] } });
        extension(&format!("transport_sockets.tls.v3.{side}TlsContext"), json!({ "common_tls_context": context }))
    })
}
