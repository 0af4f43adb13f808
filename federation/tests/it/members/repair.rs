//! Members repair each other without a leader, also if neither trusts the certificate of the other.

use std::time::{Duration, Instant};

use base64::{Engine, engine::general_purpose::STANDARD};
use futures_util::{StreamExt, stream};
use isthmus_base::{
    grpc,
    tls::{self, AllowedPeers},
};
use isthmus_types::statement::{Content, TrustBundle};
use isthmus_wire::federation::{
    SessionFrame, SessionHello, SignedStatement, member_client::MemberClient, session_frame::Body,
};
use serde_json::json;

use crate::members::{ALPN, Cluster, LIMIT, eventually, identities};

/// Starts a member with a new root. Only its own store has the bundle.
fn start_with_new_root(cluster: &mut Cluster) {
    [cluster.identity, cluster.gateway_identity, cluster.control_identity] = identities(cluster.name);
    let roots = cluster.identity.local_roots().iter().map(|root| STANDARD.encode(root)).collect();
    let trust_domain = cluster.identity.spiffe().trust_domain().clone();
    let content = Content::TrustBundle(TrustBundle { trust_domain, roots });
    let mut bundle = SignedStatement {
        mesh: "mesh.local".into(),
        cluster: cluster.name.into(),
        key: content.key(),
        epoch: 1,
        number: 1,
        content: serde_json::to_vec(&content).unwrap(),
        ..SignedStatement::default()
    };
    cluster.start();
    let member = &cluster.running.as_ref().unwrap().1;
    member.key.sign(&mut bundle);
    member.store.ingest(&bundle);
}

#[test]
fn members_that_both_replaced_their_roots_meet_again() {
    let mut east = Cluster::start_new("us-east", [127, 48, 21, 1]);
    let mut west = Cluster::start_new("us-west", [127, 48, 21, 2]);
    east.post("/bootstrap", &json!({})).unwrap();
    west.join(&east);
    east.kill();
    west.kill();
    // Only one of them can dial.
    west.address.set_port(0);
    start_with_new_root(&mut east);
    start_with_new_root(&mut west);
    eventually("they have a session", || west.status(), |status| status["sessions"] == json!(["us-east"]));
}

#[test]
fn a_member_learns_of_joins_and_ejections_from_a_cluster_that_it_has_never_met() {
    let mut east = Cluster::start_new("us-east", [127, 48, 22, 1]);
    let mut west = Cluster::start_new("us-west", [127, 48, 22, 2]);
    let mut north = Cluster::start_new("eu-north", [127, 48, 22, 3]);
    let mut south = Cluster::start_new("ap-south", [127, 48, 22, 4]);
    east.post("/bootstrap", &json!({})).unwrap();
    west.join(&east);
    west.kill();
    north.join(&east);
    let eject = || east.post("/eject", &json!({ "cluster": "eu-north" }));
    eventually("eu-north is ejected", eject, Result::is_ok);
    north.kill();
    south.join(&east);
    east.kill();

    west.start();
    eventually("they have a session", || west.status(), |status| status["sessions"] == json!(["ap-south"]));
    south.kill();
    west.kill();
    west.start();
    assert_eq!(west.member("eu-north", "ejected"), true);
}

#[test]
fn a_member_of_an_earlier_release_is_sent_the_new_roots_of_a_leader_that_it_cannot_verify() {
    let mut east = Cluster::start_new("us-east", [127, 48, 23, 1]);
    let west = Cluster::start_new("us-west", [127, 48, 23, 2]);
    let mut older = Cluster::start_new("ap-south", [127, 48, 23, 3]);
    east.post("/bootstrap", &json!({})).unwrap();
    west.join(&east);
    older.join(&west);
    older.kill();
    east.kill();
    eventually("us-west is alone", || west.status(), |status| status["sessions"] == json!([]));

    let (runtime, member) = west.running.as_ref().unwrap();
    let hello = SessionHello {
        wire_min: 1,
        wire_max: 2,
        mesh: "mesh.local".into(),
        cluster: older.name.into(),
        raft_id: member.store.member(older.name).unwrap().raft_id,
        applies: vec![1],
        ..SessionHello::default()
    };
    // The roots change during the first session, and before the second.
    for is_first in [true, false] {
        let (_client, mut frames) = runtime.block_on(async {
            let config = tls::client_config(&older.identity, AllowedPeers::Any, &[ALPN]);
            let mut client = MemberClient::new(grpc::channel_with(config, west.address));
            let first = SessionFrame { id: 0, body: Some(Body::Hello(hello.clone())) };
            let frames = client.session(stream::iter([first]).chain(stream::pending())).await.unwrap().into_inner();
            (client, frames)
        });
        if is_first {
            start_with_new_root(&mut east);
        }
        let is_bundle = |frame: SessionFrame| matches!(frame.body, Some(Body::Delta(sent)) if sent.cluster == "us-east" && sent.key == "bundle");
        let bundle = async { while !is_bundle(frames.message().await.unwrap().unwrap()) {} };
        runtime.block_on(async { tokio::time::timeout(LIMIT, bundle).await }).expect("the bundle arrives");
    }
}

#[test]
fn a_learner_that_returns_gets_the_log_without_waiting_for_the_retry_delay() {
    let east = Cluster::start_new("us-east", [127, 48, 24, 1]);
    let mut west = Cluster::start_new("us-west", [127, 48, 24, 2]);
    east.post("/bootstrap", &json!({})).unwrap();
    west.join(&east);
    west.kill();
    eventually("us-east is alone", || east.status(), |status| status["sessions"] == json!([]));
    for cluster in ["ap-south", "eu-north", "eu-west"] {
        east.post("/tokens", &json!({ "cluster": cluster })).unwrap();
    }
    let applied = east.status()["applied"].as_u64();
    let returned = Instant::now();
    west.start();
    eventually("us-west has the entries", || west.status()["applied"].as_u64(), |index| *index >= applied);
    assert!(returned.elapsed() < Duration::from_secs(20), "the leader has paused for its 30 s");
}
