//! Extensions of statements in the log and in the store, next to members of releases that do not know them.

use isthmus_federation::store::{Delivery, Ingested, StatementStore};
use isthmus_wire::federation::watch_event::Event;

use super::*;

const EXPORT: &str = r#"{"kind":"export","service":"shop/db","ports":[],"consumers":"all"}"#;
const DETAILS: &str = r#"{"version":1,"export":{"createdMs":7,"properties":{"headless":true}}}"#;
const PODS: &str = r#"{"version":1,"pods":[{"id":"db-0.shop","hostname":"db-0","addresses":["10.0.0.1"]}]}"#;

/// `SignedStatement` of releases 0.1.0 and 0.2.0.
#[derive(Clone, PartialEq, Message)]
struct OldStatement {
    #[prost(string, tag = "1")]
    mesh: String,
    #[prost(string, tag = "2")]
    cluster: String,
    #[prost(string, tag = "3")]
    key: String,
    #[prost(uint64, tag = "4")]
    epoch: u64,
    #[prost(uint64, tag = "5")]
    number: u64,
    #[prost(bytes = "vec", tag = "6")]
    content: Vec<u8>,
    #[prost(bytes = "vec", tag = "7")]
    signature: Vec<u8>,
}

fn through_old_release(statement: &SignedStatement) -> SignedStatement {
    let old = OldStatement::decode(statement.encode_to_vec().as_slice()).unwrap();
    SignedStatement::decode(old.encode_to_vec().as_slice()).unwrap()
}

