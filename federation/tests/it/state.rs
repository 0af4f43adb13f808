//! The replicated state accepts only what its author signed, and each token admits one key.

mod compat;
mod extensions;
mod pending;
mod pruning;
mod repair;
mod rotation;
mod takeovers;

use isthmus_federation::{
    join::internal::check_claim,
    state::{Blob, Command, CommandResponse, Generation, MembershipChange, State},
    token,
};
use isthmus_types::statement::{ClusterInfo, Content};
use isthmus_wire::{
    federation::{JoinRequest, MemberRecord, SignedStatement},
    signing::FederationKey,
};
use prost::Message;

struct Cluster {
    name: &'static str,
    key: FederationKey,
}

impl Cluster {
    fn new(name: &'static str) -> Self {
        Self { name, key: FederationKey::from_pkcs8(&FederationKey::generate_pkcs8().unwrap()).unwrap() }
    }

    fn record(&self, issuer: &Self, raft_id: u64) -> Blob {
        let mut record = MemberRecord {
            cluster: self.name.into(),
            federation_key: self.key.public(),
            raft_id,
            issuer: issuer.name.into(),
            trust_domain: format!("{}.mesh", self.name),
            operator: issuer.name == self.name,
            ..MemberRecord::default()
        };
        issuer.key.countersign_record(&mut record);
        Blob(record.encode_to_vec())
    }

    fn signs(&self, change: &MembershipChange) -> Command {
        change.sign("mesh", self.name, &self.key)
    }

    fn ejection_of(&self, other: &Self) -> Command {
        self.signs(&MembershipChange::Eject { cluster: other.name.into(), key: Blob(other.key.public()) })
    }

    fn operators_change(&self, clusters: &[&str], generation: u64) -> Command {
        let clusters = clusters.iter().map(ToString::to_string).collect();
        self.signs(&MembershipChange::SetOperators { clusters, generation })
    }

    fn statement(&self, signer: &Self, region: &str, number: u64) -> Command {
        let content = Content::ClusterInfo(ClusterInfo { region: region.into(), ..ClusterInfo::default() });
        let mut statement = SignedStatement {
            mesh: "mesh".into(),
            cluster: self.name.into(),
            key: content.key(),
            epoch: 1,
            number,
            content: serde_json::to_vec(&content).unwrap(),
            ..SignedStatement::default()
        };
        signer.key.sign(&mut statement);
        Command::Statements { statements: vec![Blob(statement.encode_to_vec())] }
    }
}

fn bootstrapped(east: &Cluster) -> State {
    let mut state = State::default();
    let (response, _) = state.apply(Command::Bootstrap { mesh: "mesh".into(), record: east.record(east, 1) });
    assert_eq!(response, CommandResponse::Applied);
    state
}

fn token(id: &str, cluster: &str) -> MembershipChange {
    MembershipChange::IssueToken {
        id: id.into(),
        cluster: cluster.into(),
        hash: token::hash_secret(b"secret"),
        expires: u64::MAX,
    }
}

fn token_for(state: &mut State, issuer: &Cluster, cluster: &str, id: &str) {
    assert_eq!(state.apply(issuer.signs(&token(id, cluster))).0, CommandResponse::Applied);
}

fn join(state: &mut State, id: &str, record: Blob) -> CommandResponse {
    state.apply(Command::Join { token: id.into(), record }).0
}

fn assert_refused(response: &CommandResponse, text: &str) {
    assert!(
        matches!(response, CommandResponse::Refused(reason) if reason.contains(text)),
        "{response:?} does not contain {text:?}"
    );
}

fn regions(state: &State, cluster: &str) -> Vec<String> {
    let region = |statement: SignedStatement| match serde_json::from_slice(&statement.content).unwrap() {
        Content::ClusterInfo(info) => info.region,
        other => panic!("{other:?}"),
    };
    state.active_statements().filter(|statement| statement.cluster == cluster).map(region).collect()
}

