//! Two replicas of control and their CA, over a shared Secret. Whatever happens to the Secret and the replicas, and in
//! any order, the clients of both accept each certificate that either has issued. The API server is a fake that only
//! stores Secrets.

use crate::crl;
mod revocation;
mod rotation;

use std::time::{Duration, SystemTime};

use crate::support::{
    TestCluster,
    secrets::{Entries, Secrets},
    within,
};
use isthmus_ca::{Ca, shared};
use isthmus_control::{
    Config,
    ca::{Authority, CaSync, Rotation},
    kubernetes::Kubernetes,
};
use isthmus_kubernetes::events::Event;
use isthmus_runtime::{drain::Drain, identity::Leaf, tls};
use parking_lot::Mutex;
use tokio::sync::mpsc;

const CA: &str = "isthmus-ca";

/// One replica with its CA.
struct Replica {
    config: Config,
    ca: Ca,
    ca_sync: CaSync,
    ca_status: std::sync::Arc<Mutex<isthmus_control::api::CaStatus>>,
    events: mpsc::Receiver<Event>,
}

impl Replica {
    /// Starts like control does. Announcements take no time, so that only syncs matter.
    async fn open(config: Config) -> Self {
        let api_server = config.kubernetes.as_ref().unwrap();
        let cluster = within(Kubernetes::open(api_server, &config, &Drain::new())).await.unwrap();
        let authority = Authority::open(&config, cluster.plugin_ca(&config).unwrap()).unwrap();
        let (event_sender, events) = mpsc::channel(8);
        let rotation = Rotation::new(cluster.plugin_source(), authority.ca(), Duration::ZERO, Some(event_sender));
        let ca_status = rotation.status();
        let ca_sync = CaSync::new(authority.ca(), Some(cluster.shared_secret()), Some(rotation));
        Self { ca: authority.ca(), config, ca_sync, ca_status, events }
    }

    async fn sync(&mut self) {
        within(self.ca_sync.sync()).await;
    }

    fn certificate(&self) -> Leaf {
        self.ca.issue_local(&"spiffe://us-east.mesh.test/ns/shop/sa/cart".parse().unwrap()).unwrap()
    }

    fn trusts(&self, certificate: &Leaf) -> bool {
        tls::verify_chain(&self.ca.trust_roots(), certificate.chain(), SystemTime::now()).is_ok()
    }

    fn signing_certificate(&self) -> Vec<u8> {
        self.ca.roots()[0].to_vec()
    }
}

struct TwoReplicas {
    _cluster: TestCluster,
    secrets: Secrets,
    replicas: Vec<Replica>,
    /// All certificates that were ever issued. None has expired.
    certificates: Vec<Leaf>,
}

impl TwoReplicas {
    /// Starts two replicas, one after the other.
    async fn new() -> Self {
        let cluster = TestCluster::new(191);
        let (secrets, api_server) = Secrets::serve(&cluster.path("kubeconfig")).await;
        let config = |number: usize| {
            let mut config = Config { config_dir: None, kubernetes: Some(api_server.clone()), ..cluster.config() };
            config.common.state_dir = cluster.path(&format!("replica-{number}"));
            config.federation_key = None;
            config
        };
        let replicas = vec![Replica::open(config(1)).await, Replica::open(config(2)).await];
        Self { _cluster: cluster, secrets, replicas, certificates: vec![] }
    }

    /// Syncs one replica, and sends its trust anchors to the other one, as replicas do beside the Secret.
    async fn sync(&mut self, number: usize) {
        self.replicas[number].sync().await;
        self.share_trust(number);
        self.assert_all_certificates_trusted();
    }

    fn share_trust(&self, number: usize) {
        let anchors = self.replicas[number].ca.watch_anchors().borrow().clone();
        for replica in &self.replicas {
            replica.ca.merge_anchors(&anchors, SystemTime::now()).unwrap();
        }
    }

    /// Checks that both replicas accept all certificates.
    fn assert_all_certificates_trusted(&mut self) {
        self.certificates.extend(self.replicas.iter().map(Replica::certificate));
        for (number, replica) in self.replicas.iter().enumerate() {
            for (index, certificate) in self.certificates.iter().enumerate() {
                assert!(
                    replica.trusts(certificate),
                    "replica {number} does not trust certificate {index} of {}",
                    self.certificates.len()
                );
            }
        }
    }

    /// Replaces a replica by a new pod, which gets the trust anchors of the other one.
    async fn replace_replica(&mut self, number: usize) {
        self.restart_without_disk(number).await;
        self.share_trust(1 - number);
        self.assert_all_certificates_trusted();
    }

