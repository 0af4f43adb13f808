//! The limits of shared tokens, on the replicated state alone.

use isthmus_wire::{federation::SignedMembershipChange, signing::FederationKey};
use prost::Message;

use super::*;
use crate::state::{Blob, Command, CommandResponse, MembershipChange};

/// A mesh whose first cluster, hub, issues all tokens.
struct Mesh {
    state: State,
    key: FederationKey,
}

fn new_key() -> FederationKey {
    FederationKey::from_pkcs8(&FederationKey::generate_pkcs8().unwrap()).unwrap()
}

impl Mesh {
    fn new() -> Self {
        let mut mesh = Self { state: State::default(), key: new_key() };
        let record = Blob(mesh.record("hub", &mesh.key).encode_to_vec());
        mesh.apply(Command::Bootstrap { mesh: "mesh".into(), record });
        mesh
    }

    fn apply(&mut self, command: Command) {
        assert_eq!(self.state.apply(command).0, CommandResponse::Applied);
    }

    fn change(&mut self, change: &MembershipChange) {
        self.apply(change.sign("mesh", "hub", &self.key));
    }

    fn record(&self, cluster: &str, key: &FederationKey) -> MemberRecord {
        let mut record = MemberRecord {
            cluster: cluster.into(),
            federation_key: key.public(),
            raft_id: self.state.next_raft_id(),
            issuer: "hub".into(),
            trust_domain: format!("{cluster}.mesh"),
            ..MemberRecord::default()
        };
        self.key.countersign_record(&mut record);
        record
    }

    /// Returns the command for a token that expires at 100. All tokens have the same secret.
    fn token(&self, id: &str, clusters: &str, max_clusters: u32) -> Command {
        let hash = token::hash_shared_secret(b"secret");
        let token = SharedToken {
            id: id.into(),
            hash,
            clusters: clusters.into(),
            max_clusters,
            expires: 100,
            is_configured: true,
        };
        token.sign("mesh", "hub", &self.key)
    }

    fn admit(&mut self, id: &str, cluster: &str) -> FederationKey {
        let key = new_key();
        assert_eq!(self.check(id, cluster, &key, 0), Ok(Claim::SharedToken));
        let id = format!("{id}/{cluster}");
        self.change(&MembershipChange::IssueToken {
            id: id.clone(),
            cluster: cluster.into(),
            hash: Blob(vec![]),
            expires: 0,
        });
        self.apply(Command::Join { token: id, record: Blob(self.record(cluster, &key).encode_to_vec()) });
        key
    }

    fn check(&self, id: &str, cluster: &str, key: &FederationKey, now: u64) -> Result<Claim, String> {
        let mut request = JoinRequest {
            mesh: "mesh".into(),
            cluster: cluster.into(),
            token_id: id.into(),
            secret: b"secret".to_vec(),
            federation_key: key.public(),
            trust_domain: format!("{cluster}.mesh"),
            knows_generations: true,
            ..JoinRequest::default()
        };
        key.sign_join_request(&mut request);
        check_claim(&self.state, "hub", "mesh", &request, now).map_err(|refusal| refusal.error)
    }

    fn refusal(&self, id: &str, cluster: &str) -> String {
        self.check(id, cluster, &new_key(), 0).unwrap_err()
    }
}

#[test]
fn names_number_and_time_limit_new_clusters_and_a_known_name_needs_its_key() {
    let mut mesh = Mesh::new();
    mesh.apply(mesh.token("t", "shop-*", 1));
    assert!(mesh.refusal("t", "lab").contains("is for shop-*, not for lab"));
    assert!(mesh.check("t", "shop-1", &new_key(), 101).unwrap_err().contains("has expired"));
    let key = mesh.admit("t", "shop-1");
    assert!(mesh.refusal("t", "shop-2").contains("as many clusters as it may"));
    assert!(mesh.refusal("t", "shop-1").contains("another federation key"));
    assert!(matches!(mesh.check("t", "shop-1", &key, 101), Ok(Claim::Member(_))));
    mesh.change(&MembershipChange::Eject { cluster: "shop-1".into(), key: Blob(key.public()) });
    assert!(mesh.check("t", "shop-1", &key, 0).unwrap_err().contains("was ejected"));
    assert!(mesh.refusal("t", "shop-1").contains("was ejected"));
}

