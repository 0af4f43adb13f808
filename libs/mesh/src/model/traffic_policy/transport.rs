//! What a client puts around the bytes of a connection: TLS, a tunnel, the PROXY protocol.

use serde::{Deserialize, Serialize};

use crate::model::is_default;

/// TLS from a client's proxy to the endpoints (`tls` of a DestinationRule, or a BackendTLSPolicy).
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ClientTls {
    /// The mode.
    pub mode: ClientTlsMode,
    /// The server name; `None`: the host of the request.
    #[serde(default, skip_serializing_if = "is_default")]
    pub sni: Option<String>,
    /// DNS names or URIs of which the server's certificate must have one. Empty: the server name.
    #[serde(default, skip_serializing_if = "is_default")]
    pub subject_alt_names: Vec<String>,
    /// If true, any certificate is accepted.
    #[serde(default, skip_serializing_if = "is_default")]
    pub insecure_skip_verify: bool,
    /// Root certificates as PEM. Without these, a file and a credential, those of the operating system count.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ca_pem: Option<String>,
    /// The proxy's file with root certificates.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ca_file: Option<String>,
    /// The proxy's file with revocation lists.
    #[serde(default, skip_serializing_if = "is_default")]
    pub crl_file: Option<String>,
    /// The proxy's file with the client's certificate chain.
    #[serde(default, skip_serializing_if = "is_default")]
    pub certificate_file: Option<String>,
    /// The proxy's file with the client's key.
    #[serde(default, skip_serializing_if = "is_default")]
    pub key_file: Option<String>,
    /// The Secret in the proxy's namespace that takes the place of the files.
    #[serde(default, skip_serializing_if = "is_default")]
    pub credential_name: Option<String>,
    /// The Secret in the proxy's namespace with the root certificates.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ca_credential_name: Option<String>,
}

/// The target of TCP connections that go through an HTTP proxy.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Tunnel {
    /// Its name or address.
    pub host: String,
    /// Its port.
    pub port: u16,
}

/// The kind of TLS to the endpoints.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum ClientTlsMode {
    /// Plaintext.
    #[default]
    Disable,
    /// TLS without a client certificate.
    Simple,
    /// TLS with the configured client certificate.
    Mutual,
    /// The mesh's mutual TLS.
    IstioMutual,
}

/// A version of the PROXY protocol.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ProxyProtocol {
    /// Text.
    #[default]
    V1,
    /// Binary.
    V2,
}
