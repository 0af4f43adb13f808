//! Starts Envoy for `protocols`. It takes the way that Istio gives it, with the least configuration that does the work:
//! the router as the only HTTP filter, and an access log in the default format. Real sidecars of Istio cost more.

use std::{net::SocketAddr, path::Path, time::Duration};

use anyhow::Result;
use serde_json::{Value, json};

use super::{add_tls, cluster, run_with_flush_interval, socket, tls, typed};
use crate::{
    access_logs::AccessLog,
    backend::Backend,
    case::Role,
    certificates::{CLIENT, Certificates, SERVER},
    link::MAX_SEGMENT,
    proxies::{
        Deployment,
        chain::{self, Hop},
        set,
    },
    rows::Way,
    traffic::Protocol,
    workspace::Workspace,
};

/// The access log is checked after each row, and that check waits for the last lines.
const FLUSH_INTERVAL: Duration = Duration::from_millis(100);

/// The level and the name of the socket option for the segment size, in Linux.
const IPPROTO_TCP: u32 = 6;
const TCP_MAXSEG: u32 = 2;

/// Starts the proxies of a way.
pub(in crate::proxies) fn deploy(way: Way, workspace: &Workspace, backend: &Backend) -> Result<Deployment> {
    chain::start(way, 2, backend, |hop| {
        let name = hop.name("envoy");
        let log = workspace.directory(&name)?.join("access.log");
        let listeners = Protocol::ALL.map(|protocol| listener(hop, protocol, &workspace.certificates, &log));
        let clusters = Protocol::ALL.map(|protocol| upstream(hop, protocol, &workspace.certificates));
        let config = json!({ "static_resources": { "listeners": listeners, "clusters": clusters } });
        Ok((run_with_flush_interval(workspace, &name, &config, FLUSH_INTERVAL)?, AccessLog(log)))
    })
}

fn listener(hop: &Hop, protocol: Protocol, certificates: &Certificates, log: &Path) -> Value {
    let mut chain = json!({ "filters": [filter(hop, protocol, log)] });
    if hop.role == Role::ServerSidecar {
        let mut context = tls(certificates, "server", CLIENT, "DownstreamTlsContext");
        // Each connection has a full handshake, as between the sidecars of Isthmus.
        set(&mut context, "disable_stateless_session_resumption", json!(true));
        set(&mut context, "disable_stateful_session_resumption", json!(true));
        add_tls(&mut chain, Some(context));
    }
    let address = socket(SocketAddr::from((hop.address, protocol.port())));
    let mut listener = json!({ "name": protocol.name(), "address": address, "filter_chains": [chain] });
    if hop.role.is_gateway() {
        let option = json!({ "level": IPPROTO_TCP, "name": TCP_MAXSEG, "int_value": MAX_SEGMENT });
        set(&mut listener, "socket_options", json!([option]));
    }
    listener
}

fn filter(hop: &Hop, protocol: Protocol, log: &Path) -> Value {
    let name = protocol.name();
    let log = typed("envoy.access_loggers.file", "access_loggers.file.v3.FileAccessLog", json!({ "path": log }));
    if hop.is_opaque(protocol) {
        let config = json!({ "stat_prefix": name, "cluster": name, "access_log": [log] });
        return typed("envoy.filters.network.tcp_proxy", "filters.network.tcp_proxy.v3.TcpProxy", config);
    }
    let route = json!({ "match": { "prefix": "/" }, "route": { "cluster": name, "timeout": "0s" } });
    let config = json!({
        "stat_prefix": name, "access_log": [log],
        "route_config": { "virtual_hosts": [{ "name": "backend", "domains": ["*"], "routes": [route] }] },
        "http_filters": [typed("envoy.filters.http.router", "filters.http.router.v3.Router", json!({}))],
    });
    typed(
        "envoy.filters.network.http_connection_manager",
        "filters.network.http_connection_manager.v3.HttpConnectionManager",
        config,
    )
}

fn upstream(hop: &Hop, protocol: Protocol, certificates: &Certificates) -> Value {
    let context = (hop.role == Role::ClientSidecar).then(|| tls(certificates, "client", SERVER, "UpstreamTlsContext"));
    let mut cluster = cluster(SocketAddr::from((hop.next, protocol.port())), context);
    set(&mut cluster, "name", json!(protocol.name()));
    if protocol.is_http2() && !hop.is_opaque(protocol) {
        let kind = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions";
        let options = json!({
            "@type": format!("type.googleapis.com/{kind}"), "explicit_http_config": { "http2_protocol_options": {} },
        });
        set(&mut cluster, "typed_extension_protocol_options", json!({ kind: options }));
    }
    cluster
}
