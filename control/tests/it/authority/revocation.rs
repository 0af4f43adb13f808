//! Revocation lists outlast their entry in the operator's Secret.

use isthmus_ca::rotation::Step;
use isthmus_control::ca::{Options, RevocationSync};
use isthmus_runtime::drain::Drain;
use rustls_pki_types::{CertificateDer, pem::PemObject};

use super::{Kubernetes, Replica, TwoReplicas, crl, rotation::Behind, within};

/// Starts the revocation sync of a replica, and syncs once. Returns the number of lists before, and the sync.
async fn sync_revocations(Replica { config, ca, .. }: &Replica) -> (usize, RevocationSync) {
    let cluster = within(Kubernetes::open(config.kubernetes.as_ref().unwrap(), config, &Drain::new())).await.unwrap();
    let options = Options {
        source: Some(cluster.plugin_source()),
        shared_secret: Some(cluster.shared_secret()),
        ..Options::default()
    };
    let identity = ca.local_identity(&"spiffe://us-east.mesh.test/ns/a/sa/b".parse().unwrap(), Drain::new()).unwrap();
    let mut sync = RevocationSync::open(ca.clone(), identity, config.ca_dir()).unwrap();
    let before = sync.lists().len();
    sync.sync(&options, std::time::Instant::now()).await.unwrap();
    (before, sync)
}

/// Returns replicas of which the first has the list of a new plugin CA in force.
async fn with_list() -> TwoReplicas {
    let two = TwoReplicas::new().await;
    two.secrets.put_new_plugin_ca();
    let files = two.secrets.entries("cacerts");
    let key = rcgen::KeyPair::from_pem(str::from_utf8(&files["ca-key.pem"]).unwrap()).unwrap();
    let list = crl::revoke(&CertificateDer::from_pem_slice(&files["ca-cert.pem"]).unwrap(), &key, 2020, &[]);
    two.secrets.set_entry("cacerts", ("ca-crl.pem", Some(list.pem().unwrap().as_bytes())));
    let (before, sync) = sync_revocations(&two.replicas[0]).await;
    assert_eq!((before, sync.lists().len()), (0, 1));
    two
}

#[tokio::test]
async fn a_new_pod_starts_with_the_revocation_lists_that_the_secret_of_the_operator_has_lost() {
    let mut two = with_list().await;
    two.secrets.set_entry("cacerts", ("ca-crl.pem", None));
    two.restart_without_disk(1).await;
    let (before, sync) = sync_revocations(&two.replicas[1]).await;
    assert_eq!((before, sync.lists().len()), (1, 1));
}

#[tokio::test]
async fn a_missing_list_is_a_problem_only_until_its_authority_is_retired() {
    let mut two = with_list().await;
    let replica = &mut two.replicas[0];
    replica.rotate(false, &[]).await.unwrap();
    assert_eq!(replica.proceed(Behind::Nobody).await.0, Step::Retired);
    two.secrets.delete("cacerts");
    replica.rotate(true, &[]).await.unwrap();
    assert_eq!(replica.proceed(Behind::LocalCertificate).await.0, Step::Switched);
    assert!(sync_revocations(replica).await.1.problems()[0].contains("it is missing"));

    assert_eq!(replica.proceed(Behind::Nobody).await.0, Step::Retired);
    let (_, sync) = sync_revocations(replica).await;
    assert_eq!((sync.problems(), sync.lists().len()), (&[][..], 1));
}
