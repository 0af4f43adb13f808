//! The protocol of a Service's port: declared by its `appProtocol` or its name, as in Istio, else known from its number, else
//! detected from the first bytes of each connection.
//!
//! A connection whose protocol is detected waits for the client's first bytes. Where the server speaks first, that is a delay
//! for every connection, so those protocols are recognised without a declaration.

use isthmus_mesh::statement::Protocol;

use crate::resource::{istio::service_entry::EntryPort, kubernetes::ServicePort};

/// Protocols in which the server speaks first, by their IANA name or the name that ports commonly have.
const SERVER_FIRST: [&str; 18] = [
    "ftp",
    "imap",
    "lmtp",
    "mariadb",
    "mysql",
    "nats",
    "nntp",
    "pop3",
    "rfb",
    "rsync",
    "sftp",
    "sieve",
    "smtp",
    "ssh",
    "submission",
    "svn",
    "telnet",
    "vnc",
];
/// Ports that carry TCP if nothing is declared. Istio has 25 (SMTP), 53 (DNS), 3306 (MySQL) and 27017 (MongoDB). In the others
/// the server speaks first as well: FTP, SSH, POP3, IMAP, submission of mail, and NATS.
const TCP_PORTS: [u16; 10] = [21, 22, 25, 53, 110, 143, 587, 3306, 4222, 27017];
const GRPC_WEB: &str = "grpc-web";

/// Returns the protocol of a port.
pub(crate) fn protocol_of(port: &ServicePort) -> Protocol {
    let undeclared = if TCP_PORTS.contains(&port.port) { Protocol::Tcp } else { Protocol::Detect };
    declared_protocol(&declaration(port)).unwrap_or(undeclared)
}

/// Returns true if a port is declared as gRPC-Web: it carries HTTP, and its application gets such calls as gRPC.
pub(crate) fn is_grpc_web(port: &ServicePort) -> bool {
    declaration(port).starts_with(GRPC_WEB)
}

/// Returns true if a port of a ServiceEntry or a Sidecar is declared as gRPC-Web.
pub(crate) fn is_grpc_web_entry(port: &EntryPort) -> bool {
    port.is_any(&[GRPC_WEB])
}

fn declaration(port: &ServicePort) -> String {
    port.app_protocol.as_deref().unwrap_or(&port.name).to_ascii_lowercase()
}

/// Returns the protocol that an `appProtocol` or the name of a port declares. Only the part before the first `-` counts.
fn declared_protocol(name: &str) -> Option<Protocol> {
    // HTTP/1.1 carries it too, unlike gRPC.
    if name.starts_with(GRPC_WEB) {
        return Some(Protocol::Http);
    }
    match name.split('-').next().unwrap_or_default() {
        "http" | "kubernetes.io/ws" => Some(Protocol::Http),
        "http2" | "kubernetes.io/h2c" => Some(Protocol::Http2),
        "grpc" => Some(Protocol::Grpc),
        "tcp" | "mongo" | "mongodb" | "redis" => Some(Protocol::Tcp),
        "tls" | "https" | "kubernetes.io/wss" => Some(Protocol::Tls),
        other => SERVER_FIRST.contains(&other).then_some(Protocol::Tcp),
    }
}

/// Returns the protocol of a port of a ServiceEntry or a Sidecar, unless it is UDP.
pub(crate) fn protocol_of_entry(port: &EntryPort) -> Option<Protocol> {
    match port.protocol.to_ascii_uppercase().as_str() {
        "" => Some(Protocol::Detect),
        "HTTP" | "HTTP_PROXY" | "GRPC-WEB" => Some(Protocol::Http),
        "HTTP2" => Some(Protocol::Http2),
        "GRPC" => Some(Protocol::Grpc),
        "HTTPS" | "TLS" => Some(Protocol::Tls),
        "UDP" => None,
        _ => Some(Protocol::Tcp),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn protocol(name: &str, app_protocol: Option<&str>, port: u16) -> Protocol {
        let app_protocol = app_protocol.map(str::to_owned);
        protocol_of(&ServicePort { name: name.into(), port, target_port: None, app_protocol, protocol: None })
    }

    #[test]
    fn app_protocol_decides_before_the_name_and_the_name_before_the_number() {
        assert_eq!(protocol("tcp-db", Some("http"), 3306), Protocol::Http);
        assert_eq!(protocol("http-db", None, 3306), Protocol::Http);
        assert_eq!(protocol("db", None, 3306), Protocol::Tcp);
        assert_eq!(protocol("http", Some("example.com/own"), 3306), Protocol::Tcp);
        assert_eq!(protocol("http", Some("example.com/own"), 80), Protocol::Detect);
    }

    #[test]
    fn server_first_protocols_are_never_detected() {
        for port in [25, 53, 3306, 27017, 22, 143] {
            assert_eq!(protocol("", None, port), Protocol::Tcp, "{port}");
        }
        for name in ["smtp", "mysql", "ssh-git", "SMTP"] {
            assert_eq!(protocol(name, None, 8000), Protocol::Tcp, "{name}");
        }
        assert_eq!(protocol("", Some("mongodb"), 8000), Protocol::Tcp);
        assert_eq!(protocol("web", None, 8000), Protocol::Detect);
    }

    #[test]
    fn names_are_read_as_in_istio() {
        let expected = [
            ("http-alt", Protocol::Http),
            ("grpc-web", Protocol::Http),
            ("grpc-web-ui", Protocol::Http),
            ("grpc-api", Protocol::Grpc),
            ("kubernetes.io/h2c", Protocol::Http2),
            ("kubernetes.io/wss", Protocol::Tls),
            ("https", Protocol::Tls),
            ("httpd", Protocol::Detect),
        ];
        for (name, expected) in expected {
            assert_eq!(protocol("x", Some(name), 8000), expected, "{name}");
        }
    }
}
