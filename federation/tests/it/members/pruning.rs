//! An operator removes expired tokens by itself, and the mesh goes on with the pruned history.

use isthmus_federation::{backup, state::MembershipChange, token::hash_secret};
use isthmus_wire::signing::FederationKey;
use serde_json::json;

use super::{Cluster, eventually};

fn entries(cluster: &Cluster) -> usize {
    let (_, file) = cluster.request("GET", "/backup", vec![]);
    backup::decode(&file).map_or(0, |state| state.membership_history().len())
}

#[test]
fn expired_tokens_leave_all_members_and_another_cluster_joins_afterwards() {
    let mut east = Cluster::start_new("us-east", [127, 48, 231, 1]);
    let mut west = Cluster::start_new("us-west", [127, 48, 231, 2]);
    let south = Cluster::start_new("ap-south", [127, 48, 231, 3]);
    east.post("/bootstrap", &json!({})).unwrap();
    west.join(&east);
    let key = FederationKey::from_pkcs8(&east.key).unwrap();
    let (runtime, member) = east.running.as_ref().unwrap();
    for number in 0..500 {
        let id = format!("{number:016}");
        let token =
            MembershipChange::IssueToken { id, cluster: "shop".into(), hash: hash_secret(b"secret"), expires: 1 };
        runtime.block_on(member.write(token.sign("mesh.local", "us-east", &key))).unwrap();
    }
    // A member looks often only after its start.
    east.kill();
    east.start();
    // The bootstrap, the token and the join of us-west, one gap, and the pruning remain.
    eventually("both members have pruned", || [entries(&east), entries(&west)], |found| *found == [5, 5]);
    west.kill();
    west.start();
    south.join(&east);
    eventually("all members have the join", || [&east, &west, &south].map(entries), |found| *found == [7; 3]);
}