fn summary(ready: u32) -> String {
    let group = r#""kind":"summary","service":"shop/db","zone":"a","group":"g","labels":{},"identities":[]"#;
    format!(r#"{{{group},"count":{{"ready":{ready},"draining":0,"unready":0,"unknown":0}},"weight":1}}"#)
}

fn signed(cluster: &Cluster, number: u64, content: &str, extension: &str) -> SignedStatement {
    let mut statement = SignedStatement {
        mesh: "mesh".into(),
        cluster: cluster.name.into(),
        key: serde_json::from_str::<Content>(content).unwrap().key(),
        epoch: 1,
        number,
        content: content.into(),
        extension: extension.into(),
        ..SignedStatement::default()
    };
    cluster.key.sign(&mut statement);
    statement
}

fn store_of(state: &State) -> StatementStore {
    let store = StatementStore::default();
    store.load_state(state);
    store
}

/// Returns true if the state has accepted the statement.
fn commit(state: &mut State, statement: &SignedStatement) -> bool {
    !state.apply(Command::Statements { statements: vec![Blob(statement.encode_to_vec())] }).1.is_empty()
}

/// Returns the export with an extension that is forged, unsigned, malformed, of another version, and too large.
fn with_invalid_extensions(east: &Cluster, number: u64) -> [SignedStatement; 5] {
    let whole = signed(east, number, EXPORT, DETAILS);
    let later = signed(east, number + 1, EXPORT, DETAILS);
    [
        SignedStatement { extension: DETAILS.replace('7', "1").into(), ..whole.clone() },
        SignedStatement { extension_signature: vec![], ..whole.clone() },
        signed(east, number, EXPORT, "{"),
        SignedStatement { extension_signature: later.extension_signature, ..whole },
        signed(east, number, EXPORT, &format!("{DETAILS}{}", " ".repeat(1 << 20))),
    ]
}

#[test]
fn the_log_and_its_snapshots_keep_an_extension_and_fields_of_later_releases() {
    let east = Cluster::new("east");
    let mut state = bootstrapped(&east);
    let whole = signed(&east, 1, EXPORT, DETAILS);
    // Field 15, a number.
    let blob = Blob([whole.encode_to_vec(), vec![15 << 3, 1]].concat());
    state.apply(Command::Statements { statements: vec![blob.clone()] });
    let snapshot = serde_json::to_string(&state).unwrap();
    assert!(snapshot.contains(&serde_json::to_string(&blob).unwrap()));
    assert_eq!(store_of(&serde_json::from_str(&snapshot).unwrap()).statements(), [whole]);
}

#[test]
fn the_state_judges_a_statement_without_its_extension() {
    let east = Cluster::new("east");
    for invalid in with_invalid_extensions(&east, 1) {
        let mut state = bootstrapped(&east);
        assert!(commit(&mut state, &invalid));
        assert!(!commit(&mut state, &signed(&east, 1, EXPORT, DETAILS)), "an earlier release finds it stale");
        assert_eq!(store_of(&state).statements(), [through_old_release(&invalid)]);
    }
}

#[test]
fn the_state_refuses_a_field_of_the_extension_in_the_content_as_earlier_releases_do() {
    let east = Cluster::new("east");
    let is_accepted = |content: &str| commit(&mut bootstrapped(&east), &signed(&east, 1, content, ""));
    let with = |content: &str, field: &str| format!("{},{field}}}", content.strip_suffix('}').unwrap());
    assert!(is_accepted(EXPORT) && is_accepted(&summary(1)));
    assert!(!is_accepted(&with(EXPORT, r#""details":{"createdMs":7,"properties":{}}"#)));
    assert!(!is_accepted(&with(EXPORT, r#""details":null"#)));
    assert!(!is_accepted(&with(&summary(1), r#""pods":[]"#)));
    assert!(is_accepted(r#"["export","shop/db",[],"all",{},null]"#));
    assert!(!is_accepted(r#"["export","shop/db",[],"all",{},null,null]"#));
}

#[test]
fn the_store_drops_an_invalid_extension_and_keeps_the_statement() {
    let east = Cluster::new("east");
    for invalid in with_invalid_extensions(&east, 1) {
        let store = store_of(&bootstrapped(&east));
        let (ingested, to_relay) = store.receive(&invalid, Delivery::Whole);
        assert_eq!(ingested, Ingested::Applied);
        assert_eq!(*to_relay, through_old_release(&invalid));
        assert_eq!(store.statements(), [through_old_release(&invalid)]);
        assert_eq!(store.invalid_extensions()["east"], 1);
        assert_eq!(store.ingest(&invalid), Ingested::Stale, "it completes nothing");
    }
}

#[test]
fn a_stripped_statement_is_completed_once_and_never_stripped_again() {
    let east = Cluster::new("east");
    let store = store_of(&bootstrapped(&east));
    let whole = signed(&east, 1, EXPORT, DETAILS);
    assert_eq!(store.receive(&through_old_release(&whole), Delivery::Lossy).0, Ingested::Applied);
    let other_content = signed(&east, 1, &EXPORT.replace(r#""all""#, r#"{"clusters":[]}"#), DETAILS);
    assert_eq!(store.ingest(&other_content), Ingested::Stale);

    let (_, mut events) = store.watch(0, "");
    assert_eq!(store.ingest(&whole), Ingested::Applied);
    assert_eq!(events.try_recv().unwrap().event, Some(Event::Statement(whole.clone())));

    let others = [whole.clone(), through_old_release(&whole), signed(&east, 1, EXPORT, &DETAILS.replace('7', "1"))];
    for statement in others.into_iter().chain(with_invalid_extensions(&east, 1)) {
        assert_eq!(store.ingest(&statement), Ingested::Stale);
    }
    assert!(events.try_recv().is_err());
    assert_eq!(store.statements(), [whole]);
}

#[test]
fn what_an_old_member_relays_does_not_take_the_pods_of_a_summary_away() {
    let east = Cluster::new("east");
    let store = store_of(&bootstrapped(&east));
    let relay = |statement: &SignedStatement| store.receive(&through_old_release(statement), Delivery::Lossy).0;
    let first = signed(&east, 1, &summary(1), PODS);
    let second = signed(&east, 2, &summary(2), PODS);
    store.ingest(&first);
    assert_eq!(relay(&second), Ingested::Deferred);
    assert_eq!(store.statements(), [first]);
    assert_eq!(store.ingest(&second), Ingested::Applied, "the log brings it");

    assert_eq!(relay(&signed(&east, 3, &summary(0), "")), Ingested::Applied, "failover does not wait for the log");
    store.ingest(&signed(&east, 4, &summary(1), PODS));
    assert_eq!(relay(&signed(&east, 5, r#"{"kind":"gone","key":"summary/shop/db/a/g"}"#, "")), Ingested::Applied);
    store.ingest(&signed(&east, 6, &summary(1), PODS));
    assert_eq!(store.ingest(&signed(&east, 7, &summary(1), "")), Ingested::Applied, "its cluster was rolled back");
}