#[test]
fn a_token_admits_one_key_and_that_key_may_retry() {
    let east = Cluster::new("east");
    let west = Cluster::new("west");
    let thief = Cluster::new("west");
    let mut state = bootstrapped(&east);
    token_for(&mut state, &east, "west", "t");
    assert_refused(&join(&mut state, "unknown", west.record(&east, 2)), "not known");
    assert_refused(&join(&mut state, "t", Cluster::new("north").record(&east, 2)), "for cluster west");
    assert_refused(&join(&mut state, "t", west.record(&west, 2)), "issued by");
    assert_eq!(join(&mut state, "t", west.record(&east, 2)), CommandResponse::Applied);
    assert_eq!(
        join(&mut state, "t", west.record(&east, 2)),
        CommandResponse::Applied,
        "the response may have been lost"
    );
    assert_refused(&join(&mut state, "t", thief.record(&east, 3)), "used already");
    assert_eq!(state.member("west").unwrap().federation_key, west.key.public());
}

#[test]
fn a_join_entry_that_the_issuer_did_not_countersign_changes_nothing() {
    let east = Cluster::new("east");
    let west = Cluster::new("west");
    let other = Cluster::new("east");
    let mut state = bootstrapped(&east);
    token_for(&mut state, &east, "west", "t");
    assert_refused(&join(&mut state, "t", west.record(&other, 2)), "not signed");
    assert!(state.member("west").is_none());
}

#[test]
fn a_statement_signed_by_another_cluster_is_ignored() {
    let east = Cluster::new("east");
    let west = Cluster::new("west");
    let mut state = bootstrapped(&east);
    token_for(&mut state, &east, "west", "t");
    join(&mut state, "t", west.record(&east, 2));
    state.apply(west.statement(&east, "forged", 9));
    assert!(regions(&state, "west").is_empty());
    state.apply(west.statement(&west, "new", 2));
    state.apply(west.statement(&west, "old", 1));
    assert_eq!(regions(&state, "west"), ["new"], "an older version is ignored");
    state.apply(Cluster::new("north").statement(&east, "unknown cluster", 1));
    assert!(regions(&state, "north").is_empty());
}

#[test]
fn a_reinstalled_cluster_starts_over_and_its_old_key_is_ignored() {
    let east = Cluster::new("east");
    let before = Cluster::new("west");
    let after = Cluster::new("west");
    let mut state = bootstrapped(&east);
    token_for(&mut state, &east, "west", "first");
    join(&mut state, "first", before.record(&east, 2));
    state.apply(before.statement(&before, "before", 100));
    token_for(&mut state, &east, "west", "second");
    assert_refused(&join(&mut state, "second", after.record(&east, 2)), "raft id");
    assert_eq!(join(&mut state, "second", after.record(&east, 3)), CommandResponse::Applied);
    state.apply(after.statement(&after, "after", 1));
    state.apply(before.statement(&before, "before", 101));
    assert_eq!(regions(&state, "west"), ["after"]);
}

/// Returns the state of a mesh that `east` started and `west` joined. `west` has published a statement.
fn east_and_west(east: &Cluster, west: &Cluster) -> State {
    let mut state = bootstrapped(east);
    token_for(&mut state, east, "west", "t");
    assert_eq!(join(&mut state, "t", west.record(east, 2)), CommandResponse::Applied);
    state.apply(west.statement(west, "west", 1));
    state
}

#[test]
fn only_operators_eject_and_an_ejected_key_never_rejoins() {
    let east = Cluster::new("east");
    let west = Cluster::new("west");
    let mut state = east_and_west(&east, &west);
    assert_refused(&state.apply(west.ejection_of(&east)).0, "not an admin cluster");
    assert_refused(&state.apply(east.ejection_of(&east)).0, "last admin cluster");
    assert_eq!(state.apply(east.ejection_of(&west)).0, CommandResponse::Applied);
    state.apply(west.statement(&west, "still here", 2));
    assert!(regions(&state, "west").is_empty());
    token_for(&mut state, &east, "west", "again");
    assert_refused(&join(&mut state, "again", west.record(&east, 3)), "was ejected");
    let reinstalled = Cluster::new("west");
    assert_eq!(join(&mut state, "again", reinstalled.record(&east, 3)), CommandResponse::Applied);
    assert_refused(&state.apply(east.ejection_of(&west)).0, "another key");
    assert!(!state.member("west").unwrap().ejected, "the ejection was for the old key");
}