#[test]
fn uses_and_a_revocation_outlast_new_limits_and_a_restore() {
    let mut mesh = Mesh::new();
    mesh.apply(mesh.token("first", "*", 1));
    mesh.admit("first", "lab");
    mesh.apply(mesh.token("second", "shop-*", 2));
    assert!(mesh.refusal("first", "lab-2").contains("is for shop-*"));
    mesh.admit("second", "shop-1");
    let listed = mesh.state.list_tokens(0);
    assert_eq!((listed.len(), listed[0].admitted, listed[0].state.as_str()), (1, 2, "used"));

    mesh.change(&MembershipChange::revoke_token("second", "shop-*", "ana"));
    let record = mesh.record("hub", &mesh.key);
    mesh.state.begin_generation(record, "restored".into(), &mesh.key).unwrap();
    mesh.apply(mesh.token("third", "shop-*", 9));
    mesh.state = State::from_history(mesh.state.membership_history()).unwrap();
    assert_eq!(mesh.state.admitted_by("third"), 2);
    assert!(mesh.refusal("third", "shop-2").contains("was revoked"));
}

#[test]
fn a_token_whose_limits_are_not_the_signed_ones_admits_nobody() {
    let mut mesh = Mesh::new();
    let Command::ChangeMembership { change } = mesh.token("t", "lab", 1) else { panic!("a token is a change") };
    let mut signed = SignedMembershipChange::decode(change.0.as_slice()).unwrap();
    signed.sharing.as_mut().unwrap().max_clusters = 2;
    mesh.apply(Command::ChangeMembership { change: Blob(signed.encode_to_vec()) });
    assert!(mesh.refusal("t", "lab").contains("secret is wrong"));
}

#[test]
fn a_full_mesh_admits_only_its_members_until_one_is_ejected() {
    let mut mesh = Mesh::new();
    mesh.apply(mesh.token("t", "*", MAX_CLUSTERS));
    let keys: Vec<_> = (1..MAX_CLUSTERS).map(|number| mesh.admit("t", &format!("shop-{number}"))).collect();
    assert!(mesh.refusal("t", "lab").contains("the largest supported mesh"));
    assert!(mesh.check("t", "shop-1", &keys[0], 0).is_ok());
    mesh.change(&MembershipChange::Eject { cluster: "shop-1".into(), key: Blob(keys[0].public()) });
    mesh.admit("t", "lab");
}

#[test]
fn a_pruned_mesh_keeps_its_join_secret_and_used_shared_tokens_and_refuses_earlier_releases() {
    let mut mesh = Mesh::new();
    mesh.apply(mesh.token("secret", "lab-*", 9));
    for id in ["used", "unused"] {
        let hash = token::hash_shared_secret(if id == "used" { b"secret" } else { b"other!" });
        let token = SharedToken {
            id: id.into(),
            hash,
            clusters: "shop-*".into(),
            max_clusters: 9,
            expires: 100,
            is_configured: false,
        };
        mesh.apply(token.sign("mesh", "hub", &mesh.key));
    }
    mesh.admit("used", "shop-1");
    let pruning = crate::state::internal::Pruning::new(200, mesh.state.next_raft_id());
    mesh.apply(pruning.sign("mesh", "hub", &mesh.key));
    assert_eq!(["secret", "used", "unused"].map(|id| mesh.state.token(id).is_some()), [true, true, false]);
    assert_eq!(mesh.state.admitted_by("used"), 1);
    assert!(mesh.refusal("used", "shop-2").contains("cannot verify"));
}
