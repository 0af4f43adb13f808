//! The way of a request from one cluster of Istio to another: sidecar, east-west gateway, sidecar. The sidecars speak mTLS
//! with each other, and the gateway forwards their TCP connection by its server name.
//!
//! The settings are those that Istio generates for a Service with an HTTP port, with the access log enabled
//! (`meshConfig.accessLogFile`). Istio's own filters for metrics and peer metadata are not part of Envoy, which keeps its
//! default statistics instead. So the real sidecars cost more than these.

use std::{net::SocketAddr, path::Path};

use anyhow::Result;
use serde_json::{Value, json};

use super::{ADMIN, add_tls, bootstrap, run, socket, tls, typed};
use crate::{
    access_logs::AccessLog,
    case::Role,
    certificates::{CLIENT, SERVER},
    counters::Counter,
    http::Target,
    proxies::{RunningProxy, set},
    workspace::{Workspace, address},
};

/// The service, as clients name it.
const HOST: &str = "backend.bench.svc.cluster.local:9080";

/// Server name by which the gateway finds the service.
const SERVER_NAME: &str = "outbound_.9080_._.backend.bench.svc.cluster.local";

/// Istio's default format of the access log.
const LOG_FORMAT: &str = "[%START_TIME%] \"%REQ(:METHOD)% %REQ(X-ENVOY-ORIGINAL-PATH?:PATH)% %PROTOCOL%\" %RESPONSE_CODE% \
    %RESPONSE_FLAGS% %RESPONSE_CODE_DETAILS% %CONNECTION_TERMINATION_DETAILS% \"%UPSTREAM_TRANSPORT_FAILURE_REASON%\" \
    %BYTES_RECEIVED% %BYTES_SENT% %DURATION% %RESP(X-ENVOY-UPSTREAM-SERVICE-TIME)% \"%REQ(X-FORWARDED-FOR)%\" \
    \"%REQ(USER-AGENT)%\" \"%REQ(X-REQUEST-ID)%\" \"%REQ(:AUTHORITY)%\" \"%UPSTREAM_HOST%\" %UPSTREAM_CLUSTER% \
    %UPSTREAM_LOCAL_ADDRESS% %DOWNSTREAM_LOCAL_ADDRESS% %DOWNSTREAM_REMOTE_ADDRESS% %REQUESTED_SERVER_NAME% %ROUTE_NAME%\n";

/// Starts the three proxies.
pub(super) fn start(workspace: &Workspace) -> Result<RunningProxy> {
    let at = |host, port| SocketAddr::from((address(2, host), port));
    let [client, gateway, server] = [at(1, 9080), at(3, 15443), at(2, 15006)];
    let log = |name: &str| Ok::<_, anyhow::Error>(AccessLog(workspace.directory(name)?.join("access.log")));
    let logs = [log("istio-client")?, log("istio-gateway")?, log("istio-server")?];
    let [client_log, gateway_log, server_log] = &logs;

    let server_config = bootstrap(
        at(2, ADMIN),
        &inbound_listener(server, workspace, &server_log.0),
        &cluster("inbound|9080||", workspace.backend),
    );
    let gateway_config =
        bootstrap(at(3, ADMIN), &passthrough_listener(gateway, &gateway_log.0), &cluster(SERVER_NAME, server));
    let client_config =
        bootstrap(at(1, ADMIN), &outbound_listener(client, &client_log.0), &mtls_cluster(gateway, workspace));
    let measured = vec![
        (Role::ClientSidecar, run(workspace, "istio-client", &client_config)?),
        (Role::ServerGateway, run(workspace, "istio-gateway", &gateway_config)?),
        (Role::ServerSidecar, run(workspace, "istio-server", &server_config)?),
    ];
    let admin = |host| Target { address: at(host, ADMIN), host: "admin".to_owned() };
    let [client_log, _, server_log] = logs;
    Ok(RunningProxy {
        target: Target { address: client, host: HOST.to_owned() },
        measured,
        unmeasured: Vec::new(),
        counters: vec![Counter::envoy(admin(1)), Counter::envoy_gateway(admin(3)), Counter::envoy(admin(2))],
        // The gateway logs connections, not requests.
        access_logs: vec![client_log, server_log],
    })
}

/// The client's sidecar accepts the requests of its application.
fn outbound_listener(listen_on: SocketAddr, log: &Path) -> Value {
    let retries = json!({
        "num_retries": 2, "retry_on": "connect-failure,refused-stream,unavailable,cancelled,retriable-status-codes",
        "host_selection_retry_max_attempts": "5",
        "retry_host_predicate": [typed(
            "envoy.retry_host_predicates.previous_hosts", "retry.host.previous_hosts.v3.PreviousHostsPredicate", json!({}))],
    });
    let route = json!({ "cluster": "outbound|9080||backend", "timeout": "0s", "retry_policy": retries });
    let manager = connection_manager("outbound", HOST, &route, log);
    json!({ "name": "0.0.0.0_9080", "address": socket(listen_on), "filter_chains": [{ "filters": [manager] }] })
}

