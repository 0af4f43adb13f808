//! Clusters whose CAs share a root, as is usual with Istio: no CA can issue for another cluster, and a CA can be
//! replaced without an interruption.

use crate::support;
use std::time::SystemTime;

use crate::support::{Authority, plugin_ca, read_plugin};
use isthmus_base::{
    identity::{Identity, Leaf},
    tls::{self, PeerRefused},
    trust::TrustRoots,
};
use isthmus_ca::{Ca, PluginCa, Settings, shared};
use isthmus_types::name::SpiffeId;
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, Issuer, KeyPair, SanType};
use rustls_pki_types::{CertificateDer, pem::PemObject};

/// Returns a certificate that the holder of `authority` forged for `id`, with the chain to the root.
fn forged_chain(authority: &Authority, id: &str) -> Vec<CertificateDer<'static>> {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let issuer = Issuer::from_ca_cert_pem(&authority.pem, KeyPair::from_pem(&authority.key).unwrap()).unwrap();
    let mut params = CertificateParams::default();
    params.subject_alt_names = vec![SanType::URI(id.try_into().unwrap())];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let leaf = params.signed_by(&key, &issuer).unwrap().der().clone();
    vec![leaf, CertificateDer::from_pem_slice(authority.pem.as_bytes()).unwrap()]
}

#[test]
fn a_ca_cannot_issue_for_another_cluster_under_the_same_root() {
    let root = Authority::root(|_| {});
    let east = root.intermediate(|_| {});
    let west = root.intermediate(|_| {});
    let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let east_ca = plugin_ca(&dirs[0], "east", &east.files(&[], &root));
    let west_ca = plugin_ca(&dirs[1], "west", &west.files(&[], &root));
    // The clusters learn each other's trust anchors, and nothing else.
    let mut known = TrustRoots::new();
    for ca in [&east_ca, &west_ca] {
        ca.roots().into_iter().for_each(|root| known.add(ca.trust_domain(), root));
    }
    let control = "spiffe://west.mesh.test/ns/isthmus-system/sa/control";
    let now = SystemTime::now();
    let forged = forged_chain(&east, control);
    let refused = tls::verify_chain(&known, &forged, now).unwrap_err();
    assert!(matches!(refused, PeerRefused::ForeignRoot { .. }), "{refused}");
    // The forger may add the other cluster's intermediate certificate, which is public.
    let mut both = forged;
    both.extend(forged_chain(&west, control).split_off(1));
    assert!(matches!(tls::verify_chain(&known, &both, now), Err(PeerRefused::ForeignRoot { .. })));
    // A pod that starts knows only the trust anchors of its own cluster.
    assert!(tls::verify_chain(&west_ca.trust_roots(), &both, now).is_err());
    // Under the root alone the forged chain would be accepted.
    let under_root = TrustRoots::from_pem(west_ca.trust_domain(), [root.pem.as_str()]);
    assert_eq!(tls::verify_chain(&under_root, &both, now).unwrap().to_string(), control);
    // A genuine chain is accepted.
    let genuine = west_ca.issue_local(&control.parse().unwrap()).unwrap();
    tls::verify_chain(&known, genuine.chain(), now).unwrap();
}

fn issue_cart_leaf(ca: &Ca) -> Leaf {
    let id = SpiffeId::new(ca.trust_domain().clone(), "shop", "cart").unwrap();
    ca.issue_local(&id).unwrap()
}

/// Returns true if a workload with the current trust anchors of `ca` accepts `leaf`.
fn is_trusted(ca: &Ca, leaf: &Leaf) -> bool {
    let known = Identity::new(issue_cart_leaf(ca), ca.trust_roots()).trust();
    tls::verify_chain(&known, leaf.chain(), SystemTime::now()).is_ok()
}

