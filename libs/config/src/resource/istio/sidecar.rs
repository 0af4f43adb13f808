//! Sidecar (`networking.istio.io`): narrows the services that workloads know, decides about all other destinations, and
//! describes their own ports.

use std::net::{Ipv4Addr, SocketAddr};

pub use isthmus_mesh::outbound_policy::OutboundMode;
use isthmus_mesh::{
    name::{EndpointId, ServiceName},
    ports,
};
use serde::Deserialize;
use serde_json::Value;

use super::{
    gateway::{ServerTlsSettings, TlsMode},
    service_entry::{EntryPort, LabelSelector},
};

/// The most hosts of all listeners of one object. Each new connection is compared with them.
const MAX_HOSTS: usize = 1024;
/// The most inbound listeners of one object.
const MAX_INGRESS: usize = 256;

/// `spec` of a Sidecar.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct SidecarSpec {
    /// Its workloads. Without labels, those of the namespace that no other Sidecar selects.
    pub workload_selector: LabelSelector,
    /// Ports of the workloads.
    pub ingress: Vec<IngressListenerSpec>,
    /// The services that the workloads know. Empty: all.
    pub egress: Vec<EgressListenerSpec>,
    /// The `connectionPool` for the connections to the application.
    pub inbound_connection_pool: Option<Value>,
    /// `None`: that of the mesh.
    pub outbound_traffic_policy: Option<OutboundTrafficPolicy>,
}

/// An item of `ingress`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct IngressListenerSpec {
    /// The port of the workload that clients connect to.
    pub port: EntryPort,
    /// An address to listen on. Unsupported.
    pub bind: String,
    /// How connections reach the listener.
    pub capture_mode: CaptureMode,
    /// Where the application listens. Empty: at the same port.
    pub default_endpoint: String,
    /// The TLS that the sidecar terminates.
    pub tls: Option<ServerTlsSettings>,
    /// The `connectionPool` for the connections to this port of the application.
    pub connection_pool: Option<Value>,
}

impl IngressListenerSpec {
    /// Returns `defaultEndpoint` if it is a port at a loopback address, or at `0.0.0.0` or `[::]` for the workload's own.
    #[must_use]
    pub fn endpoint(&self) -> Option<SocketAddr> {
        let address: SocketAddr = match self.default_endpoint.strip_prefix(':') {
            Some(port) => (Ipv4Addr::LOCALHOST, port.parse().ok()?).into(),
            None => self.default_endpoint.parse().ok()?,
        };
        (address.ip().is_loopback() || address.ip().is_unspecified()).then_some(address)
    }

    /// Returns true if `defaultEndpoint` is a Unix socket.
    #[must_use]
    pub fn has_unix_socket(&self) -> bool {
        self.default_endpoint.starts_with("unix://")
    }

    fn errors(&self, earlier: &[Self]) -> Vec<(String, &'static str)> {
        let (number, endpoint, mode) = (self.port.number, self.endpoint(), self.tls.as_ref().map(|tls| tls.mode));
        let checks = [
            (number == 0, "port.number", "a listener needs a port from 1 to 65535"),
            (
                earlier.iter().any(|other| other.port.number == number),
                "port.number",
                "an earlier listener has this port",
            ),
            (
                endpoint.is_none() && !self.default_endpoint.is_empty() && !self.has_unix_socket(),
                "defaultEndpoint",
                "write 127.0.0.1:PORT or [::1]:PORT, or 0.0.0.0:PORT for the address of the workload",
            ),
            (
                endpoint.is_some_and(|to| to.port() == 0 || ports::SIDECAR.contains(&to.port())),
                "defaultEndpoint",
                "this port is reserved for the sidecar; write that of the application",
            ),
            (
                mode.is_some_and(|mode| !matches!(mode, TlsMode::Simple | TlsMode::Mutual | TlsMode::OptionalMutual)),
                "tls.mode",
                "a sidecar terminates TLS as SIMPLE, MUTUAL or OPTIONAL_MUTUAL; write one of them, or remove tls",
            ),
            // Without the listener, its port would be served without TLS.
            (
                self.tls.as_ref().is_some_and(ServerTlsSettings::has_no_version),
                "tls.maxProtocolVersion",
                "no version is left; write at least TLSV1_2 and minProtocolVersion",
            ),
            (mode.is_some() && !self.port.is_any(&["HTTPS", "TLS"]), "port.protocol", "with tls, write HTTPS or TLS"),
        ];
        let own =
            checks.into_iter().filter(|(is_wrong, ..)| *is_wrong).map(|(_, field, reason)| (field.into(), reason));
        let of_tls = self.tls.iter().flat_map(ServerTlsSettings::errors);
        own.chain(of_tls.map(|(field, reason)| (format!("tls.{field}"), reason))).collect()
    }
}

