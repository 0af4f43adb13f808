//! What a process tells control about its certificates, so that a rotation can wait for it: the roots that it accepts,
//! and the one that signed its own certificate.

use std::time::SystemTime;

use aws_lc_rs::digest::{SHA256, digest};
use isthmus_wire::feed::TrustReport;
use rustls_pki_types::CertificateDer;

use crate::{
    identity::{Identity, Leaf},
    tls,
    trust::TrustRoots,
};

/// Returns the first 8 bytes of the SHA-256 of a certificate.
#[must_use]
pub fn fingerprint(der: &[u8]) -> u64 {
    digest(&SHA256, der).as_ref().first_chunk().copied().map_or(0, u64::from_be_bytes)
}

/// Formats a fingerprint as bytes in hexadecimal, separated by colons.
#[must_use]
pub fn format_fingerprint(fingerprint: u64) -> String {
    fingerprint.to_be_bytes().map(|byte| format!("{byte:02x}")).join(":")
}

/// Returns the first of these roots that signed a certificate. One that is not valid now has no issuer.
#[must_use]
pub fn issuer<'a>(leaf: &Leaf, roots: &'a [CertificateDer<'static>]) -> Option<&'a CertificateDer<'static>> {
    let without_intermediates = leaf.chain().get(..1)?;
    let now = SystemTime::now();
    roots.iter().find(|root| {
        let only = TrustRoots::for_domain(leaf.spiffe.trust_domain(), [(*root).clone()]);
        tls::verify_chain(&only, without_intermediates, now).is_ok()
    })
}

/// Returns the current report of a process.
#[must_use]
pub fn of(identity: &Identity) -> TrustReport {
    let trust = identity.trust();
    TrustReport {
        roots: trust.domains().flat_map(|domain| trust.roots(domain)).map(|root| fingerprint(root)).collect(),
        issuer: issuer(&identity.leaf(), &identity.local_roots()).map_or(0, |root| fingerprint(root)),
    }
}
