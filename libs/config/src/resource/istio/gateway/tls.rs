//! The TLS settings of a Gateway's server.

use serde::Deserialize;

/// `tls` of a server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct ServerTlsSettings {
    /// If true, requests without TLS get a redirect to HTTPS.
    pub https_redirect: bool,
    /// The mode.
    pub mode: TlsMode,
    /// The Secret with certificate, key and roots.
    pub credential_name: String,
    /// Two such Secrets, for RSA and ECDSA.
    pub credential_names: Vec<String>,
    /// Another Secret for the roots.
    pub ca_cert_credential_name: String,
    /// The file with the certificate.
    pub server_certificate: String,
    /// The file with its key.
    pub private_key: String,
    /// The file with the roots for clients.
    pub ca_certificates: String,
    /// The file with their revocation lists.
    pub ca_crl: String,
    /// The files of two certificates.
    pub tls_certificates: Vec<CertificateFiles>,
    /// The names of which a client's certificate needs one.
    pub subject_alt_names: Vec<String>,
    /// SHA-256 of the public keys of allowed clients, in base64.
    pub verify_certificate_spki: Vec<String>,
    /// SHA-256 of their certificates, in hex.
    pub verify_certificate_hash: Vec<String>,
    /// If true, the certificate of a client need not be valid.
    pub insecure_skip_verify: bool,
    /// The oldest version.
    pub min_protocol_version: TlsProtocol,
    /// The newest version.
    pub max_protocol_version: TlsProtocol,
    /// The cipher suites of TLS 1.2.
    pub cipher_suites: Vec<String>,
    /// The groups of the key exchange.
    pub ecdh_curves: Vec<String>,
    /// The protocols that ALPN offers.
    pub alpn_protocols: Vec<String>,
}

/// The files of one certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct CertificateFiles {
    /// The certificate.
    pub server_certificate: String,
    /// Its key.
    pub private_key: String,
    /// The roots for clients.
    pub ca_certificates: String,
}

/// What a server does with TLS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum TlsMode {
    /// It routes by the server name and decrypts nothing.
    #[default]
    Passthrough,
    /// It terminates TLS.
    Simple,
    /// Clients need a certificate.
    Mutual,
    /// Clients may show a certificate.
    OptionalMutual,
    /// Both sides show certificates of the mesh.
    IstioMutual,
    /// The mode of Istio's gateways between clusters.
    AutoPassthrough,
}

/// A version of TLS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub enum TlsProtocol {
    /// No limit.
    #[default]
    #[serde(rename = "TLS_AUTO")]
    Auto,
    /// TLS 1.0.
    #[serde(rename = "TLSV1_0")]
    V10,
    /// TLS 1.1.
    #[serde(rename = "TLSV1_1")]
    V11,
    /// TLS 1.2.
    #[serde(rename = "TLSV1_2")]
    V12,
    /// TLS 1.3.
    #[serde(rename = "TLSV1_3")]
    V13,
}

impl ServerTlsSettings {
    /// Returns true if its limits leave no version of TLS that proxies speak.
    pub(crate) fn has_no_version(&self) -> bool {
        let newest = self.max_protocol_version;
        newest != TlsProtocol::Auto && newest < self.min_protocol_version.max(TlsProtocol::V12)
    }

    /// Returns the invalid fields with the reasons.
    pub(crate) fn errors(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        let is_mutual = matches!(self.mode, TlsMode::Mutual | TlsMode::OptionalMutual);
        let has_secret = !self.credential_name.is_empty() || !self.credential_names.is_empty();
        let has_files =
            !self.tls_certificates.is_empty() || !self.server_certificate.is_empty() && !self.private_key.is_empty();
        let roots = self.tls_certificates.iter().map(|files| &files.ca_certificates);
        let has_roots = roots.chain([&self.ca_certificates, &self.ca_cert_credential_name]).any(|it| !it.is_empty());
        let checks = [
            (
                (is_mutual || self.mode == TlsMode::Simple) && !has_secret && !has_files,
                (
                    "credentialName",
                    "this mode needs a certificate; name its Secret, or set serverCertificate and privateKey",
                ),
            ),
            (
                is_mutual && !has_secret && !has_roots && !self.insecure_skip_verify,
                ("caCertificates", "this mode needs the roots by which clients are verified; name their file"),
            ),
            (
                self.mode == TlsMode::IstioMutual && (has_secret || has_files || has_roots),
                ("mode", "ISTIO_MUTUAL uses the certificates of the mesh; write MUTUAL to use your own"),
            ),
            (self.credential_names.len() > 2, ("credentialNames", "the limit is two; add a server for further ones")),
            (self.tls_certificates.len() > 2, ("tlsCertificates", "the limit is two; add a server for further ones")),
        ];
        checks.into_iter().filter_map(|(is_wrong, error)| is_wrong.then_some(error))
    }
}
