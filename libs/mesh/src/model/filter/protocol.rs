//! Options of TCP, TLS and HTTP for the connections that a proxy accepts. They are read once, when a connection begins.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::model::{
    Http2Keepalive, TcpKeepalive,
    ingress::{Termination, TlsVersion},
};

/// The algorithms with which a server can sign its handshake, with their IANA numbers.
pub const SIGNATURE_ALGORITHMS: [(&str, u16); 10] = [
    ("ecdsa_secp256r1_sha256", 0x0403),
    ("ecdsa_secp384r1_sha384", 0x0503),
    ("ecdsa_secp521r1_sha512", 0x0603),
    ("ed25519", 0x0807),
    ("rsa_pss_rsae_sha256", 0x0804),
    ("rsa_pss_rsae_sha384", 0x0805),
    ("rsa_pss_rsae_sha512", 0x0806),
    ("rsa_pkcs1_sha256", 0x0401),
    ("rsa_pkcs1_sha384", 0x0501),
    ("rsa_pkcs1_sha512", 0x0601),
];

/// The options of each layer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProtocolOptions {
    /// The keepalive of an ingress.
    pub tcp_keepalive: Option<TcpKeepalive>,
    /// What is merged into the TLS settings of the servers of an ingress.
    pub tls: TlsOptions,
    /// The options of HTTP.
    pub http: HttpOptions,
}

impl ProtocolOptions {
    /// Merges a later patch as protobuf does: its single values replace these, and its lists are appended.
    pub fn merge(&mut self, later: &Self) {
        replace(&mut self.tcp_keepalive, &later.tcp_keepalive);
        self.tls.merge(&later.tls);
        self.http.merge(&later.http);
    }
}

/// Envoy's `TlsParameters`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TlsOptions {
    /// The lowest version.
    pub min_version: Option<TlsVersion>,
    /// The highest version.
    pub max_version: Option<TlsVersion>,
    /// As [`Termination::cipher_suites`].
    pub cipher_suites: Vec<String>,
    /// As [`Termination::curves`].
    pub curves: Vec<String>,
    /// Names of [`SIGNATURE_ALGORITHMS`]. Empty: all.
    pub signature_algorithms: Vec<String>,
}

impl TlsOptions {
    fn merge(&mut self, later: &Self) {
        replace(&mut self.min_version, &later.min_version);
        replace(&mut self.max_version, &later.max_version);
        append(&mut self.cipher_suites, &later.cipher_suites);
        append(&mut self.curves, &later.curves);
        append(&mut self.signature_algorithms, &later.signature_algorithms);
    }

    /// Returns the settings of a server with these versions, cipher suites and curves. `None`: no version is left.
    #[must_use]
    pub fn merged_into(&self, server: &Termination) -> Option<Termination> {
        let lowest = self.min_version.or(server.version).unwrap_or(TlsVersion::Tls12);
        let highest = self.max_version.or(server.version).unwrap_or(TlsVersion::Tls13);
        if lowest == TlsVersion::Tls13 && highest == TlsVersion::Tls12 {
            return None;
        }
        let mut merged = Termination { version: (lowest == highest).then_some(lowest), ..server.clone() };
        append(&mut merged.cipher_suites, &self.cipher_suites);
        append(&mut merged.curves, &self.curves);
        Some(merged)
    }
}

/// Options of HTTP. `None` leaves an option as it is. Zero means no limit for a time and for the number of requests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HttpOptions {
    /// Bytes of a request's target and fields.
    pub max_head_bytes: Option<u32>,
    /// The number of fields of a request.
    pub max_head_fields: Option<u32>,
    /// What happens to fields with an underscore in their name.
    pub underscores: Option<Underscores>,
    /// True if a dot at the end of the host is removed.
    pub strips_host_dot: Option<bool>,
    /// True if the port of the host is removed.
    pub strips_host_port: Option<bool>,
    /// Time in which the head of an HTTP/1 request must arrive once it has begun.
    pub head_timeout: Option<Duration>,
    /// Time in which the body of a request must arrive, unless its response has begun.
    pub request_timeout: Option<Duration>,
    /// The age from which a connection takes no new requests.
    pub max_connection_duration: Option<Duration>,
    /// The number of requests after which a connection takes no new ones.
    pub max_requests: Option<u32>,
    /// False if requests of HTTP/1.0 get 426.
    pub accepts_http10: Option<bool>,
    /// The host of an HTTP/1.0 request that names none.
    pub http10_host: Option<String>,
    /// True if each word in the field names of an HTTP/1 response begins with a capital.
    pub capitalizes_names: Option<bool>,
    /// Open requests of an HTTP/2 connection.
    pub max_streams: Option<u32>,
    /// The window of an HTTP/2 stream, in bytes.
    pub stream_window: Option<u32>,
    /// The window of an HTTP/2 connection, in bytes.
    pub connection_window: Option<u32>,
    /// Bytes of the table of HPACK.
    pub header_table_size: Option<u32>,
    /// Pings to an HTTP/2 client.
    pub pings: Option<Http2Keepalive>,
}

impl HttpOptions {
    fn merge(&mut self, later: &Self) {
        replace(&mut self.max_head_bytes, &later.max_head_bytes);
        replace(&mut self.max_head_fields, &later.max_head_fields);
        replace(&mut self.underscores, &later.underscores);
        replace(&mut self.strips_host_dot, &later.strips_host_dot);
        replace(&mut self.strips_host_port, &later.strips_host_port);
        replace(&mut self.head_timeout, &later.head_timeout);
        replace(&mut self.request_timeout, &later.request_timeout);
        replace(&mut self.max_connection_duration, &later.max_connection_duration);
        replace(&mut self.max_requests, &later.max_requests);
        replace(&mut self.accepts_http10, &later.accepts_http10);
        replace(&mut self.http10_host, &later.http10_host);
        replace(&mut self.capitalizes_names, &later.capitalizes_names);
        replace(&mut self.max_streams, &later.max_streams);
        replace(&mut self.stream_window, &later.stream_window);
        replace(&mut self.connection_window, &later.connection_window);
        replace(&mut self.header_table_size, &later.header_table_size);
        replace(&mut self.pings, &later.pings);
    }
}

/// What happens to a field with an underscore in its name, which some servers read as a hyphen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Underscores {
    /// The request gets 400.
    Reject,
    /// The field is removed.
    Drop,
}

fn replace<T: Clone>(value: &mut Option<T>, later: &Option<T>) {
    if later.is_some() {
        value.clone_from(later);
    }
}

fn append(names: &mut Vec<String>, later: &[String]) {
    for name in later {
        if !names.contains(name) {
            names.push(name.clone());
        }
    }
}
