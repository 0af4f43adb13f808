//! What an ingress reads of its own certificates, to tell whether visitors would accept them.

use isthmus_mesh::public_host::Certificate;
use rustls::sign::CertifiedKey;
use x509_parser::time::ASN1Time;

use super::client_certificate;

/// Describes the leaf of a chain. Intermediates do not count, because clients may find another way to a root.
pub(super) fn describe(key: &CertifiedKey) -> Option<Certificate> {
    let (_, leaf) = x509_parser::parse_x509_certificate(key.cert.first()?).ok()?;
    let names = match leaf.subject_alternative_name().ok()? {
        Some(names) => {
            let names = names.value.general_names.iter().filter_map(client_certificate::name);
            names.filter(|(kind, _)| matches!(*kind, "DNS" | "IP")).map(|(_, name)| name.to_ascii_lowercase()).collect()
        }
        // OpenSSL then goes by the common name, and the certificates in Istio's guides have nothing else.
        None => leaf
            .subject()
            .iter_common_name()
            .filter_map(|name| name.as_str().ok())
            .map(str::to_ascii_lowercase)
            .collect(),
    };
    let unix_ms = |time: ASN1Time| time.timestamp().max(0).cast_unsigned().saturating_mul(1000);
    Some(Certificate::new(names, unix_ms(leaf.validity().not_before), unix_ms(leaf.validity().not_after)))
}
