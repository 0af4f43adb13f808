//! The SPIFFE identity that a certificate claims, and the reasons for which a certificate is refused.

use isthmus_types::{
    internal::certificate_fault::{NOT_VALID_YET, UNKNOWN_ROOT},
    name::{InvalidName, SpiffeId, TrustDomain},
};
use rustls_pki_types::CertificateDer;
use webpki::EndEntityCert;

/// Returns the SPIFFE identity that a certificate claims. The verifier in [`crate::tls`] checks the claim.
///
/// # Errors
/// [`PeerRefused`] if the certificate does not have exactly one URI name, or if that is not a SPIFFE identity.
pub fn claimed_spiffe_id(certificate: &CertificateDer<'_>) -> Result<SpiffeId, PeerRefused> {
    let parsed = EndEntityCert::try_from(certificate)
        .map_err(|error| PeerRefused::NotACertificate { reason: error.to_string() })?;
    only_uri_name(&parsed)
}

/// As [`claimed_spiffe_id`], from a parsed certificate.
pub(crate) fn only_uri_name(certificate: &EndEntityCert<'_>) -> Result<SpiffeId, PeerRefused> {
    let mut names = certificate.valid_uri_names();
    match (names.next(), names.count()) {
        (Some(name), 0) => {
            name.parse().map_err(|error: InvalidName| PeerRefused::NotASpiffeId { reason: error.to_string() })
        }
        (None, _) => Err(PeerRefused::NameCount { count: 0 }),
        (Some(_), more) => Err(PeerRefused::NameCount { count: more + 1 }),
    }
}

/// The reason for which a certificate is refused.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
pub enum PeerRefused {
    /// The certificate cannot be parsed.
    #[error("the peer's certificate cannot be read: {reason}")]
    NotACertificate {
        /// The message of the parser.
        reason: String,
    },
    /// The certificate does not have exactly one URI name.
    #[error("the peer's certificate has {count} URI names; exactly one SPIFFE id is accepted")]
    NameCount {
        /// The number of URI names.
        count: usize,
    },
    /// The URI name is not a SPIFFE identity.
    #[error("the URI name of the peer's certificate is not a SPIFFE id: {reason}")]
    NotASpiffeId {
        /// Its fault.
        reason: String,
    },
    /// No root of the trust domain is known.
    #[error(
        "certificate of {id}: trust domain {domain} is not known here (no roots); the cluster never joined, was \
         ejected, or its bundle has not arrived yet"
    )]
    UnknownDomain {
        /// The identity that the certificate claims.
        id: SpiffeId,
        /// Its trust domain.
        domain: TrustDomain,
    },
    /// No root of its trust domain signed the certificate.
    #[error("certificate of {id} {UNKNOWN_ROOT} {domain} (known roots: {roots}): {reason}")]
    ForeignRoot {
        /// The identity that the certificate claims.
        id: SpiffeId,
        /// Its trust domain.
        domain: TrustDomain,
        /// The number of known roots of that trust domain.
        roots: usize,
        /// The message of the verifier.
        reason: String,
    },
    /// The certificate is not valid yet.
    #[error("certificate of {id} {NOT_VALID_YET}, for another {seconds} s: is a clock wrong?")]
    NotYetValid {
        /// Its identity.
        id: SpiffeId,
        /// Seconds until it is valid.
        seconds: u64,
    },
    /// The certificate expired.
    #[error("certificate of {id} expired {seconds} s ago: does its renewal fail, or is a clock wrong?")]
    Expired {
        /// Its identity.
        id: SpiffeId,
        /// Seconds since it expired.
        seconds: u64,
    },
    /// The certificate of the authority that signed it expired.
    #[error(
        "the authority that signed the certificate of {id} expired {seconds} s ago: does {domain} need a new certificate authority, or \
         is a clock wrong?"
    )]
    AuthorityExpired {
        /// Its identity.
        id: SpiffeId,
        /// Its trust domain.
        domain: TrustDomain,
        /// Seconds since the authority's certificate expired.
        seconds: u64,
    },
    /// A revocation list names the certificate or an authority above it.
    #[error("certificate of {id} is revoked: ca-crl.pem lists the serial number {serial} of its chain")]
    Revoked {
        /// Its identity.
        id: SpiffeId,
        /// The serial number of the revoked certificate, in hexadecimal.
        serial: String,
    },
    /// The certificate is malformed or not meant for this use.
    #[error("certificate of {id} is not usable: {reason}")]
    Unusable {
        /// Its identity.
        id: SpiffeId,
        /// The message of the verifier.
        reason: String,
    },
    /// The certificate is valid, but another identity was expected.
    #[error("the peer is {id}; expected {expected}")]
    Unexpected {
        /// The identity of the peer.
        id: SpiffeId,
        /// The expected identities.
        expected: String,
    },
}

/// The same text as `Display`, because rustls and quinn print a verifier's errors with `Debug`, and people read them in
/// logs.
impl std::fmt::Debug for PeerRefused {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, f)
    }
}
