//! The forms of earlier releases, as programs of those releases use them.

#![allow(deprecated)]

use isthmus_federation::{
    join::{check_request, join_response},
    store::StatementStore,
    watcher::stream_events,
};
use isthmus_wire::federation::watch_event::Event;

use super::*;

#[test]
fn a_join_request_is_checked_and_is_answered_once_the_log_has_the_member() {
    let east = Cluster::new("east");
    let west = Cluster::new("west");
    let mut state = bootstrapped(&east);
    let mut request = JoinRequest {
        mesh: "mesh".into(),
        cluster: "west".into(),
        token_id: "t".into(),
        secret: b"secret".to_vec(),
        federation_key: west.key.public(),
        roots: vec![certificate(&rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(), "west")],
        trust_domain: "west.mesh".into(),
        ..JoinRequest::default()
    };
    west.key.sign_join_request(&mut request);
    assert!(check_request(&state, "east", "mesh", &request, 1).is_err(), "the token is unknown");
    token_for(&mut state, &east, "west", "t");
    check_request(&state, "east", "mesh", &request, 1).unwrap();
    assert_eq!(join_response(&state, &request), None);
    join(&mut state, "t", west.record(&east, 2));
    assert_eq!(join_response(&state, &request).unwrap().raft_id, 2);
}

#[tokio::test]
async fn the_information_of_a_cluster_is_listed_and_comes_in_one_whole_snapshot() {
    let east = Cluster::new("east");
    let mut state = bootstrapped(&east);
    state.apply(east.statement(&east, "here", 1));
    let store = StatementStore::default();
    store.load_state(&state);
    let infos = store.cluster_infos();
    assert_eq!(infos.iter().map(|info| info.cluster.as_str()).collect::<Vec<_>>(), ["east"]);

    let (sender, mut events) = tokio::sync::mpsc::channel(8);
    tokio::spawn(async move { stream_events(&store, 0, String::new(), sender).await });
    let Some(Event::Snapshot(snapshot)) = events.recv().await.unwrap().event else { panic!("no snapshot") };
    assert_eq!((snapshot.statements, snapshot.more), (infos, false));
}
