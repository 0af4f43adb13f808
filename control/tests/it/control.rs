//! One control on loopback with real TLS, a real feed and real files. Only the federation member is fake.

use crate::support;
use std::time::Duration;

use crate::support::{TestCluster, member::FakeMember, registration, until};
use isthmus_mesh::{
    model::{ClusterHealth, Resource},
    statement::{Content, Heartbeat},
};
use isthmus_runtime::{
    drain::Drain,
    feed::{PathReport, Report, Role},
};
use isthmus_wire::{
    federation::{MemberRecord, SignedStatement},
    signing::FederationKey,
};

/// A remote cluster, which signs statements with its own key.
struct RemoteCluster {
    key: FederationKey,
    number: u64,
}

impl RemoteCluster {
    fn new() -> Self {
        Self { key: FederationKey::from_pkcs8(&FederationKey::generate_pkcs8().unwrap()).unwrap(), number: 0 }
    }

    fn records(&self) -> Vec<MemberRecord> {
        let record = |cluster: &str, key: Vec<u8>| MemberRecord {
            cluster: cluster.into(),
            federation_key: key,
            trust_domain: format!("{cluster}.mesh.test"),
            addresses: vec!["127.9.3.1:15443".into()],
            ..MemberRecord::default()
        };
        vec![record("us-west", self.key.public()), record("us-east", vec![0; 32])]
    }