#[test]
fn forged_and_replayed_membership_changes_have_no_effect() {
    let east = Cluster::new("east");
    let west = Cluster::new("west");
    let mut state = east_and_west(&east, &west);
    let forged = |change: MembershipChange| change.sign("mesh", "east", &west.key);
    for change in [
        token("forged", "north"),
        MembershipChange::Eject { cluster: "east".into(), key: Blob(east.key.public()) },
        MembershipChange::SetOperators { clusters: vec!["west".into()], generation: 1 },
    ] {
        assert_refused(&state.apply(forged(change)).0, "not signed");
    }
    assert_refused(&state.apply(token("t", "west").sign("other", "east", &east.key)).0, "mesh");
    let first = east.operators_change(&["east", "west"], 1);
    assert_eq!(state.apply(first.clone()).0, CommandResponse::Applied);
    assert_eq!(state.apply(first.clone()).0, CommandResponse::Applied, "the response may have been lost");
    assert_eq!(state.apply(east.operators_change(&["east"], 2)).0, CommandResponse::Applied);
    assert_refused(&state.apply(first).0, "meanwhile");
    assert!(!state.member("west").unwrap().operator);
    assert_eq!(state.apply(east.signs(&token("t", "west"))).0, CommandResponse::Applied, "the same token again");
    let thief = Cluster::new("west");
    assert_refused(&join(&mut state, "t", thief.record(&east, 3)), "used already");
}

#[test]
fn a_token_issuer_that_is_not_an_operator_cannot_replace_another_cluster() {
    let east = Cluster::new("east");
    let west = Cluster::new("west");
    let mut state = east_and_west(&east, &west);
    token_for(&mut state, &west, "east", "replacement");
    let impostor = Cluster::new("east");
    assert_refused(&join(&mut state, "replacement", impostor.record(&west, 3)), "not an admin cluster");
    assert_refused(&join(&mut state, "replacement", east.record(&west, 3)), "not an admin cluster");
    assert_eq!(state.member("east").unwrap().federation_key, east.key.public());
}

#[test]
fn a_cluster_that_rejoins_with_its_key_gets_a_new_raft_id() {
    let east = Cluster::new("east");
    let west = Cluster::new("west");
    let mut state = east_and_west(&east, &west);
    token_for(&mut state, &east, "west", "again");
    assert_eq!(join(&mut state, "again", west.record(&east, 3)), CommandResponse::Applied);
    assert_eq!(state.member("west").unwrap().raft_id, 3);
    assert_eq!(regions(&state, "west"), ["west"], "its statements stay valid");
}

/// Returns the state as another member loads it, after `change` was applied to the snapshot.
fn resent_snapshot(state: &State, change: impl FnOnce(&mut serde_json::Value)) -> Result<State, String> {
    let mut json = serde_json::to_value(state).unwrap();
    change(&mut json);
    serde_json::from_value(json).map_err(|error| error.to_string())
}

#[test]
fn a_snapshot_with_forged_content_is_refused() {
    let east = Cluster::new("east");
    let west = Cluster::new("west");
    let mut state = east_and_west(&east, &west);
    let earlier = state.clone();
    state.apply(west.statement(&west, "newer", 2));
    assert_eq!(resent_snapshot(&state, |_| {}).unwrap(), state, "an unchanged snapshot is accepted");
    let Command::Statements { statements } = west.statement(&east, "forged", 9) else { panic!() };
    let forged = serde_json::to_value(&statements[0]).unwrap();
    let loaded = resent_snapshot(&state, |json| json["statements"][0] = forged);
    assert!(loaded.unwrap_err().contains("not signed by its cluster"));
    let forged = serde_json::to_value(
        MembershipChange::Eject { cluster: "east".into(), key: Blob(east.key.public()) }
            .sign("mesh", "east", &west.key),
    );
    let loaded = resent_snapshot(&state, |json| json["deeds"].as_array_mut().unwrap().push(forged.unwrap()));
    assert!(loaded.unwrap_err().contains("not signed"));
    let reordered = resent_snapshot(&state, |json| json["deeds"].as_array_mut().unwrap().swap(0, 1));
    assert!(reordered.is_err());
    assert!(earlier.check_follows(&state).unwrap_err().contains("older than"), "a statement may not be withheld");
    assert_eq!(state.check_follows(&earlier), Ok(()));
}

#[test]
fn a_history_that_omits_an_ejection_or_starts_differently_is_refused() {
    let east = Cluster::new("east");
    let west = Cluster::new("west");
    let before = east_and_west(&east, &west);
    let mut ejected = before.clone();
    assert_eq!(ejected.apply(east.ejection_of(&west)).0, CommandResponse::Applied);
    assert_eq!(ejected.check_follows(&before), Ok(()));
    assert!(before.check_follows(&ejected).unwrap_err().contains("membership changes"));
    let other_mesh = bootstrapped(&Cluster::new("east"));
    assert!(other_mesh.check_common_history(before.membership_history()).unwrap_err().contains("change 1"));
}

