//! A member that is not the leader acts on a change as soon as it has acknowledged it.

use serde_json::{Value, json};

use super::{Cluster, eventually};

/// The member is behind the leader only for a moment, which one change can miss.
const CHANGES: usize = 20;

#[test]
fn a_learner_knows_a_token_when_it_hands_it_out() {
    let east = Cluster::start_new("us-east", [127, 48, 201, 1]);
    let west = Cluster::start_new("us-west", [127, 48, 201, 2]);
    east.post("/bootstrap", &json!({})).unwrap();
    west.join(&east);
    for number in 0..CHANGES {
        for names in [format!("shop-{number}"), format!("store-{number}-*")] {
            west.post("/tokens", &json!({ "cluster": names })).unwrap();
            let tokens = String::from_utf8(west.request("GET", "/tokens", vec![]).1).unwrap();
            assert!(tokens.contains(&format!("\"{names}\"")), "{names} is not in {tokens}");
        }
    }
}

#[test]
fn a_learner_changes_the_operators_twice_in_a_row() {
    let east = Cluster::start_new("us-east", [127, 48, 202, 1]);
    let west = Cluster::start_new("us-west", [127, 48, 202, 2]);
    east.post("/bootstrap", &json!({})).unwrap();
    west.join(&east);
    let both = json!({ "clusters": ["us-east", "us-west"] });
    east.post("/operators", &both).unwrap();
    eventually("us-west is an operator", || west.member("us-west", "operator"), |found| *found == Value::Bool(true));
    for _ in 0..CHANGES {
        west.post("/operators", &json!({ "clusters": ["us-west"] })).unwrap();
        west.post("/operators", &both).unwrap();
    }
}
