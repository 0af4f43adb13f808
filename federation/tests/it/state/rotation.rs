//! A rotation keeps the cluster and ends everything that its old key could do.

use isthmus_federation::{
    repair::Ahead,
    state::{KeyChange, KeyStep},
    store::{Ingested, StatementStore},
};

use super::*;

/// A mesh of two operators, in which east replaces the key `old` by `new`.
struct Mesh {
    state: State,
    old: Cluster,
    new: Cluster,
    west: Cluster,
}

fn steps(old: &Cluster, new: &Cluster) -> [Command; 3] {
    let retire = KeyStep::Retire { roots: vec![Blob(b"current root".to_vec())] };
    [(KeyStep::Announce, 1, old), (KeyStep::Switch, 2, old), (retire, 3, new)].map(|(step, version, signer)| {
        KeyChange::new(step, old.name, version, &new.key).sign("mesh", old.name, &signer.key)
    })
}

impl Mesh {
    fn start() -> Self {
        let old = Cluster::new("east");
        let mut mesh = Self { state: bootstrapped(&old), old, new: Cluster::new("east"), west: Cluster::new("west") };
        token_for(&mut mesh.state, &mesh.old, "west", "west");
        mesh.apply(Command::Join { token: "west".into(), record: mesh.west.record(&mesh.old, 2) });
        mesh.apply(mesh.old.operators_change(&["east", "west"], 1));
        mesh
    }

    /// Applies a command, and checks that a member could get the result as a snapshot.
    fn apply(&mut self, command: Command) {
        let before = self.state.clone();
        assert_eq!(self.state.apply(command).0, CommandResponse::Applied);
        let loaded: State = serde_json::from_slice(&serde_json::to_vec(&self.state).unwrap()).unwrap();
        assert_eq!(loaded, self.state);
        loaded.check_follows(&before).unwrap();
    }

    fn rotate(&mut self) {
        steps(&self.old, &self.new).into_iter().for_each(|step| self.apply(step));
    }

    fn refuses(&mut self, command: Command, reason: &str) {
        assert_refused(&self.state.apply(command).0, reason);
    }
}

#[test]
fn the_cluster_keeps_its_role_and_its_statements_at_every_step() {
    let mut mesh = Mesh::start();
    let [announce, switch, retire] = steps(&mesh.old, &mesh.new);
    for command in
        [mesh.old.statement(&mesh.old, "us", 1), announce, switch, mesh.new.statement(&mesh.new, "us", 2), retire]
    {
        mesh.apply(command);
        let east = mesh.state.member("east").unwrap();
        assert!(east.operator && east.raft_id == 1);
        assert_eq!(regions(&mesh.state, "east"), ["us"]);
    }
    mesh.apply(mesh.new.ejection_of(&mesh.west));
}

#[test]
fn a_retired_key_signs_nothing_and_what_it_has_signed_ends() {
    let mut mesh = Mesh::start();
    mesh.apply(mesh.old.statement(&mesh.old, "stolen", u64::MAX));
    token_for(&mut mesh.state, &mesh.old, "north", "stolen");
    token_for(&mut mesh.state, &mesh.west, "east", "other");
    mesh.apply(mesh.old.signs(&MembershipChange::revoke_token("any", "south", "ann")));
    mesh.rotate();
    assert!(mesh.state.token("stolen").is_none() && mesh.state.revoked_by("any").is_some());
    mesh.apply(mesh.new.statement(&mesh.new, "us", 1));
    mesh.apply(mesh.old.statement(&mesh.old, "stolen", 2));
    assert_eq!(regions(&mesh.state, "east"), ["us"]);
    mesh.refuses(mesh.old.signs(&token("next", "north")), "not signed");
    mesh.refuses(mesh.old.ejection_of(&mesh.west), "not signed");
    mesh.refuses(Command::Join { token: "other".into(), record: mesh.old.record(&mesh.west, 3) }, "retired");
    let back = KeyChange::new(KeyStep::Announce, "east", 4, &mesh.old.key);
    mesh.refuses(back.sign("mesh", "east", &mesh.new.key), "used in this mesh before");
    for step in steps(&mesh.old, &mesh.new) {
        mesh.refuses(step, "not");
    }
    let plan = mesh.state.plan_takeover(&["west".into()], &[], &[]).unwrap();
    for (signer, is_valid) in [(&mesh.old, false), (&mesh.new, true)] {
        let record = MemberRecord::decode(signer.record(signer, 0).0.as_slice()).unwrap();
        let agreement = mesh.state.agree(&plan, record, &signer.key).unwrap();
        assert_eq!(mesh.state.take_over(plan.clone(), vec![agreement], &signer.key).is_ok(), is_valid);
    }
    assert_eq!(regions(&mesh.state, "east"), ["us"], "a takeover keeps the installation");
}

