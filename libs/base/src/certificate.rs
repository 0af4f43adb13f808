//! Reads the validity, the serial number and the issuer of X.509 certificates.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustls_pki_types::{CertificateDer, SubjectPublicKeyInfoDer};
use x509_parser::{
    extensions::ParsedExtension,
    prelude::{ASN1Time, FromDer, X509Certificate, X509Extension},
};

/// A certificate is valid from this long before its creation, because the clocks of a cluster differ a little.
pub const BACKDATE: Duration = Duration::from_secs(60);
/// A certificate of the mesh is accepted this long before it is valid, because the clock of its issuer may be ahead.
/// A longer [`BACKDATE`] would not do: earlier releases derive the issuer's clock from it, and alerts the lifetime.
pub const CLOCK_TOLERANCE: Duration = Duration::from_secs(10 * 60);

/// The bytes are not a certificate. Contains the message of the parser.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a certificate: {0}")]
pub struct NotACertificate(String);

/// Returns the start and the end of the validity.
///
/// # Errors
/// [`NotACertificate`].
pub fn validity(certificate: &CertificateDer<'_>) -> Result<(SystemTime, SystemTime), NotACertificate> {
    let parsed = parse(certificate)?;
    Ok((system_time(parsed.validity().not_before), system_time(parsed.validity().not_after)))
}

/// Parses a certificate of any version.
///
/// # Errors
/// [`NotACertificate`].
pub fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, NotACertificate> {
    X509Certificate::from_der(certificate).map(|(_, parsed)| parsed).map_err(|error| NotACertificate(error.to_string()))
}

pub(crate) fn system_time(time: ASN1Time) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(u64::try_from(time.timestamp()).unwrap_or(0))
}

/// Returns the serial number as OpenSSL prints it.
pub(crate) fn serial_text(certificate: &X509Certificate<'_>) -> String {
    certificate.serial.to_bytes_be().iter().map(|byte| format!("{byte:02X}")).collect()
}

/// Returns true if `certificate` has the name and the signature of `authority`.
pub(crate) fn has_issued(authority: &X509Certificate<'_>, certificate: &X509Certificate<'_>) -> bool {
    certificate.issuer().as_raw() == authority.subject().as_raw()
        && has_signed(authority, certificate.tbs_certificate.as_ref(), &certificate.signature_value.data)
}

/// Returns true if the key of `authority` made the signature, with any algorithm that a handshake accepts.
pub(crate) fn has_signed(authority: &X509Certificate<'_>, message: &[u8], signature: &[u8]) -> bool {
    let key = SubjectPublicKeyInfoDer::from(authority.public_key().raw);
    let Ok(key) = webpki::RawPublicKeyEntity::try_from(&key) else { return false };
    webpki::ALL_VERIFICATION_ALGS.iter().any(|algorithm| key.verify_signature(*algorithm, message, signature).is_ok())
}

pub(crate) fn issuer_key_id<'a>(extensions: &[X509Extension<'a>]) -> Option<&'a [u8]> {
    extensions.iter().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::AuthorityKeyIdentifier(identifier) => identifier.key_identifier.as_ref().map(|key| key.0),
        _ => None,
    })
}

/// Returns the identifier of the key that signed the certificate (RFC 5280, 4.2.1.1) in hexadecimal, or `None` if the
/// certificate does not have it.
#[must_use]
pub fn authority_key_id(certificate: &CertificateDer<'_>) -> Option<String> {
    let parsed = parse(certificate).ok()?;
    Some(issuer_key_id(parsed.extensions())?.iter().map(|byte| format!("{byte:02x}")).collect())
}