    async fn restart_without_disk(&mut self, number: usize) {
        let config = self.replicas[number].config.clone();
        std::fs::remove_dir_all(&config.common.state_dir).unwrap();
        self.replicas[number] = Replica::open(config).await;
    }

    fn secret(&self) -> Entries {
        self.secrets.entries(CA)
    }
}

#[tokio::test]
async fn certificates_of_both_replicas_stay_trusted_through_three_ca_rotations() {
    let mut fixture = TwoReplicas::new().await;
    let self_signed_root = fixture.replicas[0].signing_certificate();
    assert_eq!(fixture.replicas[1].signing_certificate(), self_signed_root);
    for _ in 0..3 {
        let before = fixture.replicas[0].signing_certificate();
        fixture.secrets.put_new_plugin_ca();
        fixture.sync(0).await;
        assert!(fixture.replicas[0].ca_status.lock().announced);
        // The other replica has not synced yet, and its successor finds only the new CA in `cacerts`. Both keep signing
        // with the old one.
        assert_eq!(fixture.replicas[1].signing_certificate(), before);
        fixture.replace_replica(1).await;
        assert_eq!(fixture.replicas[1].signing_certificate(), before);
        fixture.sync(0).await;
        assert_ne!(fixture.replicas[0].signing_certificate(), before);
        fixture.sync(1).await;
        assert_eq!(fixture.replicas[1].signing_certificate(), fixture.replicas[0].signing_certificate());
        assert!(fixture.replicas.iter().all(|replica| replica.ca_status.lock().signing));
        let writes = fixture.secrets.writes();
        fixture.sync(0).await;
        fixture.sync(1).await;
        assert_eq!(fixture.secrets.writes(), writes, "both have the same state, so neither writes");
    }
    assert_eq!(fixture.replicas[0].ca.roots().len(), 4);
}

#[tokio::test]
async fn random_syncs_replacements_and_secret_restores_keep_all_certificates_trusted() {
    for seed in 0..12 {
        println!("seed {seed}");
        let (mut fixture, mut random) = (TwoReplicas::new().await, fastrand::Rng::with_seed(seed));
        let mut backup = fixture.secret();
        for _ in 0..24 {
            let number = random.usize(0..2);
            match random.u8(0..12) {
                0 => fixture.secrets.put_new_plugin_ca(),
                1 => fixture.replace_replica(number).await,
                2 => backup = fixture.secret(),
                3 => fixture.secrets.put_all(CA, &backup),
                4 => fixture.secrets.replace_before_next_write(CA, fixture.secret()),
                5 if fixture.secrets.names().contains(&"cacerts".to_owned()) => {
                    fixture.secrets.set_entry("cacerts", ("ca-key.pem", Some(b"cut")))
                }
                _ => fixture.sync(number).await,
            }
        }
        for number in [0, 1, 0, 1, 0, 1] {
            fixture.sync(number).await;
        }
        assert_eq!(fixture.replicas[0].signing_certificate(), fixture.replicas[1].signing_certificate());
        assert_eq!(fixture.replicas[0].ca.roots(), fixture.replicas[1].ca.roots());
    }
}

#[tokio::test]
async fn a_replica_without_an_api_server_learns_roots_from_its_peer_and_reverts_nothing_later() {
    let mut fixture = TwoReplicas::new().await;
    let self_signed_root = fixture.replicas[0].signing_certificate();
    fixture.secrets.put_new_plugin_ca();
    for _ in 0..2 {
        fixture.sync(0).await;
    }
    let plugin_ca = fixture.replicas[0].signing_certificate();
    fixture.secrets.set_unavailable(true);
    fixture.sync(1).await;
    assert_eq!(fixture.replicas[1].signing_certificate(), self_signed_root, "it keeps its signer");
    assert!(fixture.replicas[1].trusts(&fixture.replicas[0].certificate()));
    fixture.secrets.set_unavailable(false);
    let before = fixture.secret();
    fixture.sync(1).await;
    assert_eq!(fixture.replicas[1].signing_certificate(), plugin_ca);
    assert_eq!(fixture.secret()[shared::SIGNER], before[shared::SIGNER]);
}

