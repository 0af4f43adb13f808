//! The forms of earlier releases, as programs of those releases use them.

#![allow(deprecated)]

use isthmus_federation::join::issue_token;

use super::*;

#[test]
fn a_token_that_a_program_issues_for_one_cluster_admits_it() {
    let east = Cluster::start_new("us-east", [127, 48, 161, 1]);
    let west = Cluster::start_new("us-west", [127, 48, 161, 2]);
    east.post("/bootstrap", &json!({})).unwrap();
    let (runtime, member) = east.running.as_ref().unwrap();
    assert!(runtime.block_on(issue_token(member, "US_WEST", LIMIT)).is_err());
    let token = runtime.block_on(issue_token(member, "us-west", LIMIT)).unwrap();
    west.post("/join", &json!({ "token": token })).unwrap();
}