#[test]
fn a_step_needs_both_keys_and_its_turn() {
    let mut mesh = Mesh::start();
    let announce = KeyChange::new(KeyStep::Announce, "east", 1, &mesh.new.key);
    mesh.refuses(announce.sign("mesh", "east", &mesh.west.key), "not signed by");
    mesh.refuses(announce.sign("other", "east", &mesh.old.key), "is for mesh");
    mesh.refuses(announce.sign("mesh", "west", &mesh.west.key), "has not signed");
    let switch = KeyChange::new(KeyStep::Switch, "east", 1, &mesh.new.key);
    mesh.refuses(switch.sign("mesh", "east", &mesh.old.key), "not the next step");
}

#[test]
fn a_relay_cannot_add_a_key_to_a_join_entry() {
    let mut mesh = Mesh::start();
    let north = Cluster::new("north");
    token_for(&mut mesh.state, &mesh.old, "north", "north");
    let mut record = MemberRecord::decode(north.record(&mesh.old, 3).0.as_slice()).unwrap();
    record.announced_key = mesh.west.key.public();
    mesh.apply(Command::Join { token: "north".into(), record: Blob(record.encode_to_vec()) });
    mesh.apply(north.statement(&mesh.west, "forged", 1));
    assert!(regions(&mesh.state, "north").is_empty());
}

#[test]
fn the_owner_replaces_a_key_that_a_thief_has_announced() {
    let mut mesh = Mesh::start();
    let thief = Cluster::new("east");
    let [announce, switch, _] = steps(&mesh.old, &thief);
    mesh.apply(announce);
    mesh.apply(thief.statement(&thief, "stolen", 1));
    mesh.apply(KeyChange::new(KeyStep::Announce, "east", 2, &mesh.new.key).sign("mesh", "east", &mesh.old.key));
    assert!(regions(&mesh.state, "east").is_empty());
    mesh.refuses(switch, "not the next step");
}

#[test]
fn a_rotation_escapes_no_ejection() {
    let mut mesh = Mesh::start();
    let store = StatementStore::default();
    store.set_local_ejection("east", Some(mesh.old.key.public()));
    mesh.rotate();
    store.load_state(&mesh.state);
    assert_eq!(store.member("east"), None);
    mesh.apply(mesh.west.ejection_of(&mesh.old));
    assert!(mesh.state.is_ejected(&Blob(mesh.new.key.public())));
}

#[test]
fn the_log_wins_over_a_rotation_that_a_thief_has_shown_to_one_member() {
    let mut mesh = Mesh::start();
    let thief = Cluster::new("east");
    let mut fork = mesh.state.clone();
    let store = StatementStore::default();
    let mut ahead = Ahead::default();
    store.set_members_ahead(&mesh.state, ahead.merge(&mesh.state, steps(&mesh.old, &thief).into(), None));
    for command in steps(&mesh.old, &thief)
        .into_iter()
        .chain([thief.signs(&token("t", "north")), thief.statement(&thief, "stolen", 9)])
    {
        fork.apply(command);
    }
    assert_eq!(store.ingest(&fork.active_statements().next().unwrap()), Ingested::Applied);
    mesh.rotate();
    store.set_members_ahead(&mesh.state, ahead.merge(&mesh.state, vec![], None));
    assert_eq!(store.federation_key("east"), Some(mesh.new.key.public()));
    assert!(store.statements().is_empty());
    assert_eq!(store.roots(&store.member("east").unwrap()), [b"current root"]);
    assert_eq!(mesh.state.merged_with(fork.membership_history()), None, "nor does a takeover follow the longer fork");
}
