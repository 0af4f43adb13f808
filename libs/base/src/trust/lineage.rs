//! Ties a certificate to its renewals, so that they are revoked together.
//!
//! On hosts a certificate is the proof with which it is renewed, so a thief may hold renewals that the operator has never
//! seen. The CA therefore copies the end of the serial number into each renewal. Nothing has to be stored for that, and
//! an ordinary revocation list carries it.

use rustls_pki_types::CertificateDer;
use x509_parser::prelude::X509Certificate;

use crate::certificate;

/// The bytes of a lineage. A serial number has at most 20 (RFC 5280, 4.1.2.2), which leaves 8 to tell renewals apart.
const LENGTH: usize = 12;

/// The random end of a serial number, which all certificates share that descend from one enrolment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lineage([u8; LENGTH]);

impl Lineage {
    /// Returns the lineage of a workload's certificate. Other certificates have none.
    #[must_use]
    pub fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        Self::of_parsed(&certificate::parse(certificate).ok()?)
    }

    pub(super) fn of_parsed(certificate: &X509Certificate<'_>) -> Option<Self> {
        // The CA gives workloads no subject. Other issuers may end all their serial numbers alike.
        if certificate.subject().iter().next().is_some() {
            return None;
        }
        Self::of_serial(certificate.raw_serial())
    }

    pub(super) fn of_serial(serial: &[u8]) -> Option<Self> {
        serial.last_chunk().copied().map(Self)
    }

    /// Returns the bytes with which the serial number of a renewal ends.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}
