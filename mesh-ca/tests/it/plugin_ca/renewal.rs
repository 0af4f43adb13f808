//! Renewals of a plugin CA do not fill the list of trust anchors.

use std::time::{Duration, SystemTime};

use isthmus_base::tls;
use isthmus_types::name::SpiffeId;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair};
use time::OffsetDateTime;

use crate::support::{Authority, plugin_ca, read_plugin};

#[test]
fn a_renewal_replaces_its_anchor_unless_the_subject_or_a_constraint_changes() {
    let root = Authority::root(|_| {});
    let first = root.intermediate(|_| {});
    let dir = tempfile::tempdir().unwrap();
    let ca = plugin_ca(&dir, "east", &first.files(&[], &root));
    let leaf = ca.issue_local(&SpiffeId::system(ca.trust_domain(), "gateway").unwrap()).unwrap();
    let of_other_replica = ca.watch_anchors().borrow().clone();
    let renew = |change: fn(&mut CertificateParams)| {
        let renewed = root.intermediate_with_key(KeyPair::from_pem(&first.key).unwrap(), change);
        read_plugin(&renewed.files(&[], &root)).unwrap()
    };
    for _ in 0..20 {
        let renewal = renew(|_| {});
        let certificate = renewal.certificate().clone();
        ca.switch_signer(renewal).unwrap();
        ca.merge_anchors(&of_other_replica, SystemTime::now()).unwrap();
        assert_eq!(ca.roots(), [certificate]);
        tls::verify_chain(&ca.trust_roots(), leaf.chain(), SystemTime::now()).unwrap();
    }
    ca.announce(&renew(|params| params.distinguished_name.push(DnType::CommonName, "Other"))).unwrap();
    ca.announce(&renew(|params| params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0)))).unwrap();
    assert_eq!(ca.roots().len(), 3);
}

#[test]
fn an_authority_that_lives_for_an_hour_takes_no_anchor_for_a_day() {
    let hour = Duration::from_secs(3600);
    let root = Authority::root(|_| {});
    let short_lived = root.intermediate(|params| params.not_after = OffsetDateTime::now_utc() + hour);
    let dir = tempfile::tempdir().unwrap();
    let ca = plugin_ca(&dir, "east", &short_lived.files(&[], &root));
    ca.switch_signer(read_plugin(&root.intermediate(|_| {}).files(&[], &root)).unwrap()).unwrap();
    assert_eq!(ca.roots().len(), 2);
    ca.remove_expired_anchors(SystemTime::now() + 2 * hour).unwrap();
    assert_eq!(ca.roots().len(), 1);
}
