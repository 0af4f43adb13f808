//! The kubelet's probes of the application, in the format of Kubernetes (`core/v1`, `Probe`), by the path at which the
//! kubelet asks the sidecar.

use std::{collections::BTreeMap, time::Duration};

use http::{HeaderName, HeaderValue, uri::PathAndQuery};
use serde::{Deserialize, Serialize};

#[doc(hidden)]
#[allow(deprecated)]
pub use crate::compat::probe::{Grpc, HttpGet, Probe, parse};

/// The default of Kubernetes.
const DEFAULT_TIMEOUT_SECONDS: u32 = 1;

/// A probe. It has exactly one of `http_get`, `tcp_socket` and `grpc`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ProbeSpec {
    /// A GET request, which needs a status from 200 to 399.
    #[serde(default)]
    pub(crate) http_get: Option<HttpGetAction>,
    /// A TCP connection, which must be accepted.
    #[serde(default)]
    pub(crate) tcp_socket: Option<TcpSocket>,
    /// A call of `grpc.health.v1.Health/Check`, which must return SERVING.
    #[serde(default)]
    pub(crate) grpc: Option<GrpcAction>,
    /// Limit for the probe, in seconds.
    #[serde(default = "timeout_seconds")]
    pub(crate) timeout_seconds: u32,
    /// If present, the request is a lifecycle hook of the container.
    #[serde(default)]
    pub(crate) hook: Option<Hook>,
}

/// A lifecycle hook. Unlike a probe, the kubelet sends it only once, and waits for the body of the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Hook {
    /// Right after the container has started.
    PostStart,
    /// Before the container gets SIGTERM.
    PreStop,
}

pub(crate) fn timeout_seconds() -> u32 {
    DEFAULT_TIMEOUT_SECONDS
}

/// A GET request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct HttpGetAction {
    /// The path. Empty: `/`.
    #[serde(default)]
    pub(crate) path: String,
    /// The application's port, as a number.
    pub(crate) port: Port,
    /// Whether it has TLS.
    #[serde(default)]
    pub(crate) scheme: Scheme,
    /// The version of HTTP.
    #[serde(default)]
    pub(crate) protocol: HttpProtocol,
    /// Additional headers. A `Host` header replaces the default one.
    #[serde(default)]
    pub(crate) http_headers: Vec<Header>,
}

/// The version of HTTP of a GET request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum HttpProtocol {
    #[default]
    Http1,
    /// With prior knowledge.
    Http2,
}

/// The protocol of a GET request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Scheme {
    /// Plaintext.
    #[default]
    Http,
    /// TLS. The certificate is not verified, as in the kubelet.
    Https,
}

/// A header.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// The name of the header.
    pub name: String,
    /// The value of the header.
    pub value: String,
}

impl Header {
    /// Returns `None` if HTTP does not allow the name or the value.
    pub(crate) fn parse(&self) -> Option<(HeaderName, HeaderValue)> {
        // The kubelet also sends values that are not ASCII, which `from_str` would refuse.
        Some((self.name.parse().ok()?, HeaderValue::from_bytes(self.value.as_bytes()).ok()?))
    }
}

/// A TCP connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TcpSocket {
    /// The application's port, as a number.
    pub port: Port,
}

/// A call of the gRPC health service.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct GrpcAction {
    /// The application's port.
    pub(crate) port: Port,
    /// The service to check. None: the whole server.
    #[serde(default)]
    pub(crate) service: Option<String>,
    #[serde(default)]
    pub(crate) mode: GrpcMode,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub(crate) enum GrpcMode {
    #[default]
    Plaintext,
    /// The certificate is not verified, as in the kubelet.
    #[serde(rename = "TLS")]
    Tls,
}

/// A port number. Kubernetes accepts names too, but only the pod's container list can resolve them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Port {
    /// A number.
    Number(u16),
    /// A name, which is refused.
    Name(String),
    /// Missing.
    #[default]
    None,
}

impl Port {
    /// Returns the port number, if there is a valid one.
    pub(crate) fn number(&self) -> Option<u16> {
        match self {
            Self::Number(number) => Some(*number).filter(|number| *number != 0),
            Self::Name(_) | Self::None => None,
        }
    }
}

