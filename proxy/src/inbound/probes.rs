//! Runs the kubelet's probes and HTTP lifecycle hooks of the application. With traffic capture the kubelet would reach
//! the sidecar in place of the application. So it asks the sidecar on port 15021, and the sidecar probes the application
//! at the pod's own address.

mod prober;

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use axum::{Router, routing::get};
use http::{HeaderMap, StatusCode, header::USER_AGENT};

use isthmus_mesh::interception::InterceptionMode;

use crate::config::probe::{Header, Hook, HttpGet, Port, Probe};

/// The application to probe.
#[derive(Clone, Copy)]
struct Application {
    address: IpAddr,
    capture: Option<InterceptionMode>,
    /// `None`: it gets a probe.
    hook: Option<Hook>,
}

/// Returns true if an application outside Kubernetes answers a GET request as the kubelet would demand.
pub(crate) async fn answers(server: SocketAddr, host: Option<&str>, path: &str) -> bool {
    let header = |host| Header { name: "host".into(), value: format!("{host}:{}", server.port()) };
    let http_headers = host.map(header).into_iter().collect();
    let get = HttpGet { path: path.to_owned(), port: Port::Number(server.port()), http_headers, ..HttpGet::default() };
    let probe = Probe { http_get: Some(get), ..Probe::default() };
    let application = Application { address: server.ip(), capture: None, hook: None };
    prober::probe_application(&probe, application, None).await.is_ok()
}

/// Returns a route for each probe, for the health port.
pub(crate) fn routes(probes: &BTreeMap<String, Probe>, address: IpAddr, capture: Option<InterceptionMode>) -> Router {
    let mut router = Router::new();
    for (path, probe) in probes {
        if let Err(reason) = probe.validate(path) {
            tracing::error!(path, reason, "an invalid probe is ignored");
            continue;
        }
        let application = Application { address, capture, hook: probe.hook };
        let probe = probe.clone();
        let name = path.clone();
        let handler = move |headers: HeaderMap| async move {
            match prober::probe_application(&probe, application, headers.get(USER_AGENT)).await {
                Ok(()) => (StatusCode::OK, "ok\n".to_owned()),
                Err(reason) => {
                    // The kubelet does not look at the status of a hook, so no Event would tell of this.
                    if probe.hook.is_some() {
                        tracing::warn!(hook = name, reason, "a lifecycle hook of the application failed");
                    }
                    (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n"))
                }
            }
        };
        router = router.route(path, get(handler));
    }
    router
}