#[test]
fn a_new_signer_is_announced_first_and_the_old_one_trusted_until_its_last_leaf_expires() {
    let root = Authority::root(|_| {});
    let old = root.intermediate(|_| {});
    let new = root.intermediate(|_| {});
    let old = old.files(&[], &root);
    let new = new.files(&[], &root);
    let dir = tempfile::tempdir().unwrap();
    let ca = plugin_ca(&dir, "east", &old);
    let mut changes = ca.watch_roots();
    let early = ca.trust_roots();
    let before = issue_cart_leaf(&ca);
    let next = read_plugin(&new).unwrap();
    assert!(ca.signs_with(&read_plugin(&old).unwrap()) && !ca.signs_with(&next));
    ca.announce(&next).unwrap();
    assert!(changes.has_changed().unwrap() && changes.borrow_and_update().len() == 2);
    assert!(tls::verify_chain(&early, issue_cart_leaf(&ca).chain(), SystemTime::now()).is_ok(), "it does not sign yet");
    ca.switch_signer(next).unwrap();
    let after = issue_cart_leaf(&ca);
    assert!(tls::verify_chain(&early, after.chain(), SystemTime::now()).is_err(), "it does now");
    assert!(is_trusted(&ca, &before) && is_trusted(&ca, &after));
    // A restart keeps the trust anchors, and expired ones are removed.
    let restarted = support::plugin_ca(&dir, "east", &new);
    assert!(is_trusted(&restarted, &before) && is_trusted(&restarted, &after));
    let leaf_ttl = Settings::default().leaf_ttl;
    restarted.remove_expired_anchors(SystemTime::now() + leaf_ttl).unwrap();
    assert!(is_trusted(&restarted, &before) && is_trusted(&restarted, &after));
    restarted.remove_expired_anchors(SystemTime::now() + leaf_ttl + leaf_ttl / 12).unwrap();
    assert!(!is_trusted(&restarted, &before) && is_trusted(&restarted, &after));
}

#[test]
fn a_plugin_ca_replaces_the_self_signed_root() {
    let dir = tempfile::tempdir().unwrap();
    let mesh = "mesh.test".parse().unwrap();
    let cluster = "east".parse().unwrap();
    let self_signed = Ca::open_or_create(dir.path(), &mesh, &cluster, Settings::default()).unwrap();
    let before = issue_cart_leaf(&self_signed);
    // Directories of early releases have no list of trust anchors.
    std::fs::remove_file(dir.path().join("anchors.json")).unwrap();
    let root = Authority::root(|_| {});
    let plugin = plugin_ca(&dir, "east", &root.intermediate(|_| {}).files(&[], &root));
    assert!(is_trusted(&plugin, &before) && is_trusted(&plugin, &issue_cart_leaf(&plugin)));
    assert!(
        tls::verify_chain(&self_signed.trust_roots(), issue_cart_leaf(&plugin).chain(), SystemTime::now()).is_err()
    );
}

#[test]
fn a_new_plugin_ca_wins_over_the_stored_one_and_older_copies() {
    let root = Authority::root(|_| {});
    let hour = std::time::Duration::from_secs(3600);
    let soon = (SystemTime::now() + hour).into();
    let old = root.intermediate(|params| params.not_after = soon).files(&[], &root);
    let new = root.intermediate(|_| {}).files(&[], &root);
    let dir = tempfile::tempdir().unwrap();
    let signer_file = |ca: &Ca| ca.to_shared(SystemTime::now()).unwrap()[shared::SIGNER].clone();
    let first = plugin_ca(&dir, "east", &old);
    let before = signer_file(&first);
    let domain = first.trust_domain().clone();
    assert!(PluginCa::load(dir.path(), &domain, SystemTime::now()).unwrap().is_some());
    let expired = PluginCa::load(dir.path(), &domain, SystemTime::now() + hour * 2).err().unwrap().to_string();
    assert!(expired.contains("signing.json") && expired.contains("expired"), "{expired}");
    let after = signer_file(&plugin_ca(&dir, "east", &new));
    assert_eq!(signer_file(&plugin_ca(&dir, "east", &new)), after, "a restart changes nothing");
    assert_eq!(shared::merge_file(shared::SIGNER, &before, &after), None);
    assert_eq!(shared::merge_file(shared::SIGNER, &after, &before), Some(after));
}