/// An item of `egress`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct EgressListenerSpec {
    /// The port of the services. `None`: all others.
    pub port: Option<EntryPort>,
    /// An address to listen on. Unsupported.
    pub bind: String,
    /// How connections reach the listener.
    pub capture_mode: CaptureMode,
    /// `namespace/host`.
    pub hosts: Vec<String>,
}

/// How connections reach a listener.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum CaptureMode {
    /// As all others of the workload.
    #[default]
    Default,
    /// By traffic capture.
    Iptables,
    /// The application connects to it. Unsupported.
    None,
}

/// `outboundTrafficPolicy` of a Sidecar.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct OutboundTrafficPolicy {
    /// What happens to connections to unknown destinations.
    pub mode: OutboundMode,
    /// A proxy for them. Unsupported.
    pub egress_proxy: Option<Value>,
}

impl SidecarSpec {
    /// Returns the path and the reason of each invalid field.
    #[must_use]
    pub fn validation_errors(&self) -> Vec<(String, String)> {
        if self.egress.iter().map(|listener| listener.hosts.len()).sum::<usize>() > MAX_HOSTS {
            return vec![("spec.egress".into(), format!("it has more than {MAX_HOSTS} hosts; use wildcards"))];
        }
        if self.ingress.len() > MAX_INGRESS {
            return vec![("spec.ingress".into(), format!("it has more than {MAX_INGRESS} listeners"))];
        }
        let mut errors = vec![];
        for (index, listener) in self.ingress.iter().enumerate() {
            let own = listener.errors(self.ingress.get(..index).unwrap_or_default()).into_iter();
            errors.extend(own.map(|(field, reason)| (format!("spec.ingress[{index}].{field}"), reason.into())));
        }
        for (index, listener) in self.egress.iter().enumerate() {
            let field = format!("spec.egress[{index}]");
            if listener.port.is_none() && index + 1 < self.egress.len() {
                errors.push((field.clone(), "a listener without a port is for all other ports; put it last".into()));
            }
            if listener.hosts.is_empty() {
                errors.push((format!("{field}.hosts"), "it has no host; write \"~/*\" for none".into()));
            }
            for (index, host) in listener.hosts.iter().enumerate().filter(|(_, host)| !is_egress_host(host)) {
                let reason = format!("{host:?} is not namespace/host; write it as \"./*\" or \"*/api.example.com\"");
                errors.push((format!("{field}.hosts[{index}]"), reason));
            }
        }
        errors
    }
}

fn is_egress_host(text: &str) -> bool {
    let Some((namespace, host)) = text.split_once('/') else { return false };
    let name = namespace.strip_prefix('~').unwrap_or(namespace);
    let domain = ["*.", "*-", "*"].iter().find_map(|wildcard| host.strip_prefix(wildcard)).unwrap_or(host);
    let domain = domain.to_ascii_lowercase();
    (namespace == "~" || [".", "*"].contains(&name) || ServiceName::new(name, "a").is_ok())
        && (host == "*" || domain.parse::<EndpointId>().is_ok())
}
