//! Anti-entropy between two stores, and changes of the membership that arrive before the log.

use std::time::Duration;

use isthmus_federation::{
    repair::{self, Ahead, Pull},
    store::StatementStore,
};
use proptest::prelude::*;

use super::*;

fn store_of(state: &State, statements: &[SignedStatement]) -> StatementStore {
    let store = StatementStore::default();
    store.load_state(state);
    store.verify_ahead(statements.iter());
    for statement in statements {
        store.ingest(statement);
    }
    store
}

fn export(name: u64) -> Content {
    serde_json::from_str(&format!(r#"{{"kind":"export","service":"shop/s{name}","ports":[],"consumers":"all"}}"#))
        .unwrap()
}

fn signed(cluster: &Cluster, epoch: u64, number: u64, content: &Content) -> SignedStatement {
    let mut statement = SignedStatement {
        mesh: "mesh".into(),
        cluster: cluster.name.into(),
        key: content.key(),
        epoch,
        number,
        content: serde_json::to_vec(content).unwrap(),
        ..SignedStatement::default()
    };
    cluster.key.sign(&mut statement);
    statement
}

/// Runs a round at a time in seconds. Returns the number of statements in each response.
fn round(pull: &mut Pull, store: &StatementStore, peer: &StatementStore, now: u64) -> Vec<usize> {
    let mut sizes = vec![];
    pull.begin();
    while let Some(request) = pull.next_request(store, |_| true) {
        let response = repair::answer(peer, &request);
        sizes.push(response.statements.len());
        for statement in pull.handle_response(store, response, Duration::from_secs(now)) {
            store.ingest(&statement);
        }
    }
    sizes
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn two_stores_end_as_one_that_has_missed_nothing(
        steps in prop::collection::vec((0..8, 0..4_u64, 0..2_usize), 1..30),
    ) {
        let east = Cluster::new("east");
        let state = bootstrapped(&east);
        let stores = [store_of(&state, &[]), store_of(&state, &[])];
        let complete = store_of(&state, &[]);
        let mut epoch = 1;
        for (number, (kind, name, receiver)) in (1..).zip(steps) {
            let content = match kind {
                0 => {
                    epoch += 1;
                    let keys = complete.statements().into_iter().map(|statement| statement.key);
                    Content::Epoch { keys: keys.filter(|key| *key != export(name).key()).collect() }
                }
                1 | 2 => Content::Deleted { key: export(name).key() },
                _ => export(name),
            };
            let mut statement = signed(&east, epoch, number, &content);
            if kind == 3 {
                // An older relay has dropped the extension on the way to the other store.
                stores[1 - receiver].ingest(&statement);
                statement.extension = br#"{"version":1,"export":{"createdMs":7,"properties":{"headless":true}}}"#.to_vec();
                east.key.sign(&mut statement);
            }
            stores[receiver].ingest(&statement);
            complete.ingest(&statement);
        }
        for at in 0..2 {
            let mut pull = Pull::default();
            for now in 0..2 {
                round(&mut pull, &stores[at], &stores[1 - at], now);
            }
            prop_assert_eq!(stores[at].statements(), complete.statements());
            round(&mut pull, &stores[at], &complete, 2);
            prop_assert_eq!(pull.oldest_difference(), None);
        }
    }
}

#[test]
fn only_what_is_missing_is_sent_and_in_pages() {
    let east = Cluster::new("east");
    let state = bootstrapped(&east);
    let mut statements: Vec<_> = (1..=5000).map(|number| signed(&east, 1, number, &export(number))).collect();
    let peer = store_of(&state, &statements);
    let pages = round(&mut Pull::default(), &store_of(&state, &[]), &peer, 0);
    assert_eq!(pages.iter().sum::<usize>(), 5000);
    assert!(pages.iter().all(|page| *page < 1000), "{pages:?}");

    statements.retain(|statement| ![7, 4900].contains(&statement.number));
    let store = store_of(&state, &statements);
    assert_eq!(round(&mut Pull::default(), &store, &peer, 0), [0, 1, 1]);
    assert_eq!(round(&mut Pull::default(), &store, &peer, 0), [0]);
}

#[test]
fn two_contents_under_one_version_are_a_difference_that_lasts_while_other_statements_change() {
    let east = Cluster::new("east");
    let state = bootstrapped(&east);
    let store = store_of(&state, &[signed(&east, 1, 1, &export(0))]);
    let peer = store_of(&state, &[signed(&east, 1, 1, &Content::Deleted { key: export(0).key() })]);
    let mut pull = Pull::default();
    for now in [10, 20, 30] {
        store.ingest(&signed(&east, 1, now, &export(1)));
        peer.ingest(&signed(&east, 1, now, &export(1)));
        round(&mut pull, &store, &peer, now);
    }
    assert_eq!(pull.oldest_difference(), Some(("east", Duration::from_secs(20))));
}

#[test]
fn an_origin_that_waits_for_its_turn_is_no_lasting_difference() {
    let east = Cluster::new("east");
    let state = bootstrapped(&east);
    let store = store_of(&state, &[]);
    let peer = store_of(&state, &[signed(&east, 1, 1, &export(0))]);
    let mut pull = Pull::default();
    for now in [10, 40] {
        pull.begin();
        while let Some(request) = pull.next_request(&store, |_| false) {
            pull.handle_response(&store, repair::answer(&peer, &request), Duration::from_secs(now));
        }
        assert!(pull.has_left_out());
        assert_eq!(pull.oldest_difference(), Some(("east", Duration::ZERO)));
    }
}

fn admission(issuer: &Cluster, cluster: &Cluster, raft_id: u64) -> Vec<Command> {
    let join = Command::Join { token: cluster.name.into(), record: cluster.record(issuer, raft_id) };
    vec![issuer.signs(&token(cluster.name, cluster.name)), join]
}

fn commit(state: &mut State, commands: Vec<Command>) {
    for command in commands {
        assert_eq!(state.apply(command).0, CommandResponse::Applied);
    }
}

#[test]
fn one_member_changes_no_membership_ahead_of_the_log() {
    let [east, rogue, west, new] = ["east", "rogue", "west", "new"].map(Cluster::new);
    let mut state = bootstrapped(&east);
    commit(&mut state, [admission(&east, &rogue, 2), admission(&east, &west, 3)].concat());
    let mut offered = admission(&rogue, &new, 4);
    offered.extend([rogue.operators_change(&["rogue"], 1), rogue.ejection_of(&west)]);
    let mut ahead = Ahead::default();
    for witness in [None, Some("rogue"), Some("new")] {
        assert!(ahead.merge(&state, offered.clone(), witness).is_empty());
        assert!(ahead.commands().is_empty());
    }
    ahead.merge(&state, offered, Some("west"));
    assert_eq!(ahead.commands(), admission(&rogue, &new, 4));
}

#[test]
fn no_peer_takes_an_ejection_back_and_the_log_wins_a_conflict() {
    let [east, west, north, south] = ["east", "west", "north", "south"].map(Cluster::new);
    let mut state = bootstrapped(&east);
    commit(&mut state, admission(&east, &west, 2));
    let store = store_of(&state, &[]);
    let mut ahead = Ahead::default();
    let offers =
        [vec![east.ejection_of(&west)], vec![east.operators_change(&["west"], 1)], admission(&east, &north, 3)];
    for offered in offers {
        store.set_members_ahead(&state, ahead.merge(&state, offered, None));
        store.load_state(&state);
        assert_eq!(store.member("west"), None);
    }
    assert!(store.member("north").is_some());

    commit(&mut state, [admission(&east, &south, 3), vec![east.ejection_of(&west)]].concat());
    store.load_state(&state);
    store.set_members_ahead(&state, ahead.merge(&state, vec![], None));
    assert!(ahead.commands().is_empty());
    assert!(store.members().iter().eq(state.members()));
}

#[test]
fn a_skipped_entry_changes_the_digest_of_the_state_and_a_snapshot_does_not() {
    let [east, west] = ["east", "west"].map(Cluster::new);
    let mut state = bootstrapped(&east);
    commit(&mut state, admission(&east, &west, 2));
    for command in [east.statement(&east, "a", 1), east.statement(&east, "b", 2), east.ejection_of(&west)] {
        let before = state.digest();
        state.apply(command);
        assert_ne!(state.digest(), before);
        let loaded: State = serde_json::from_slice(&serde_json::to_vec(&state).unwrap()).unwrap();
        assert_eq!(loaded.digest(), state.digest());
    }
}
