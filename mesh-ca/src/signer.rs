//! The signer of a CA: a private key, its certificate, and the intermediates that are sent after each leaf.

use std::{collections::BTreeMap, time::SystemTime};

use isthmus_base::certificate;
use rcgen::{Issuer, KeyPair};
use rustls_pki_types::CertificateDer;
use x509_parser::{
    oid_registry::{
        OID_X509_EXT_BASIC_CONSTRAINTS, OID_X509_EXT_EXTENDED_KEY_USAGE, OID_X509_EXT_KEY_USAGE,
        OID_X509_EXT_NAME_CONSTRAINTS, OID_X509_EXT_SUBJECT_KEY_IDENTIFIER, Oid,
    },
    prelude::{FromDer, X509Certificate},
};

use crate::CaError;

/// The contents of files by name.
pub type FileContents = BTreeMap<String, Vec<u8>>;

/// Returns true if the certificate is for the public key of `key`.
pub(crate) fn key_matches(key: &KeyPair, certificate: &CertificateDer<'_>) -> bool {
    let parsed = X509Certificate::from_der(certificate);
    parsed.is_ok_and(|(_, parsed)| *parsed.public_key().subject_public_key.data == *key.public_key_raw())
}

/// Returns true if two certificates have the same key, subject and constraints, so that each verifies the leaves of the
/// other.
pub(crate) fn is_same_authority(first: &[u8], second: &[u8]) -> bool {
    let Ok((_, first)) = X509Certificate::from_der(first) else { return false };
    let Ok((_, second)) = X509Certificate::from_der(second) else { return false };
    let compared = [
        OID_X509_EXT_BASIC_CONSTRAINTS,
        OID_X509_EXT_NAME_CONSTRAINTS,
        OID_X509_EXT_KEY_USAGE,
        OID_X509_EXT_EXTENDED_KEY_USAGE,
        // OpenSSL finds the issuer of a leaf by this identifier.
        OID_X509_EXT_SUBJECT_KEY_IDENTIFIER,
    ];
    first.public_key().raw == second.public_key().raw
        && first.subject().as_raw() == second.subject().as_raw()
        && compared.iter().all(|oid| extension(&first, oid) == extension(&second, oid))
}

fn extension<'a>(certificate: &X509Certificate<'a>, oid: &Oid<'a>) -> Option<&'a [u8]> {
    certificate.extensions().iter().find(|extension| extension.oid == *oid).map(|extension| extension.value)
}

/// Signs leaf certificates.
pub(crate) struct Signer {
    /// The certificate of the signing key, a root or an intermediate. It signs for this trust domain only, so other
    /// clusters use it as the trust anchor.
    pub(crate) anchor: CertificateDer<'static>,
    /// The certificates that are sent after each leaf, from the anchor up to its root. The root itself is left out.
    pub(crate) intermediates: Vec<CertificateDer<'static>>,
    pub(crate) issuer: Issuer<'static, KeyPair>,
    pub(crate) not_before: SystemTime,
    /// No leaf is valid for longer.
    pub(crate) not_after: SystemTime,
    /// The files of a plugin CA. `None` if the cluster's self-signed root signs.
    pub(crate) plugin_files: Option<FileContents>,
    /// Counts the replacements of the signer. Of two replicas' signers the higher generation wins.
    pub(crate) generation: u64,
}

impl Signer {
    /// Creates the signer of a self-signed root.
    pub(crate) fn from_root(root: CertificateDer<'static>, key: KeyPair) -> Result<Self, CaError> {
        let (not_before, not_after) =
            certificate::validity(&root).map_err(|error| CaError::Crypto(error.to_string()))?;
        if !key_matches(&key, &root) {
            return Err(CaError::Crypto("the private key does not belong to the root certificate".into()));
        }
        let issuer = Issuer::from_ca_cert_der(&root, key)?;
        Ok(Self {
            anchor: root,
            intermediates: Vec::new(),
            issuer,
            not_before,
            not_after,
            plugin_files: None,
            generation: 0,
        })
    }

    /// Returns the chain that is sent for a leaf, leaf first.
    pub(crate) fn chain_for(&self, leaf: &CertificateDer<'static>) -> Vec<CertificateDer<'static>> {
        std::iter::once(leaf).chain(&self.intermediates).cloned().collect()
    }
}
