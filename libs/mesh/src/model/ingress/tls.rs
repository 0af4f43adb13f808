//! The TLS settings of a server.

use serde::{Deserialize, Serialize};

/// What a server does about TLS.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ServerTls {
    /// It expects none.
    #[default]
    None,
    /// It reads the server name and decrypts nothing.
    Passthrough,
    /// It terminates TLS.
    Terminate(Box<Termination>),
    /// It serves only workloads of this cluster, with the certificates of the mesh.
    Mesh {
        /// The SPIFFE IDs that may connect. Empty: all.
        clients: Vec<String>,
    },
}

impl ServerTls {
    /// Returns true if clients are asked for a certificate.
    #[must_use]
    pub fn verifies_clients(&self) -> bool {
        match self {
            Self::None | Self::Passthrough => false,
            Self::Terminate(termination) => termination.clients.is_some(),
            Self::Mesh { .. } => true,
        }
    }
}

/// How TLS is terminated.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Termination {
    /// The certificates. A client gets the first one that has its server name and that it can verify.
    pub certificates: Vec<CredentialSource>,
    /// How clients are verified. `None`: they are not asked for a certificate.
    pub clients: Option<ClientValidation>,
    /// The only version. `None`: 1.2 and 1.3.
    pub version: Option<TlsVersion>,
    /// The cipher suites of TLS 1.2, of [`CIPHER_SUITES`]. Empty: all.
    pub cipher_suites: Vec<String>,
    /// The groups of the key exchange, of [`CURVES`]. Empty: all.
    pub curves: Vec<String>,
    /// The protocols that ALPN offers. Empty: `h2` and `http/1.1` if the server reads HTTP.
    pub alpn: Vec<String>,
}

/// The groups of the key exchange, with their IANA numbers.
pub const CURVES: [(&str, u16); 4] = [("X25519MLKEM768", 0x11ec), ("X25519", 29), ("P-256", 23), ("P-384", 24)];

/// The cipher suites of TLS 1.2 by their names in OpenSSL, with their IANA numbers.
pub const CIPHER_SUITES: [(&str, u16); 6] = [
    ("ECDHE-ECDSA-AES128-GCM-SHA256", 0xc02b),
    ("ECDHE-ECDSA-AES256-GCM-SHA384", 0xc02c),
    ("ECDHE-ECDSA-CHACHA20-POLY1305", 0xcca9),
    ("ECDHE-RSA-AES128-GCM-SHA256", 0xc02f),
    ("ECDHE-RSA-AES256-GCM-SHA384", 0xc030),
    ("ECDHE-RSA-CHACHA20-POLY1305", 0xcca8),
];

/// A version of TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum TlsVersion {
    /// TLS 1.2.
    #[serde(rename = "1.2")]
    Tls12,
    /// TLS 1.3.
    #[serde(rename = "1.3")]
    Tls13,
}

/// Where certificates and keys come from.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum CredentialSource {
    /// The name of a credential of the feed.
    Feed(String),
    /// Paths of PEM files on the proxy. An empty one stands for none.
    Files {
        /// The certificate chain.
        chain: String,
        /// Its key.
        key: String,
        /// The roots for clients.
        roots: String,
        /// Their revocation lists.
        revocations: String,
    },
}

/// How the certificates of clients are verified.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct ClientValidation {
    /// The credentials with the roots and revocation lists.
    pub roots: Vec<CredentialSource>,
    /// True if a client may show no certificate.
    pub optional: bool,
    /// True if a client is served even if its certificate is not valid.
    pub accepts_any: bool,
    /// A certificate must have one of these alternative names. Empty: any.
    pub subject_alt_names: Vec<String>,
    /// SHA-256 of public keys, in base64. If this or `hashes` has entries, a certificate must be in either.
    pub key_hashes: Vec<String>,
    /// SHA-256 of certificates, in lower-case hex.
    pub hashes: Vec<String>,
}
