//! Which revocation lists come into force, and whom they exclude.

use std::time::SystemTime;

use isthmus_base::{
    identity::Identity,
    tls::{self, PeerRefused, VerifiedPeer},
    trust::TrustRoots,
};
use isthmus_ca::plugin::revocations::{Authorities, FILE, Revocations};
use isthmus_types::name::SpiffeId;
use rcgen::KeyPair;
use rustls_pki_types::{CertificateDer, pem::PemObject};

use crate::{
    plugin_ca::crl,
    support::{Authority, plugin_ca, read_plugin},
};

fn der(authority: &Authority) -> CertificateDer<'static> {
    CertificateDer::from_pem_slice(authority.pem.as_bytes()).unwrap()
}

fn list(authority: &Authority, year: i32, revoked: &[&CertificateDer<'_>]) -> String {
    crl::revoke(&der(authority), &KeyPair::from_pem(&authority.key).unwrap(), year, revoked).pem().unwrap()
}

/// Returns a root and two intermediates. rcgen signs no list for an authority whose usages lack `cRLSign`.
fn authorities() -> [Authority; 3] {
    let root = Authority::root(|params| params.key_usages.clear());
    let [first, second] = [(); 2].map(|()| root.intermediate(|params| params.key_usages.clear()));
    [root, first, second]
}

fn in_force(authority: &Authority, revoked: &CertificateDer<'_>) -> Revocations {
    let mut lists = Revocations::default();
    let pem = list(authority, 2020, &[revoked]);
    assert_eq!(lists.update(pem.as_bytes(), Authorities { known: &[der(authority)], signing: &[] }), []);
    lists
}

fn published(mut trust: TrustRoots, domain: &str, lists: &Revocations) -> TrustRoots {
    trust.add_revocation_lists(&domain.parse().unwrap(), &[format!("crl:{}", lists.to_base64()[0])]);
    trust
}

fn is_revoked(trust: &TrustRoots, chain: &[CertificateDer<'_>]) -> bool {
    let verified = tls::verify_chain(trust, chain, SystemTime::now());
    assert!(matches!(verified, Ok(_) | Err(PeerRefused::Revoked { .. })), "{verified:?}");
    verified.is_err()
}

#[test]
fn a_list_revokes_leaves_and_intermediates_but_nothing_of_another_cluster() {
    let ([root, signer, _], dir) = (authorities(), tempfile::tempdir().unwrap());
    let ca = plugin_ca(&dir, "east", &signer.files(&[], &root));
    let [stolen, other] =
        [(); 2].map(|()| ca.issue_local(&SpiffeId::system(ca.trust_domain(), "gateway").unwrap()).unwrap());
    let trust = published(ca.trust_roots(), "east.mesh.test", &in_force(&signer, &stolen.chain()[0]));
    assert!(is_revoked(&trust, stolen.chain()) && !is_revoked(&trust, other.chain()));

    let lists = in_force(&root, &der(&signer));
    let trust = published(ca.trust_roots(), "east.mesh.test", &lists);
    assert!(is_revoked(&trust, other.chain()));
    assert!(is_revoked(&trust, &other.chain()[..1]), "the peer leaves the intermediate out");
    assert_eq!(trust.unrevoked_roots(ca.trust_domain()).count(), 0);

    let trust = published(ca.trust_roots(), "west.mesh.test", &lists);
    assert!(!is_revoked(&trust, other.chain()), "west does not decide for others");
    assert!(is_revoked(&trust.with_local_domain(&"west.mesh.test".parse().unwrap()), other.chain()));
}

#[test]
fn an_open_connection_outlasts_the_retirement_of_its_root_but_not_its_revocation() {
    let ([root, old, new], dir) = (authorities(), tempfile::tempdir().unwrap());
    let ca = plugin_ca(&dir, "east", &old.files(&[], &root));
    let leaf = ca.issue_local(&SpiffeId::system(ca.trust_domain(), "gateway").unwrap()).unwrap();
    let identity = Identity::new(leaf.clone(), ca.trust_roots());
    let peer = VerifiedPeer::new(&identity, &leaf.chain()[..1]);
    let rotated = TrustRoots::for_domain(ca.trust_domain(), [der(&new)]);
    identity.set_trust(rotated.clone());
    assert_eq!(peer.check(), Ok(()));
    identity.set_trust(published(rotated, "east.mesh.test", &in_force(&root, &der(&old))));
    assert!(matches!(peer.check(), Err(PeerRefused::Revoked { .. })));
}

#[test]
fn a_bad_file_withdraws_nothing_and_says_why() {
    let ([root, old, signer], [impostor, ..]) = (authorities(), authorities());
    let known = [der(&root), der(&signer)];
    let before = in_force(&root, &der(&old));
    let authorities = Authorities { known: &known, signing: &known[1..] };
    let mut lists = before.clone();
    for (pem, reason) in [
        (root.pem.clone(), "X509 CRL blocks"),
        (list(&root, 2021, &[])[..100].to_owned(), "X509 CRL blocks"),
        ("-----BEGIN X509 CRL-----\nAAAA\n-----END X509 CRL-----\n".into(), "cannot be read"),
        (list(&impostor, 2021, &[]), "is not signed by"),
        (list(&root, 2019, &[]), "is older"),
        (list(&root, 2021, &[&known[1]]), "revokes the CA that signs"),
        (list(&root, 2021, &[]).repeat(500), "more than 64 KiB"),
    ] {
        let errors = lists.update(pem.as_bytes(), authorities);
        assert!(errors[0].to_string().contains(reason), "{errors:?}");
        assert_eq!(lists, before);
    }
    for (authority, stays_revoked) in [(&signer, true), (&root, false)] {
        assert_eq!(lists.update(list(authority, 2021, &[]).as_bytes(), authorities), []);
        assert_eq!(lists.revoke_any(&[der(&old)]), stays_revoked);
    }
    assert!(lists.update(b"\n", authorities).is_empty() && lists.0.is_empty());
}

#[test]
fn a_revoked_authority_cannot_be_plugged_in_again() {
    let ([root, old, signer], dir) = (authorities(), tempfile::tempdir().unwrap());
    let ca = plugin_ca(&dir, "east", &signer.files(&[], &root));
    std::fs::write(dir.path().join(FILE), in_force(&root, &der(&old)).encode().unwrap()).unwrap();
    assert!(ca.announce(&read_plugin(&old.files(&[], &root)).unwrap()).unwrap_err().to_string().contains("revoked"));
}

#[test]
fn the_list_of_a_retired_authority_stays_while_renewals_under_the_next_may_be_valid() {
    let [root, retired, signer] = authorities();
    let mut lists = in_force(&retired, &der(&root));
    let authorities = Authorities { known: &[der(&signer)], signing: &[] };
    for (year, count) in [(2020, 2), (2021, 1)] {
        assert_eq!(lists.update(list(&signer, year, &[]).as_bytes(), authorities), []);
        assert_eq!(lists.0.len(), count);
    }
}
