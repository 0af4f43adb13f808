//! What webpki cannot do for peers outside the mesh, because it reads only certificates of X.509 version 3.
//!
//! `openssl x509 -req` made version 1 before OpenSSL 3.2, and Istio's tasks use it. Such a certificate has no extensions,
//! so it can never carry an identity of the mesh.

use isthmus_types::certificates::Pem;
use rustls::{
    CertificateError, DigitallySignedStruct, Error,
    client::danger::HandshakeSignatureValid,
    crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key},
};
use rustls_pki_types::{
    CertificateDer, CertificateRevocationListDer, SubjectPublicKeyInfoDer, UnixTime, pem::PemObject,
};
use x509_parser::prelude::{X509Certificate, X509Version};

use crate::{certificate, trust::RevocationList};

/// Verifies certificates of version 1. A configured root must have signed them itself.
#[derive(Debug, Default)]
pub struct Version1Verifier {
    roots: Vec<CertificateDer<'static>>,
    /// `None` stands for a list that cannot be read.
    lists: Vec<Option<RevocationList>>,
}

impl Version1Verifier {
    /// Takes the roots and revocation lists of these credentials.
    #[must_use]
    pub fn new<'a>(credentials: impl IntoIterator<Item = &'a Pem>) -> Self {
        let mut verifier = Self::default();
        for pem in credentials {
            verifier.roots.extend(CertificateDer::pem_slice_iter(pem.roots.as_bytes()).map_while(Result::ok));
            let lists = CertificateRevocationListDer::pem_slice_iter(pem.revocations.as_bytes()).map_while(Result::ok);
            verifier.lists.extend(lists.map(|der| RevocationList::from_der(&der).ok()));
        }
        verifier
    }

    /// Verifies a peer's certificate. Returns `None` if it is of another version.
    #[must_use]
    pub fn verify(&self, leaf: &CertificateDer<'_>, now: UnixTime) -> Option<Result<(), CertificateError>> {
        let leaf = certificate::parse(leaf).ok()?;
        (leaf.version() == X509Version::V1 && leaf.extensions().is_empty()).then(|| self.check(&leaf, now))
    }

    fn check(&self, leaf: &X509Certificate<'_>, now: UnixTime) -> Result<(), CertificateError> {
        let mut roots = self.roots.iter().flat_map(certificate::parse).filter(may_sign_any_name);
        let root = roots.find(|root| certificate::has_issued(root, leaf)).ok_or(CertificateError::UnknownIssuer)?;
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        let lists = || self.lists.iter().flatten();
        if now < leaf.validity().not_before.timestamp() {
            Err(CertificateError::NotValidYet)
        } else if now > leaf.validity().not_after.timestamp() {
            Err(CertificateError::Expired)
        } else if lists().any(|list| list.revokes(leaf)) {
            Err(CertificateError::Revoked)
        } else if self.lists.is_empty() || lists().any(|list| list.is_signed_by(&root)) {
            Ok(())
        } else {
            Err(CertificateError::UnknownRevocationStatus)
        }
    }
}

fn may_sign_any_name(root: &X509Certificate<'_>) -> bool {
    (root.is_ca() || root.version() == X509Version::V1) && matches!(root.name_constraints(), Ok(None))
}

/// Verifies that the peer of a TLS 1.2 handshake has the key of its certificate, of whatever version that is.
///
/// # Errors
/// Fails if the certificate cannot be read or the signature is not its own.
pub fn verify_tls12_signature(
    message: &[u8],
    leaf: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let key = public_key(leaf)?;
    let key = webpki::RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
    // In TLS 1.2 a scheme does not name the curve, so it stands for several algorithms.
    let mut candidates =
        algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme).flat_map(|(_, all)| *all);
    let is_valid = candidates.any(|algorithm| key.verify_signature(*algorithm, message, signed.signature()).is_ok());
    if is_valid { Ok(HandshakeSignatureValid::assertion()) } else { Err(CertificateError::BadSignature.into()) }
}

/// As [`verify_tls12_signature`], for TLS 1.3.
///
/// # Errors
/// The same.
pub fn verify_tls13_signature(
    message: &[u8],
    leaf: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    verify_tls13_signature_with_raw_key(message, &public_key(leaf)?, signed, algorithms)
}

fn public_key<'a>(leaf: &'a CertificateDer<'_>) -> Result<SubjectPublicKeyInfoDer<'a>, CertificateError> {
    let leaf = certificate::parse(leaf).map_err(|_| CertificateError::BadEncoding)?;
    Ok(leaf.tbs_certificate.subject_pki.raw.into())
}
