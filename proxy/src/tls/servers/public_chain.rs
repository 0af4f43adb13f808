//! Follows the certificates that a server sends towards their root, as a client does.

use std::time::Duration;

use isthmus_mesh::public_host::{Chain, Issuer};
use rustls::{
    RootCertStore, client::verify_server_cert_signed_by_trust_anchor, crypto::aws_lc_rs, server::ParsedCertificate,
};
use rustls_pki_types::{CertificateDer, UnixTime};
use x509_parser::{certificate::X509Certificate, extensions::ParsedExtension, parse_x509_certificate, time::ASN1Time};

/// Describes a chain that begins with its leaf. Clients take the other certificates in any order, and skip those that
/// they do not need.
pub(super) fn describe(sent: &[CertificateDer<'_>], public_roots: &RootCertStore, now_ms: u64) -> Option<Chain> {
    let (first, others) = sent.split_first()?;
    let (_, leaf) = parse_x509_certificate(first).ok()?;
    let parsed: Vec<_> = others.iter().filter_map(|other| Some(parse_x509_certificate(other).ok()?.1)).collect();
    let mut chain = Chain::default();
    let mut expiries = vec![];
    let mut next = Some(&leaf).filter(|leaf| !is_self_signed(leaf));
    while let Some(certificate) = next.filter(|_| chain.issuers.len() < Chain::MAX_ISSUERS) {
        let wanted = issuer(certificate);
        chain.issuers.push(wanted);
        // A root that the server sends does not count, because a client trusts only its own copy.
        let candidates = parsed.iter().filter(|other| subject(other).matches(&wanted) && !is_self_signed(other));
        next = candidates.max_by_key(|other| other.validity().not_after);
        expiries.extend(next.map(|intermediate| unix_ms(intermediate.validity().not_after)));
    }
    chain.not_after_ms = expiries.into_iter().min();
    // The validity of the leaf is judged by itself, again and again.
    let at_ms = now_ms.min(unix_ms(leaf.validity().not_after)).max(unix_ms(leaf.validity().not_before));
    chain.is_public = (!public_roots.is_empty()).then(|| leads_to(public_roots, first, others, at_ms));
    Some(chain)
}

fn leads_to(roots: &RootCertStore, leaf: &CertificateDer<'_>, others: &[CertificateDer<'_>], at_ms: u64) -> bool {
    let at = UnixTime::since_unix_epoch(Duration::from_millis(at_ms));
    let algorithms = aws_lc_rs::default_provider().signature_verification_algorithms;
    ParsedCertificate::try_from(leaf)
        .is_ok_and(|leaf| verify_server_cert_signed_by_trust_anchor(&leaf, roots, others, at, algorithms.all).is_ok())
}

fn issuer(certificate: &X509Certificate<'_>) -> Issuer {
    let key = certificate.extensions().iter().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::AuthorityKeyIdentifier(authority) => authority.key_identifier.as_ref().map(|key| key.0),
        _ => None,
    });
    Issuer::new(certificate.issuer().as_raw(), key)
}

fn subject(certificate: &X509Certificate<'_>) -> Issuer {
    let key = certificate.extensions().iter().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::SubjectKeyIdentifier(key) => Some(key.0),
        _ => None,
    });
    Issuer::new(certificate.subject().as_raw(), key)
}

fn is_self_signed(certificate: &X509Certificate<'_>) -> bool {
    issuer(certificate).matches(&subject(certificate))
}

pub(super) fn unix_ms(time: ASN1Time) -> u64 {
    time.timestamp().max(0).cast_unsigned().saturating_mul(1000)
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

    use super::*;

    const NOW_MS: u64 = 1_700_000_000_000;

    type Certified = CertifiedIssuer<'static, KeyPair>;

    /// Only a name with a dot is that of a server.
    fn certify(name: &str, issuer: Option<&Certified>) -> Certified {
        let mut params = CertificateParams::new([name.to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.use_authority_key_identifier_extension = true;
        params.is_ca = if name.contains('.') { IsCa::ExplicitNoCa } else { IsCa::Ca(BasicConstraints::Unconstrained) };
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        match issuer {
            Some(issuer) => CertifiedIssuer::signed_by(params, key, issuer).unwrap(),
            None => CertifiedIssuer::self_signed(params, key).unwrap(),
        }
    }

    #[test]
    fn a_chain_is_followed_in_any_order_and_ends_at_a_missing_intermediate() {
        let root = certify("root", None);
        let upper = certify("upper", Some(&root));
        let lower = certify("lower", Some(&upper));
        let namesake = certify("lower", Some(&upper));
        let leaf = certify("www.test", Some(&lower));
        let mut roots = RootCertStore::empty();
        roots.add(root.der().clone()).unwrap();
        let follow = |sent: &[&Certified]| {
            let chain = describe(&Vec::from_iter(sent.iter().map(|one| one.der().clone())), &roots, NOW_MS).unwrap();
            (chain.issuers.len(), chain.is_public)
        };
        assert_eq!(follow(&[&leaf, &lower, &upper]), (3, Some(true)));
        assert_eq!(follow(&[&leaf, &root, &upper, &lower]), (3, Some(true)));
        assert_eq!(follow(&[&leaf, &upper]), (1, Some(false)));
        assert_eq!(follow(&[&leaf, &namesake, &upper]), (1, Some(false)));
        assert_eq!(follow(&[&certify("www.test", None)]), (0, Some(false)));
        assert_eq!(describe(&[leaf.der().clone()], &RootCertStore::empty(), NOW_MS).unwrap().is_public, None);
    }
}
