//! Certificates for servers whose clients check a DNS name. The API server calls webhooks, and does not know SPIFFE
//! identities.

use std::time::{Duration, SystemTime};

use rcgen::{
    CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose, SanType,
};
use rustls_pki_types::{CertificateDer, DnsName, PrivatePkcs8KeyDer};
use time::OffsetDateTime;

use super::Ca;
use crate::{
    CaError,
    crypto::{BACKDATE, random_serial},
    leaf,
};

/// Longest common name (RFC 5280, upper bound ub-common-name).
const MAX_COMMON_NAME: usize = 64;

/// A server certificate with its private key.
#[derive(Debug)]
pub struct ServerLeaf {
    /// The chain, leaf first.
    pub chain: Vec<CertificateDer<'static>>,
    /// The private key in PKCS#8.
    pub key: PrivatePkcs8KeyDer<'static>,
    /// The start of its validity.
    pub not_before: SystemTime,
    /// The end of its validity.
    pub not_after: SystemTime,
}

impl Ca {
    /// Issues a certificate with these DNS names, and creates its key, for a server in control's own process. It
    /// contains no mesh identity, so no role of the mesh accepts it as one. `ttl` is limited to
    /// [`Settings::leaf_ttl`](super::Settings::leaf_ttl).
    ///
    /// # Errors
    /// Fails if there is no name, or one that is not a DNS name.
    pub fn server_leaf(&self, dns_names: &[&str], ttl: Duration) -> Result<ServerLeaf, CaError> {
        let first = dns_names.first().ok_or_else(|| CaError::InvalidRequest("it has no DNS name".into()))?;
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let mut params = CertificateParams::default();
        let now = OffsetDateTime::now_utc();
        params.not_before = now - BACKDATE;
        let signer = self.signer();
        // The limit also keeps the sum from overflowing.
        let not_after = now + ttl.min(self.0.settings.leaf_ttl).max(leaf::MIN_TTL);
        params.not_after = not_after.min(signer.not_after.into());
        params.serial_number = Some(random_serial()?);
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, first.chars().take(MAX_COMMON_NAME).collect::<String>());
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        let subject_alt_name = |name: &&str| {
            let invalid = |_| CaError::InvalidRequest(format!("{name:?} is not a DNS name"));
            DnsName::try_from(*name).map_err(invalid)?;
            Ok::<_, CaError>(SanType::DnsName((*name).try_into()?))
        };
        params.subject_alt_names = dns_names.iter().map(subject_alt_name).collect::<Result<_, _>>()?;
        params.use_authority_key_identifier_extension = true;
        let not_before = params.not_before.into();
        let not_after = params.not_after.into();
        let certificate = params.signed_by(&key, &signer.issuer)?;
        let key = PrivatePkcs8KeyDer::from(key.serialize_der());
        Ok(ServerLeaf { chain: signer.chain_for(certificate.der()), key, not_before, not_after })
    }
}
