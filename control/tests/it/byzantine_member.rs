//! The local federation member sends forged statements. Control accepts only those that the named clusters have signed.

use crate::support::{TestCluster, member::FakeMember, until};
use isthmus_mesh::statement::{ClusterInfo, Content, TrustBundle};
use isthmus_runtime::drain::Drain;
use isthmus_wire::{
    federation::{MemberRecord, SignedStatement},
    signing::FederationKey,
};
use serde_json::Value;

fn key() -> FederationKey {
    FederationKey::from_pkcs8(&FederationKey::generate_pkcs8().unwrap()).unwrap()
}

fn record(cluster: &str, key: &FederationKey) -> MemberRecord {
    MemberRecord {
        cluster: cluster.into(),
        federation_key: key.public(),
        trust_domain: format!("{cluster}.mesh.test"),
        addresses: vec!["127.104.3.1:15443".into()],
        ..MemberRecord::default()
    }
}

fn sign_statement(cluster: &str, key: &FederationKey, number: u64, content: &Content) -> SignedStatement {
    let mut statement = SignedStatement {
        mesh: "mesh.test".into(),
        cluster: cluster.into(),
        key: content.key(),
        epoch: 1,
        number,
        content: serde_json::to_vec(content).unwrap(),
        ..SignedStatement::default()
    };
    key.sign(&mut statement);
    statement
}

fn cluster_info(region: &str) -> Content {
    Content::ClusterInfo(ClusterInfo { region: region.into(), ..ClusterInfo::default() })
}

fn region(rows: &[Value]) -> String {
    let row = rows.iter().find(|row| row["name"] == "us-west");
    row.map_or_else(String::new, |row| row["region"].as_str().unwrap_or_default().to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn statements_relayed_by_the_member_count_only_if_their_cluster_signed_them() {
    let test_cluster = TestCluster::new(104);
    let (member_server, west, attacker) = (FakeMember::default(), key(), key());
    member_server.set_members(vec![record("us-west", &west), record("us-east", &key()), record("evil", &attacker)]);
    member_server.send_statement(sign_statement("us-west", &west, 1, &cluster_info("first")));
    let control = test_cluster.start();
    let member = test_cluster.identity("isthmus-system", "federation", "member").await;
    member_server.serve(&member, test_cluster.member(), Drain::new());
    until("the valid statement", || async { region(&test_cluster.rows("/api/clusters").await) == "first" }).await;

    // Signed by another member, changed after signing, of another mesh, unsigned, and not a statement at all.
    let valid = sign_statement("us-west", &west, 2, &cluster_info("true"));
    let bundle = TrustBundle { trust_domain: "us-west.mesh.test".parse().unwrap(), roots: vec!["AAAA".into()] };
    let invalid_statements = [
        sign_statement("us-west", &attacker, 9, &cluster_info("forged")),
        sign_statement("us-west", &attacker, 9, &Content::Epoch { keys: vec![] }),
        SignedStatement { content: serde_json::to_vec(&cluster_info("changed")).unwrap(), ..valid.clone() },
        SignedStatement { number: 99, ..valid.clone() },
        SignedStatement { mesh: "other.test".into(), ..valid.clone() },
        SignedStatement { signature: vec![], ..valid.clone() },
        sign_statement("evil", &attacker, 1, &Content::TrustBundle(bundle)),
        SignedStatement { content: vec![0xff; 100], ..valid },
        SignedStatement::default(),
    ];
    for statement in invalid_statements {
        member_server.send_heartbeat(statement.clone());
        member_server.send_statement(statement);
    }
    // A valid statement after all the others shows that these were read.
    member_server.send_statement(sign_statement("us-west", &west, 3, &cluster_info("last")));
    until("the last valid statement", || async { region(&test_cluster.rows("/api/clusters").await) == "last" }).await;
    let metrics = test_cluster.metrics().await;
    let forged = metrics.lines().find(|line| line.contains("outcome=\"forged\"")).unwrap_or_default();
    assert!(forged.rsplit(' ').next().is_some_and(|count| count.parse::<f64>().unwrap_or(0.0) >= 8.0), "{metrics}");
    control.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_beyond_the_default_limit_of_grpc_is_read() {
    let test_cluster = TestCluster::new(241);
    let (member_server, west) = (FakeMember::default(), key());
    member_server.set_members(vec![record("us-west", &west), record("us-east", &key())]);
    member_server.send_statement(SignedStatement { content: vec![0; 5 << 20], ..SignedStatement::default() });
    member_server.send_statement(sign_statement("us-west", &west, 1, &cluster_info("read")));
    let control = test_cluster.start();
    let member = test_cluster.identity("isthmus-system", "federation", "member").await;
    member_server.serve(&member, test_cluster.member(), Drain::new());
    until("the snapshot", || async { region(&test_cluster.rows("/api/clusters").await) == "read" }).await;
    control.stop().await;
}
