//! Leaf certificates of workloads. Each holds one SPIFFE identity, serves both sides of TLS and is short-lived.

use std::time::{Duration, SystemTime};

use isthmus_base::trust::Lineage;
use isthmus_types::name::SpiffeId;
use rcgen::{
    Certificate, CertificateParams, DistinguishedName, ExtendedKeyUsagePurpose, IsCa, KeyUsagePurpose, PublicKeyData,
    SanType, SubjectPublicKeyInfo,
};
use time::OffsetDateTime;
use x509_parser::{certification_request::X509CertificationRequest, prelude::FromDer};

use crate::{
    CaError,
    crypto::{BACKDATE, random_serial, renewal_serial},
    signer::Signer,
};

/// The shortest lifetime of a leaf.
pub(crate) const MIN_TTL: Duration = Duration::from_secs(1);
/// Largest accepted certificate request, in bytes. One with a P-256 key has about 200.
const MAX_CSR: usize = 16 * 1024;

/// Returns the public key of a certificate request, after verifying that the sender holds the private key. Everything
/// else in the request is ignored.
pub(crate) fn verified_public_key(csr: &[u8]) -> Result<SubjectPublicKeyInfo, CaError> {
    let refused = |reason: &str| CaError::InvalidRequest(reason.to_owned());
    if csr.len() > MAX_CSR {
        return Err(refused("it is longer than 16 KiB"));
    }
    let (rest, request) =
        X509CertificationRequest::from_der(csr).map_err(|_| refused("it is not a PKCS#10 request in DER"))?;
    if !rest.is_empty() {
        return Err(refused("there are bytes after its end"));
    }
    request.verify_signature().map_err(|_| refused("it is not signed with the key that it contains"))?;
    let key = SubjectPublicKeyInfo::from_der(request.certification_request_info.subject_pki.raw)
        .map_err(|_| refused("its key is of an unknown type"))?;
    if key.algorithm() != &rcgen::PKCS_ECDSA_P256_SHA256 {
        return Err(refused("only P-256 keys are accepted"));
    }
    Ok(key)
}

/// Signs a leaf for `id` and returns it with its expiry, which is never later than that of the signer. Without a
/// lineage, the leaf begins a new one.
pub(crate) fn sign(
    id: &SpiffeId,
    key: &impl PublicKeyData,
    lineage: Option<Lineage>,
    signer: &Signer,
    now: SystemTime,
    ttl: Duration,
) -> Result<(Certificate, SystemTime), CaError> {
    let mut params = CertificateParams::default();
    let begin = OffsetDateTime::from(now);
    // Certificates have whole seconds. Rounding up keeps a lifetime of one second from becoming zero.
    let end =
        begin.replace_nanosecond(0).map_err(|error| CaError::Crypto(error.to_string()))? + time::Duration::SECOND + ttl;
    let end = end.min(signer.not_after.into());
    params.not_before = begin - BACKDATE;
    params.not_after = end;
    params.serial_number = Some(lineage.map_or_else(random_serial, renewal_serial)?);
    params.distinguished_name = DistinguishedName::new();
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    params.subject_alt_names = vec![SanType::URI(id.to_string().try_into()?)];
    params.use_authority_key_identifier_extension = true;
    Ok((params.signed_by(key, &signer.issuer)?, end.into()))
}