/// The probes are invalid.
#[derive(Debug, thiserror::Error)]
pub enum ParseError {
    /// The text is not a JSON object of probes.
    #[error("the probes are not a JSON object of probes by path: {0}")]
    Json(#[from] serde_json::Error),
    /// A probe is invalid.
    #[error("the probe {path:?} {reason}")]
    Probe {
        /// The path of the probe.
        path: String,
        /// What is wrong with it.
        reason: String,
    },
}

/// Parses the value of `ISTHMUS_PROBES`.
///
/// # Errors
/// [`ParseError`] names the invalid probe and the reason.
pub(crate) fn parse_specs(json: &str) -> Result<BTreeMap<String, ProbeSpec>, ParseError> {
    let probes: BTreeMap<String, ProbeSpec> = serde_json::from_str(json)?;
    for (path, probe) in &probes {
        probe.validate(path).map_err(|reason| ParseError::Probe { path: path.clone(), reason })?;
    }
    Ok(probes)
}

impl ProbeSpec {
    /// Returns the limit for the probe.
    pub(crate) fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout_seconds.max(1).into())
    }

    /// Checks that the probe can be run.
    ///
    /// # Errors
    /// Returns what is wrong with it.
    pub(crate) fn validate(&self, path: &str) -> Result<(), String> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"/-_.".contains(&byte);
        if !path.starts_with("/app-health/") || !path.bytes().all(is_allowed) {
            return Err("has a path that is not /app-health/<container>/<probe>".into());
        }
        let port = match (&self.http_get, &self.tcp_socket, &self.grpc) {
            (Some(get), None, None) => {
                get.validate()?;
                &get.port
            }
            (None, Some(socket), None) => &socket.port,
            (None, None, Some(grpc)) => &grpc.port,
            _ => return Err("must have exactly one of httpGet, tcpSocket and grpc".into()),
        };
        match port {
            Port::Name(name) => Err(format!("has the port name {name:?}; write the port number")),
            port if port.number().is_none() => Err("has no port from 1 to 65535".into()),
            _ => Ok(()),
        }
    }
}

impl HttpGetAction {
    fn validate(&self) -> Result<(), String> {
        let path = self.path();
        path.parse::<PathAndQuery>().map_err(|error| format!("has the invalid path {path:?}: {error}"))?;
        if let Some(Header { name, .. }) = self.http_headers.iter().find(|header| header.parse().is_none()) {
            return Err(format!("has the header {name:?} with an invalid name or value"));
        }
        Ok(())
    }

    /// Returns the path, with a leading slash.
    pub(crate) fn path(&self) -> String {
        if self.path.starts_with('/') { self.path.clone() } else { format!("/{}", self.path) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probes_are_parsed_as_kubernetes_writes_them() {
        let json = r#"{"/app-health/web/livez": {"httpGet": {"path": "/live?x=1", "port": 8080, "scheme": "HTTPS",
            "httpHeaders": [{"name": "Host", "value": "a.test"}]}, "timeoutSeconds": 5},
            "/app-health/web/readyz": {"tcpSocket": {"port": 8080}, "periodSeconds": 3},
            "/app-health/web/startupz": {"grpc": {"port": 9000, "service": null}}}"#;
        let probes = parse_specs(json).unwrap();
        let live = &probes["/app-health/web/livez"];
        assert_eq!((live.timeout(), live.http_get.as_ref().unwrap().scheme), (Duration::from_secs(5), Scheme::Https));
        assert_eq!(probes["/app-health/web/readyz"].timeout(), Duration::from_secs(1));
        assert_eq!(probes["/app-health/web/startupz"].grpc.as_ref().unwrap().service, None);
    }

    #[test]
    fn an_invalid_probe_is_reported_with_the_reason() {
        let error_of =
            |probe: &str| parse_specs(&format!(r#"{{"/app-health/web/livez": {probe}}}"#)).unwrap_err().to_string();
        for (probe, wrong) in [
            ("{}", "exactly one of"),
            (r#"{"httpGet": {"port": 80}, "tcpSocket": {"port": 80}}"#, "exactly one of"),
            (r#"{"httpGet": {"port": "http"}}"#, "has the port name \"http\""),
            (r#"{"tcpSocket": {"port": 0}}"#, "no port"),
            (r#"{"httpGet": {"port": 80, "path": "/a b"}}"#, "the invalid path"),
            (r#"{"httpGet": {"port": 80, "httpHeaders": [{"name": "a b", "value": ""}]}}"#, "the header \"a b\""),
        ] {
            let error_of = error_of(probe);
            assert!(error_of.contains("/app-health/web/livez") && error_of.contains(wrong), "{error_of}");
        }
        assert!(parse_specs("[]").unwrap_err().to_string().contains("not a JSON object of probes"));
        assert!(
            parse_specs(r#"{"/healthz": {"tcpSocket": {"port": 1}}}"#).unwrap_err().to_string().contains("/healthz")
        );
    }
}
