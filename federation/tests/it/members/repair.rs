//! Members repair each other without a leader, also if neither trusts the certificate of the other.

use base64::{Engine, engine::general_purpose::STANDARD};
use isthmus_types::statement::{Content, TrustBundle};
use isthmus_wire::federation::SignedStatement;
use serde_json::json;

use crate::members::{Cluster, eventually, identities};

/// Starts a member with a new root. Only its own store has the bundle.
fn start_with_new_root(cluster: &mut Cluster) {
    [cluster.identity, cluster.gateway_identity] = identities(cluster.name);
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
