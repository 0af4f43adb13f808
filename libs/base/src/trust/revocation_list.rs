//! A certificate revocation list (RFC 5280, section 5), parsed once for lookups in handshakes.
//!
//! webpki's lists do not fit: it refuses version 1, which `openssl ca -gencrl` writes by default, and never asks whether
//! a trust anchor is revoked. The anchor of a cluster with a plugin CA is an intermediate certificate.

use std::{collections::BTreeSet, time::SystemTime};

use x509_parser::{
    oid_registry::{OID_X509_EXT_DELTA_CRL_INDICATOR, OID_X509_EXT_ISSUER_DISTRIBUTION_POINT},
    prelude::{CertificateRevocationList, FromDer, X509Certificate, X509Extension},
};

use super::lineage::Lineage;
use crate::certificate;

/// The most bytes of DER in all lists of one trust domain, about 1,800 certificates. Every proxy of the mesh gets them.
pub const MAX_REVOCATION_BYTES: usize = 64 << 10;

/// The certificates that one authority has revoked. They stay revoked when the list expires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RevocationList {
    /// The name of the authority, for messages.
    pub issuer: String,
    /// When the list was made.
    pub this_update: SystemTime,
    /// When the next one is due.
    pub next_update: Option<SystemTime>,
    der: Vec<u8>,
    issuer_der: Vec<u8>,
    issuer_key_id: Option<Vec<u8>>,
    serials: BTreeSet<Vec<u8>>,
    lineages: BTreeSet<Lineage>,
}

/// The reason for which a list cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidList {
    /// It cannot be parsed.
    #[error("a revocation list cannot be read ({0})")]
    Unreadable(String),
    /// It does not stand alone, or speaks for other authorities.
    #[error("the list of {0} is a delta or indirect list, or has an unknown critical extension")]
    Unsupported(String),
    /// The lists exceed [`MAX_REVOCATION_BYTES`].
    #[error("the revocation lists have more than {} KiB in DER", MAX_REVOCATION_BYTES >> 10)]
    TooLarge,
}

impl RevocationList {
    /// Parses a list without verifying its signature.
    ///
    /// # Errors
    /// [`InvalidList`].
    pub fn from_der(der: &[u8]) -> Result<Self, InvalidList> {
        if der.len() > MAX_REVOCATION_BYTES {
            return Err(InvalidList::TooLarge);
        }
        let (_, list) =
            CertificateRevocationList::from_der(der).map_err(|error| InvalidList::Unreadable(error.to_string()))?;
        let of_entries = list.iter_revoked_certificates().flat_map(|entry| entry.extensions());
        if list.extensions().iter().chain(of_entries).any(is_unsupported) {
            return Err(InvalidList::Unsupported(list.issuer().to_string()));
        }
        Ok(Self {
            issuer: list.issuer().to_string(),
            this_update: certificate::system_time(list.last_update()),
            next_update: list.next_update().map(certificate::system_time),
            der: list.as_raw().to_vec(),
            issuer_der: list.issuer().as_raw().to_vec(),
            issuer_key_id: certificate::issuer_key_id(list.extensions()).map(<[u8]>::to_vec),
            serials: list.iter_revoked_certificates().map(|entry| entry.serial().to_bytes_be()).collect(),
            lineages: list
                .iter_revoked_certificates()
                .filter_map(|entry| Lineage::of_serial(entry.raw_serial()))
                .collect(),
        })
    }

    /// Returns the list as it was signed.
    #[must_use]
    pub fn der(&self) -> &[u8] {
        &self.der
    }

    /// Returns the number of revoked certificates.
    #[must_use]
    pub fn revoked_count(&self) -> usize {
        self.serials.len()
    }

    /// Returns true if the list has the name and the signature of this authority.
    #[must_use]
    pub fn is_signed_by(&self, authority: &X509Certificate<'_>) -> bool {
        authority.subject().as_raw() == self.issuer_der
            && CertificateRevocationList::from_der(&self.der).is_ok_and(|(_, list)| {
                certificate::has_signed(authority, list.tbs_cert_list.as_ref(), &list.signature_value.data)
            })
    }

    /// Returns true if the list names this certificate. Key identifiers tell authorities of the same name apart.
    #[must_use]
    pub fn revokes(&self, certificate: &X509Certificate<'_>) -> bool {
        let key_ids = self.issuer_key_id.as_deref().zip(certificate::issuer_key_id(certificate.extensions()));
        certificate.issuer().as_raw() == self.issuer_der
            && key_ids.is_none_or(|(own, other)| own == other)
            && self.serials.contains(&certificate.serial.to_bytes_be())
    }

    /// Returns true if the list names a certificate of the same lineage. The issuer does not count, because a thief also
    /// renews when the cluster's CA is replaced.
    #[must_use]
    pub fn revokes_lineage_of(&self, certificate: &X509Certificate<'_>) -> bool {
        Lineage::of_parsed(certificate).is_some_and(|lineage| self.lineages.contains(&lineage))
    }
}

/// A distribution point only limits which certificates a list covers. Those that it names are revoked all the same.
fn is_unsupported(extension: &X509Extension<'_>) -> bool {
    extension.oid == OID_X509_EXT_DELTA_CRL_INDICATOR
        || extension.critical && extension.oid != OID_X509_EXT_ISSUER_DISTRIBUTION_POINT
}

/// Returns the serial number of the certificate by which a chain is revoked: one of its own, or one of `roots` that
/// signed it, because a peer need not send that. A root whose key has a renewed, unrevoked certificate stays valid.
pub(super) fn find_revoked(
    lists: &[&RevocationList],
    chain: &[X509Certificate<'_>],
    roots: &[X509Certificate<'_>],
) -> Option<String> {
    let is_revoked = |certificate: &X509Certificate<'_>| {
        lists.iter().any(|list| list.revokes(certificate) || list.revokes_lineage_of(certificate))
    };
    let is_renewed = |root: &X509Certificate<'_>| {
        roots.iter().any(|other| other.public_key().raw == root.public_key().raw && !is_revoked(other))
    };
    let in_chain = chain.iter().find(|one| is_revoked(one)).map(certificate::serial_text);
    in_chain.or_else(|| {
        let mut revoked = roots.iter().filter(|root| is_revoked(root) && !is_renewed(root));
        revoked.find(|root| chain.iter().any(|one| certificate::has_issued(root, one))).map(certificate::serial_text)
    })
}
