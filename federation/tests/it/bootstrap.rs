//! A member starts a mesh, and its process may end at any point of that.

use std::{path::Path, sync::Arc};

use isthmus_base::{
    drain::Drain,
    identity::{Identity, Leaf},
    trust::TrustRoots,
};
use isthmus_federation::{
    Config, Error, Timing,
    member::Member,
    raft::{log::Log, state_machine::StateMachine},
};
use isthmus_wire::signing::FederationKey;
use rcgen::{CertificateParams, KeyPair, SanType};

const NAME: &str = "spiffe://us-east.mesh.local/ns/isthmus-system/sa/federation";

fn identity() -> Identity {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut params = CertificateParams::default();
    params.subject_alt_names = vec![SanType::URI(NAME.try_into().unwrap())];
    let certificate = params.self_signed(&key).unwrap().der().clone();
    let trust = TrustRoots::for_domain(&"us-east.mesh.local".parse().unwrap(), [certificate.clone()]);
    Identity::new(Leaf::new(vec![certificate], &key.serialize_der()).unwrap(), trust)
}

async fn open(state_dir: &Path, key: &[u8]) -> Result<Arc<Member>, Error> {
    let common = serde_json::json!({
        "mesh": "mesh.local", "cluster": "us-east", "locality": { "region": "us-east", "zone": "us-east-a" },
        "name": "federation", "address": "127.0.0.1", "state_dir": state_dir,
    });
    let config = Config {
        common: serde_json::from_value(common).unwrap(),
        federation_key: state_dir.join("federation.key"),
        advertise: vec![],
        learner: false,
        fleet: Default::default(),
        timing: Timing { heartbeat_ms: 50, election_min_ms: 150, election_max_ms: 300 },
    };
    Member::open(config, identity(), FederationKey::from_pkcs8(key).unwrap(), Drain::new()).await
}

fn members(member: &Member) -> Vec<String> {
    member.store.members().into_iter().map(|record| record.cluster).collect()
}

#[tokio::test]
async fn a_bootstrap_that_was_interrupted_is_finished_when_the_member_starts_again() {
    let key = FederationKey::generate_pkcs8().unwrap();
    let whole = tempfile::tempdir().unwrap();
    let interrupted = tempfile::tempdir().unwrap();
    let first = open(whole.path(), &key).await.unwrap();
    first.bootstrap().await.unwrap();

    // The process ended after it stored its identity, before the first log entry.
    std::fs::copy(whole.path().join("member.json"), interrupted.path().join("member.json")).unwrap();
    drop(Log::open(&interrupted.path().join("log.redb"), true).unwrap());
    let (events, _) = tokio::sync::mpsc::unbounded_channel();
    drop(StateMachine::open(&interrupted.path().join("state.redb"), vec![], events).unwrap());

    let member = open(interrupted.path(), &key).await.unwrap();
    let status = member.status();
    assert_eq!((status.leader.as_str(), status.applied), ("us-east", first.status().applied), "{status:?}");
    assert_eq!(members(&member), ["us-east"]);
    let refusal = member.bootstrap().await.unwrap_err();
    assert!(refusal.error.contains("already belongs to mesh mesh.local"), "{refusal}");
}

#[tokio::test]
async fn of_two_bootstraps_at_once_one_starts_the_mesh() {
    let folder = tempfile::tempdir().unwrap();
    let member = open(folder.path(), &FederationKey::generate_pkcs8().unwrap()).await.unwrap();
    let (first, second) = tokio::join!(member.bootstrap(), member.bootstrap());
    first.unwrap();
    assert!(second.unwrap_err().error.contains("already belongs to mesh"));
}

#[tokio::test]
async fn a_state_directory_that_another_member_uses_is_left_alone() {
    let folder = tempfile::tempdir().unwrap();
    let key = FederationKey::generate_pkcs8().unwrap();
    let first = open(folder.path(), &key).await.unwrap();
    let second = open(folder.path(), &key).await.unwrap();
    first.bootstrap().await.unwrap();
    let stored = std::fs::read(folder.path().join("member.json")).unwrap();
    let refusal = second.bootstrap().await.unwrap_err();
    assert!(refusal.error.contains("in use by another process"), "{refusal}");
    assert!(std::fs::read(folder.path().join("member.json")).unwrap() == stored, "the identity is still the first one");
    let error = open(folder.path(), &key).await.err().expect("it is still in use");
    assert!(matches!(error, Error::InUse { .. }), "{error}");
}