#[tokio::test]
async fn a_deleted_secret_is_restored_and_a_recreated_one_invalidates_no_certificate() {
    let mut fixture = TwoReplicas::new().await;
    fixture.assert_all_certificates_trusted();
    let before = fixture.secret();
    fixture.secrets.delete(CA);
    fixture.sync(0).await;
    assert_eq!(fixture.secret()[shared::ROOT], before[shared::ROOT]);
    // A new replica writes the Secret before the others. There are two CAs until all sign with the one in the Secret.
    fixture.secrets.delete(CA);
    fixture.restart_without_disk(1).await;
    assert_ne!(fixture.replicas[1].signing_certificate(), fixture.replicas[0].signing_certificate());
    fixture.share_trust(0);
    fixture.share_trust(1);
    fixture.assert_all_certificates_trusted();
    fixture.sync(0).await;
    assert_eq!(fixture.replicas[1].signing_certificate(), fixture.replicas[0].signing_certificate());
    fixture.sync(1).await;
}

#[tokio::test]
async fn a_write_conflict_is_retried_and_a_restored_old_secret_changes_nothing() {
    let mut fixture = TwoReplicas::new().await;
    let initial = fixture.secret();
    for _ in 0..2 {
        let before = fixture.secret();
        fixture.secrets.put_new_plugin_ca();
        fixture.sync(0).await;
        fixture.secrets.replace_before_next_write(CA, fixture.secret());
        fixture.sync(0).await;
        assert_ne!(fixture.secret().get(shared::SIGNER), before.get(shared::SIGNER), "the new signer is in the Secret");
        fixture.sync(1).await;
        let (signer, current) = (fixture.replicas[0].signing_certificate(), fixture.secret());
        for older in [before, initial.clone()] {
            fixture.secrets.put_all(CA, &older);
            for number in [0, 1] {
                fixture.sync(number).await;
                assert_eq!(fixture.replicas[number].signing_certificate(), signer);
            }
            assert_eq!(fixture.secret(), current);
        }
    }
}

#[tokio::test]
async fn both_replicas_reject_an_invalid_ca_with_an_event_and_keep_signing() {
    let mut fixture = TwoReplicas::new().await;
    fixture.secrets.put_new_plugin_ca();
    for number in [0, 0, 1] {
        fixture.sync(number).await;
    }
    let (signer, valid) = (fixture.replicas[0].signing_certificate(), fixture.secrets.entries("cacerts"));
    fixture.secrets.set_entry("cacerts", ("ca-key.pem", Some(b"garbage")));
    let expected_error = "Secret isthmus-system/cacerts, entry ca-key.pem: it contains no private key";
    for number in [0, 1] {
        fixture.sync(number).await;
        let replica = &mut fixture.replicas[number];
        assert!(replica.ca_status.lock().error.as_ref().unwrap().starts_with(expected_error));
        let event = replica.events.try_recv().unwrap();
        assert_eq!((event.regarding.kind.as_str(), event.regarding.name.as_str()), ("Secret", "cacerts"));
        assert!(
            event.note.starts_with(expected_error)
                && event.note.ends_with("(the previous certificate authority keeps signing)"),
            "{}",
            event.note
        );
        assert_eq!(replica.signing_certificate(), signer);
    }
    fixture.sync(0).await;
    assert!(fixture.replicas[0].events.try_recv().is_err(), "the Event is written once");
    fixture.replace_replica(1).await;
    assert_eq!(fixture.replicas[1].signing_certificate(), signer);
    fixture.secrets.put_all("cacerts", &valid);
    for number in [0, 1] {
        fixture.sync(number).await;
        assert!(fixture.replicas[number].ca_status.lock().signing);
    }
    fixture.secrets.delete("cacerts");
    fixture.sync(0).await;
    assert!(
        fixture.replicas[0].ca_status.lock().error.as_ref().unwrap().contains("there is no certificate authority in")
    );
    assert_eq!(fixture.replicas[0].signing_certificate(), signer);
}

#[tokio::test]
async fn gateway_credential_keys_are_created_once_for_both_replicas() {
    let mut fixture = TwoReplicas::new().await;
    let week = SystemTime::now() + Duration::from_secs(8 * 24 * 3600);
    let proposed = [0, 1].map(|number| fixture.replicas[number].ca.to_shared(week).unwrap());
    assert_ne!(proposed[0][shared::CREDENTIAL_KEYS], proposed[1][shared::CREDENTIAL_KEYS]);
    // The proposal of the first replica is in the Secret. That of the second was never written and does not count.
    fixture.secrets.put_all(CA, &proposed[0]);
    for number in [0, 1] {
        fixture.sync(number).await;
        let proposal = fixture.replicas[number].ca.to_shared(week).unwrap();
        assert_eq!(proposal[shared::CREDENTIAL_KEYS], proposed[0][shared::CREDENTIAL_KEYS]);
    }
}
