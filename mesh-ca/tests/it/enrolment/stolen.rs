//! A revocation ends a stolen certificate with all its renewals, and the rightful process enrols again.

use std::time::{Duration, SystemTime};

use base64::{Engine, engine::general_purpose::STANDARD};
use isthmus_base::{
    enrolment::enrol,
    grpc,
    identity::{Identity, Leaf},
    tls::{self, AllowedPeers, PeerRefused},
};
use isthmus_ca::plugin::KEY;
use isthmus_wire::identity::{IssueRequest, certificate_authority_client::CertificateAuthorityClient};
use rcgen::{CertificateParams, KeyPair};

use super::{Cluster, DAY, within_a_minute};
use crate::{
    crl,
    support::{Authority, read_plugin},
};

impl Cluster {
    /// Asks for a certificate with no other proof than this one.
    async fn renew(&self, leaf: &Leaf) -> Option<Leaf> {
        let identity = Identity::new(leaf.clone(), self.ca.trust_roots());
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let csr = CertificateParams::default().serialize_request(&key).unwrap().der().to_vec();
        let mut client = CertificateAuthorityClient::new(grpc::channel(&identity, self.address, AllowedPeers::Any));
        let answer = client.issue(IssueRequest { csr, ..IssueRequest::default() }).await.ok()?.into_inner();
        Some(Leaf::new(answer.chain.into_iter().map(Into::into).collect(), &key.serialize_der()).unwrap())
    }

    fn replace_ca(&self) {
        let root = Authority::root(|params| params.key_usages.clear());
        self.ca.switch_signer(read_plugin(&root.files(&[], &root)).unwrap()).unwrap();
        self.control.set_trust(self.ca.trust_roots());
    }

    fn revoke(&self, leaf: &Leaf) {
        let key = KeyPair::from_pem(str::from_utf8(&self.ca.plugin_files().unwrap()[KEY]).unwrap()).unwrap();
        let list = crl::revoke(&self.ca.roots()[0], &key, 2020, &[&leaf.chain()[0]]);
        let mut trust = self.ca.trust_roots();
        trust.add_revocation_lists(self.ca.trust_domain(), &[format!("crl:{}", STANDARD.encode(list.der()))]);
        self.control.set_trust(trust);
    }

    fn is_revoked(&self, leaf: &Leaf) -> bool {
        matches!(
            tls::verify_chain(&self.control.trust(), leaf.chain(), SystemTime::now()),
            Err(PeerRefused::Revoked { .. })
        )
    }
}

#[tokio::test]
async fn revoking_any_certificate_of_a_lineage_ends_all_others_also_under_another_ca() {
    let cluster = Cluster::new(DAY);
    let stolen = cluster.ca.issue_local(&cluster.id("shop", "cart")).unwrap();
    let other_replica = cluster.ca.issue_local(&cluster.id("shop", "cart")).unwrap();
    let of_owner = cluster.renew(&stolen).await.unwrap();
    let of_thief = cluster.renew(&stolen).await.unwrap();
    cluster.replace_ca();
    let under_next_ca = cluster.renew(&of_thief).await.unwrap();
    let lineage = [stolen, of_owner, of_thief, under_next_ca];
    for named in &lineage {
        cluster.revoke(named);
        for leaf in &lineage {
            assert!(cluster.is_revoked(leaf) && cluster.renew(leaf).await.is_none());
        }
        assert!(!cluster.is_revoked(&cluster.renew(&other_replica).await.unwrap()));
    }
}

#[tokio::test]
async fn a_process_that_has_missed_its_revocation_enrols_again() {
    let cluster = Cluster::new(DAY);
    cluster.replace_ca();
    let common = cluster.common("shop", "cart", DAY);
    let identity = within_a_minute("the enrolment", enrol(&common, &cluster.drain)).await.unwrap();
    cluster.revoke(&identity.leaf());
    assert!(cluster.is_revoked(&identity.leaf()));
    let mut reconnects = tokio::time::interval(Duration::from_millis(100));
    within_a_minute("a new lineage", async {
        while cluster.is_revoked(&identity.leaf()) {
            identity.report_control_failure();
            reconnects.tick().await;
        }
    })
    .await;
}
