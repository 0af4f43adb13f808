//! Istio's Gateway: the ports, hosts and certificates of an ingress or an egress gateway.

mod tls;

use std::{collections::BTreeMap, net::IpAddr};

use isthmus_mesh::ports;
use serde::Deserialize;

pub use self::tls::{CertificateFiles, ServerTlsSettings, TlsMode, TlsProtocol};

/// The most servers of a Gateway, and the most hosts of a server.
const MAX_ITEMS: usize = 4096;

/// `spec` of a Gateway.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct GatewaySpec {
    /// The labels of the proxies that serve it.
    pub selector: BTreeMap<String, String>,
    /// Its servers.
    pub servers: Vec<Server>,
}

/// A port with the hosts that it exposes.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Server {
    /// The port.
    pub port: Port,
    /// `host` or `namespace/host`. The namespace is that of the VirtualServices that may route the host.
    pub hosts: Vec<String>,
    /// The address to listen on.
    #[serde(default)]
    pub bind: String,
    /// TLS.
    pub tls: Option<ServerTlsSettings>,
    /// A name for people.
    #[serde(default)]
    pub name: String,
    /// It has no effect in Istio either.
    pub default_endpoint: Option<String>,
}

/// The port of a server.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Port {
    /// Its number.
    pub number: u16,
    /// Its protocol.
    pub protocol: Protocol,
    /// A name for people.
    #[serde(default)]
    pub name: String,
    /// It has no effect in Istio either.
    pub target_port: Option<u16>,
}

/// The protocols that a server tells apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub enum Protocol {
    /// HTTP/1.1, HTTP/2 and gRPC without TLS.
    Http,
    /// The same, and calls in gRPC-Web are translated to gRPC.
    GrpcWeb,
    /// HTTP/1.1, HTTP/2 and gRPC over TLS.
    Https,
    /// Anything over TLS.
    Tls,
    /// Anything.
    Tcp,
    /// A protocol that Istio accepts, and that no server here speaks.
    Unsupported,
}

impl TryFrom<String> for Protocol {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        match text.to_ascii_uppercase().as_str() {
            "HTTP" | "HTTP2" | "GRPC" => Ok(Self::Http),
            "GRPC-WEB" => Ok(Self::GrpcWeb),
            "HTTPS" => Ok(Self::Https),
            "TLS" => Ok(Self::Tls),
            "TCP" | "MONGO" | "MYSQL" | "REDIS" => Ok(Self::Tcp),
            "UDP" | "HTTP_PROXY" | "HBONE" => Ok(Self::Unsupported),
            _ => {
                Err(format!("{text:?} is not a protocol; write HTTP, HTTPS, HTTP2, GRPC, GRPC-WEB, MONGO, TCP or TLS"))
            }
        }
    }
}

impl GatewaySpec {
    /// Returns the fields that are invalid, each with the reason.
    #[must_use]
    pub fn validation_errors(&self) -> Vec<(String, String)> {
        if !(1..=MAX_ITEMS).contains(&self.servers.len()) {
            return vec![("spec.servers".into(), format!("a Gateway needs 1 to {MAX_ITEMS} servers"))];
        }
        let of_server = |(index, server): (usize, &Server)| {
            server.errors().into_iter().map(move |(field, reason)| (format!("spec.servers[{index}].{field}"), reason))
        };
        self.servers.iter().enumerate().flat_map(of_server).collect()
    }
}

impl Server {
    /// Returns the TLS settings if the server speaks TLS. On other ports they only ask for a redirect.
    #[must_use]
    pub fn tls_in_use(&self) -> Option<&ServerTlsSettings> {
        self.tls.as_ref().filter(|_| matches!(self.port.protocol, Protocol::Https | Protocol::Tls))
    }

    /// Returns the field and the reason if the server is valid in Istio and cannot be served. The other servers of its
    /// Gateway are served all the same.
    #[must_use]
    pub fn unsupported(&self) -> Option<(&'static str, &'static str)> {
        if self.has_unix_socket() {
            Some(("bind", "Unix sockets are not supported, so this server is left out; give it a TCP port"))
        } else if ports::SIDECAR.contains(&self.port.number) {
            Some(("port.number", "the proxy needs this port itself, so this server is left out; choose another one"))
        } else if self.port.protocol == Protocol::Unsupported {
            Some(("port.protocol", "it is not supported, so this server is left out; write HTTP, HTTPS, TLS or TCP"))
        } else if self.tls_in_use().is_some_and(ServerTlsSettings::has_no_version) {
            Some(("tls.maxProtocolVersion", "no version from TLS 1.2 on is left, so this server is left out; raise it"))
        } else {
            None
        }
    }

    fn has_unix_socket(&self) -> bool {
        self.bind.starts_with("unix://")
    }

    fn errors(&self) -> Vec<(String, String)> {
        let mut errors = vec![];
        let mut add = |field: &str, reason: String| errors.push((field.to_owned(), reason));
        if self.port.number == 0 && !self.has_unix_socket() {
            add("port.number", "0 is not a port; write a number from 1 to 65535".into());
        }
        if !self.bind.is_empty() && !self.has_unix_socket() && self.bind.parse::<IpAddr>().is_err() {
            add("bind", format!("{:?} is not an IP address; write one, or remove the field", self.bind));
        }
        if !(1..=MAX_ITEMS).contains(&self.hosts.len()) {
            add("hosts", format!("a server needs 1 to {MAX_ITEMS} hosts; write \"*\" for all"));
        }
        for (index, host) in self.hosts.iter().enumerate().filter(|(_, host)| !is_host(host)) {
            let reason = "write a name such as example.com, *.example.com or *, without a port";
            add(&format!("hosts[{index}]"), format!("{host:?} is not a host; {reason}"));
        }
        match (self.port.protocol, &self.tls) {
            (Protocol::Https | Protocol::Tls, None) => {
                add("tls", "HTTPS and TLS need it; write mode SIMPLE with a credentialName, or PASSTHROUGH".into());
            }
            (Protocol::Https | Protocol::Tls, Some(tls)) => {
                tls.errors().for_each(|(field, reason)| add(&format!("tls.{field}"), reason.into()));
            }
            (_, Some(tls)) if tls.mode != TlsMode::Passthrough => {
                add("tls.mode", "the protocol of the port has no TLS; change it to HTTPS or TLS".into());
            }
            _ => {}
        }
        errors
    }
}

fn is_host(text: &str) -> bool {
    let host = text.split_once('/').map_or(text, |(_, host)| host);
    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    // A wildcard may also stand for the start of a label, as in `*-dev.example.com`.
    let name = host.strip_prefix("*.").or(host.strip_prefix('*')).unwrap_or(host);
    host == "*" || host.parse::<IpAddr>().is_ok() || host.len() <= 253 && name.split('.').all(is_label)
}