/// The server's sidecar accepts only mTLS from the client's, and tells its application who the client is.
fn inbound_listener(listen_on: SocketAddr, workspace: &Workspace, log: &Path) -> Value {
    let route = json!({ "cluster": "inbound|9080||", "timeout": "0s" });
    let mut manager = connection_manager("inbound", "*", &route, log);
    if let Some(config) = manager.get_mut("typed_config") {
        set(config, "forward_client_cert_details", json!("APPEND_FORWARD"));
        set(config, "set_current_client_cert_details", json!({ "subject": true, "dns": true, "uri": true }));
    }
    let mut context = tls(&workspace.certificates, "server", CLIENT, "DownstreamTlsContext");
    set_alpn(&mut context, &["h2", "http/1.1"]);
    let mut chain = json!({ "filter_chain_match": { "transport_protocol": "tls" }, "filters": [manager] });
    add_tls(&mut chain, Some(context));
    json!({ "name": "virtualInbound", "address": socket(listen_on), "listener_filters": [tls_inspector()], "filter_chains": [chain] })
}

/// The gateway forwards connections for the service, unread.
fn passthrough_listener(listen_on: SocketAddr, log: &Path) -> Value {
    let proxy = typed(
        "envoy.filters.network.tcp_proxy",
        "filters.network.tcp_proxy.v3.TcpProxy",
        json!({ "stat_prefix": "backend", "cluster": SERVER_NAME, "access_log": [access_log(log)] }),
    );
    let chain = json!({ "filter_chain_match": { "server_names": [SERVER_NAME] }, "filters": [proxy] });
    json!({
        "name": "0.0.0.0_15443", "address": socket(listen_on), "listener_filters": [tls_inspector()],
        "listener_filters_timeout": "0s", "filter_chains": [chain],
    })
}

fn connection_manager(stat_prefix: &str, domain: &str, route: &Value, log: &Path) -> Value {
    let routes = json!([{ "name": "default", "match": { "prefix": "/" }, "route": route }]);
    let http = |name: &str, kind: &str, config| {
        typed(&format!("envoy.filters.http.{name}"), &format!("filters.http.{kind}"), config)
    };
    let config = json!({
        "stat_prefix": stat_prefix, "codec_type": "AUTO", "use_remote_address": false, "normalize_path": true,
        "stream_idle_timeout": "0s", "upgrade_configs": [{ "upgrade_type": "websocket" }], "access_log": [access_log(log)],
        "route_config": { "name": "9080", "virtual_hosts": [{ "name": "backend", "domains": [domain], "routes": routes }] },
        "http_filters": [
            http("grpc_stats", "grpc_stats.v3.FilterConfig", json!({ "emit_filter_state": true, "stats_for_all_methods": false })),
            http("fault", "fault.v3.HTTPFault", json!({})),
            http("cors", "cors.v3.Cors", json!({})),
            http("router", "router.v3.Router", json!({})),
        ],
    });
    typed(
        "envoy.filters.network.http_connection_manager",
        "filters.network.http_connection_manager.v3.HttpConnectionManager",
        config,
    )
}

/// An upstream without TLS. Istio removes Envoy's limits of connections and requests.
fn cluster(name: &str, next: SocketAddr) -> Value {
    let most = u32::MAX;
    let limits =
        json!({ "max_connections": most, "max_pending_requests": most, "max_requests": most, "max_retries": most });
    let mut cluster = super::cluster(next, None);
    set(&mut cluster, "name", json!(name));
    // Dots in a name would divide the names of its statistics.
    set(&mut cluster, "alt_stat_name", json!("next"));
    set(&mut cluster, "connect_timeout", json!("10s"));
    set(&mut cluster, "circuit_breakers", json!({ "thresholds": [limits] }));
    cluster
}

/// The service in the other cluster, behind the gateway.
fn mtls_cluster(gateway: SocketAddr, workspace: &Workspace) -> Value {
    let mut context = tls(&workspace.certificates, "client", SERVER, "UpstreamTlsContext");
    set(&mut context, "sni", json!(SERVER_NAME));
    set_alpn(&mut context, &["istio-http/1.1", "istio", "http/1.1"]);
    let mut cluster = cluster("outbound|9080||backend", gateway);
    add_tls(&mut cluster, Some(context));
    cluster
}

fn set_alpn(context: &mut Value, protocols: &[&str]) {
    if let Some(common) = context.get_mut("common_tls_context") {
        set(common, "alpn_protocols", json!(protocols));
    }
}

fn tls_inspector() -> Value {
    typed("envoy.filters.listener.tls_inspector", "filters.listener.tls_inspector.v3.TlsInspector", json!({}))
}

fn access_log(path: &Path) -> Value {
    let format = json!({ "text_format_source": { "inline_string": LOG_FORMAT } });
    typed(
        "envoy.access_loggers.file",
        "access_loggers.file.v3.FileAccessLog",
        json!({ "path": path, "log_format": format }),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_gateway_forwards_the_server_name_without_tls_of_its_own() {
        let listener = passthrough_listener(([127, 0, 0, 1], 15443).into(), Path::new("/log"));
        let chain = &listener["filter_chains"][0];
        assert_eq!(chain["filter_chain_match"]["server_names"][0], SERVER_NAME);
        assert!(chain.get("transport_socket").is_none());
    }

    #[test]
    fn a_log_line_has_the_fields_of_istio() {
        let log = access_log(Path::new("/log"));
        assert_eq!(log["typed_config"]["path"], "/log");
        assert!(!LOG_FORMAT.contains("  ") && LOG_FORMAT.ends_with("%ROUTE_NAME%\n"), "{LOG_FORMAT}");
        assert_eq!(LOG_FORMAT.matches('%').count(), 48);
    }
}