    fn sign(&mut self, content: &Content) -> SignedStatement {
        self.number += 1;
        let mut statement = SignedStatement {
            mesh: "mesh.test".into(),
            cluster: "us-west".into(),
            key: content.key(),
            epoch: 1,
            number: self.number,
            content: serde_json::to_vec(content).unwrap(),
            ..SignedStatement::default()
        };
        self.key.sign(&mut statement);
        statement
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_workload_of_one_namespace_cannot_register_for_another() {
    let cluster = TestCluster::new(61);
    let control = cluster.start();
    let attacker = cluster.identity("shop", "attacker", "attacker-1").await;
    let client = cluster.subscribe(&attacker, Role::Proxy, "attacker-1");
    client.reporter.register(registration("attacker-1", "bank", "vault", "127.61.11.1:15006"));
    until("the rejection is listed", || async {
        let rows = cluster.rows("/api/proxies").await;
        rows.iter().any(|row| {
            row["registration_refused"].as_str().is_some_and(|why| why.contains("only in its own namespace \"shop\""))
        })
    })
    .await;
    assert!(cluster.rows("/api/endpoints").await.is_empty());
    client.disconnect();
    control.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn control_publishes_to_its_member_and_starts_a_higher_epoch_after_a_restart() {
    let cluster = TestCluster::new(62);
    let federation_member = FakeMember::default();
    let control = cluster.start();
    let member = cluster.identity("isthmus-system", "federation", "member").await;
    federation_member.serve(&member, cluster.member(), Drain::new());
    until("the cluster information and a heartbeat", || async {
        federation_member.last_published("card").is_some() && federation_member.last_published("lease").is_some()
    })
    .await;
    let (first, _) = federation_member.last_published("card").unwrap();
    assert!(
        matches!(federation_member.last_published("epoch"), Some((_, Content::Epoch { keys })) if keys.contains(&"card".to_owned()))
    );
    until("a heartbeat that reports the member as connected", || async {
        matches!(
            federation_member.last_published("lease"),
            Some((_, Content::Heartbeat(Heartbeat { federation_up: true, .. })))
        )
    })
    .await;
    control.stop().await;
    let control = cluster.start();
    until("the next epoch", || async {
        federation_member.last_published("card").is_some_and(|(version, _)| version.epoch == first.epoch + 1)
    })
    .await;
    control.stop().await;
    // The state file is lost. The member reports the versions that this cluster published earlier.
    std::fs::remove_file(cluster.path("state-control").join("epoch.json")).unwrap();
    let control = cluster.start();
    until("an epoch above all earlier ones", || async {
        federation_member.last_published("card").is_some_and(|(version, _)| version.epoch == first.epoch + 2)
    })
    .await;
    control.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_path_sets_the_share_to_zero_and_a_heartbeat_tells_cut_off_from_dead() {
    let cluster = TestCluster::new(63);
    let (federation_member, mut west) = (FakeMember::default(), RemoteCluster::new());
    federation_member.set_members(west.records());
    let control = cluster.start();
    let member = cluster.identity("isthmus-system", "federation", "member").await;
    federation_member.serve(&member, cluster.member(), Drain::new());
    let gateway = cluster.identity("isthmus-system", "gateway", "gw").await;
    let mut gateway = cluster.subscribe(&gateway, Role::Gateway, "gw");
    let health_and_share = |client: &support::Client| match client.resources.get("cluster/us-west") {
        Some(Resource::Cluster(cluster)) => Some((cluster.health, cluster.share)),
        _ => None,
    };
    gateway.until("the other cluster", |client| health_and_share(client).is_some()).await;
    gateway.until("the local heartbeat", |client| client.resources.contains_key("lease")).await;
    // The gateway reports its paths every 100 ms, and with them the heartbeats that arrived by tunnel.
    let report = |client: &support::Client, state: &str, heartbeat: Option<SignedStatement>| {
        let path = PathReport { cluster: "us-west".into(), state: state.into(), rtt_us: 900, ..PathReport::default() };
        let heartbeats = heartbeat.iter().map(prost::Message::encode_to_vec).collect();
        client.reporter.report(Report { paths: vec![path], heartbeats, ..Report::default() });
    };
    for (state, expected) in [("up", ClusterHealth::Healthy), ("lost", ClusterHealth::PathDown)] {
        let deadline = tokio::time::Instant::now() + support::LIMIT;
        while health_and_share(&gateway).map(|(health, _)| health) != Some(expected) {
            assert!(
                tokio::time::Instant::now() < deadline,
                "timed out waiting for {expected:?}: {:?}",
                health_and_share(&gateway)
            );
            let heartbeat = west.sign(&Content::Heartbeat(Heartbeat { federation_up: true, ..Heartbeat::default() }));
            report(&gateway, state, Some(heartbeat));
            let _ = tokio::time::timeout(Duration::from_millis(100), apply_update(&mut gateway)).await;
        }
    }
    assert_eq!(health_and_share(&gateway), Some((ClusterHealth::PathDown, 0.0)));
    let history = cluster.rows("/api/history").await;
    let is_cut_off =
        |row: &serde_json::Value| row["of"] == "us-west" && row["what"].as_str().unwrap().ends_with("→ cutOff");
    assert!(history.iter().any(is_cut_off), "{history:?}");
    let rows = cluster.rows("/api/clusters").await;
    assert!(rows.iter().any(|row| row["name"] == "us-west" && row["lease_by"] == "tunnel"), "{rows:?}");
    gateway.disconnect();
    control.stop().await;
}

const CART: &str =
    "apiVersion: v1\nkind: Service\nmetadata:\n  name: cart\n  namespace: shop\nspec:\n  ports:\n    - port: 80\n";

#[tokio::test(flavor = "multi_thread")]
async fn a_control_without_state_and_member_keeps_its_clients_view_of_remote_clusters() {
    let cluster = TestCluster::new(64);
    let (federation_member, west) = (FakeMember::default(), RemoteCluster::new());
    federation_member.set_members(west.records());
    let control = cluster.start();
    let (member_trigger, member_drain) = Drain::pair();
    let member = cluster.identity("isthmus-system", "federation", "member").await;
    let served = federation_member.serve(&member, cluster.member(), member_drain);
    let gateway = cluster.identity("isthmus-system", "gateway", "gw").await;
    let mut gateway = cluster.subscribe(&gateway, Role::Gateway, "gw");
    let knows_west = |client: &support::Client| {
        let Some(Resource::TrustBundles(trust)) = client.resources.get("trust") else { return false };
        trust.roots.contains_key(&"us-west.mesh.test".parse().unwrap())
            && client.resources.contains_key("cluster/us-west")
    };
    gateway.until("the other cluster", knows_west).await;
    control.stop().await;
    member_trigger.close("the test ends");
    support::within(served).await.unwrap();
    for file in std::fs::read_dir(cluster.path("state-control")).unwrap() {
        let file = file.unwrap().path();
        if file.is_file() {
            std::fs::remove_file(file).unwrap();
        }
    }

    cluster.write("cart.yaml", CART);
    let control = cluster.start();
    gateway
        .until("the new service of the local cluster", |client| client.resources.contains_key("service/shop/cart"))
        .await;
    assert!(knows_west(&gateway), "{:#?}", gateway.resources);
    std::fs::remove_file(cluster.path("config").join("cart.yaml")).unwrap();
    gateway.until("the removal of the service", |client| !client.resources.contains_key("service/shop/cart")).await;
    assert!(knows_west(&gateway), "{:#?}", gateway.resources);

    // The member is back, and the remote cluster has left the mesh.
    federation_member.set_members(west.records().split_off(1));
    federation_member.serve(&member, cluster.member(), Drain::new());
    gateway.until("the removal of the other cluster", |client| !client.resources.contains_key("cluster/us-west")).await;
    gateway.disconnect();
    control.stop().await;
}

async fn apply_update(client: &mut support::Client) {
    let update = client.next().await;
    for upsert in update.upserts {
        client.resources.insert(upsert.key.to_string(), upsert.resource);
    }
    update.ack.accept();
}