#[test]
fn a_join_entry_cannot_make_its_cluster_an_operator() {
    let east = Cluster::new("east");
    let west = Cluster::new("west");
    let mut state = bootstrapped(&east);
    token_for(&mut state, &east, "west", "t");
    let mut record = MemberRecord::decode(west.record(&east, 2).0.as_slice()).unwrap();
    record.operator = true;
    assert_eq!(join(&mut state, "t", Blob(record.encode_to_vec())), CommandResponse::Applied);
    assert!(!state.member("west").unwrap().operator, "the countersignature does not cover this field");
}

/// Returns a self-signed certificate of `key`.
fn certificate(key: &rcgen::KeyPair, name: &str) -> Vec<u8> {
    rcgen::CertificateParams::new([name.to_owned()]).unwrap().self_signed(key).unwrap().der().to_vec()
}

#[test]
fn a_cluster_that_shares_a_ca_key_with_a_member_cannot_join() {
    let east = Cluster::new("east");
    let west = Cluster::new("west");
    let one = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let other = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut state = State::default();
    let mut record = MemberRecord::decode(east.record(&east, 1).0.as_slice()).unwrap();
    record.roots = vec![certificate(&one, "east")];
    east.key.countersign_record(&mut record);
    state.apply(Command::Bootstrap { mesh: "mesh".into(), record: Blob(record.encode_to_vec()) });
    let hash = token::hash_secret(b"secret");
    let token = MembershipChange::IssueToken { id: "t".into(), cluster: "west".into(), hash, expires: 100 };
    assert_eq!(state.apply(east.signs(&token)).0, CommandResponse::Applied);
    let check = |key: &rcgen::KeyPair| {
        let mut request = JoinRequest {
            mesh: "mesh".into(),
            cluster: "west".into(),
            token_id: "t".into(),
            secret: b"secret".to_vec(),
            federation_key: west.key.public(),
            roots: vec![certificate(key, "west")],
            trust_domain: "west.mesh".into(),
            ..JoinRequest::default()
        };
        west.key.sign_join_request(&mut request);
        check_claim(&state, "east", "mesh", &request, 1)
    };
    let refused = check(&one).unwrap_err().to_string();
    assert!(refused.contains("west and east have the same certificate authority"), "{refused}");
    assert!(refused.contains("an intermediate certificate of its own"), "{refused}");
    check(&other).unwrap();
}

#[test]
fn a_restored_federation_begins_a_generation_and_learns_of_later_ejections() {
    let east = Cluster::new("east");
    let west = Cluster::new("west");
    let mut state = east_and_west(&east, &west);
    token_for(&mut state, &east, "north", "unused");
    let mut restored = state.clone();
    let record = |cluster: &Cluster| MemberRecord::decode(cluster.record(cluster, 0).0.as_slice()).unwrap();
    assert!(
        state.clone().begin_generation(record(&west), "new".into(), &west.key).is_err(),
        "it is not an admin cluster"
    );
    restored.begin_generation(record(&east), "new".into(), &east.key).unwrap();
    let generation = Generation::of(restored.membership_history());
    let member = restored.member("east").unwrap();
    assert_eq!((generation.id.as_str(), generation.first_raft_id), ("new", member.raft_id));
    assert!(member.operator && member.raft_id > state.next_raft_id());
    assert_eq!(Generation::of(state.membership_history()), Generation::default());
    assert_eq!(resent_snapshot(&restored, |_| {}), Ok(restored.clone()));

    // The token may have been used after the backup was made.
    assert_refused(&join(&mut restored, "unused", Cluster::new("north").record(&east, 9999)), "not known");
    assert!(restored.missing_ejections(state.membership_history()).is_empty());
    state.apply(east.ejection_of(&west));
    let ejected = [("west".to_owned(), Blob(west.key.public()))];
    assert_eq!(restored.missing_ejections(state.membership_history()), ejected);
    let other_mesh = bootstrapped(&Cluster::new("east"));
    assert!(restored.missing_ejections(other_mesh.membership_history()).is_empty());
    restored.apply(east.ejection_of(&west));
    assert!(restored.missing_ejections(state.membership_history()).is_empty(), "it is known now");
}
