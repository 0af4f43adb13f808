//! Clusters that share a token or a join secret.

use isthmus_federation::Admit;

use super::*;

const SECRET: &str = "8f14e45fceea167a5a36dedd4bea2543";

impl Cluster {
    fn restart_with(&mut self, fleet: Fleet) {
        self.kill();
        self.fleet = fleet;
        self.start();
    }

    fn wait_for_problem(&self, text: &str) {
        let problems = || self.running.as_ref().unwrap().1.problems.list();
        eventually(text, problems, |problems| problems.iter().any(|problem| problem.text.contains(text)));
    }

    fn wait_until_in_step(&self) {
        eventually(self.name, || self.status(), |status| status["joined"] == true && status["waiting_for"].is_null());
    }

    fn listed_tokens(&self) -> Value {
        serde_json::from_slice(&self.request("GET", "/tokens", vec![]).1).unwrap()
    }
}

#[test]
fn of_clusters_that_join_at_once_a_token_admits_exactly_its_number() {
    let hub = Cluster::start_new("hub", [127, 50, 71, 1]);
    hub.post("/bootstrap", &json!({})).unwrap();
    let token = hub.post("/tokens", &json!({ "cluster": "shop-*", "max_clusters": 3 })).unwrap();
    let join = |shop: &Cluster| shop.post("/join", &json!({ "token": token["token"] }));
    let names = ["shop-a", "shop-b", "shop-c", "shop-d", "shop-e"];
    let shops: Vec<_> =
        names.into_iter().zip(2..).map(|(name, host)| Cluster::start_new(name, [127, 50, 71, host])).collect();
    let results: Vec<_> = std::thread::scope(|scope| {
        let joins: Vec<_> = shops.iter().map(|shop| scope.spawn(move || join(shop))).collect();
        joins.into_iter().map(|thread| thread.join().unwrap()).collect()
    });
    assert_eq!(results.iter().flatten().count(), 3, "{results:?}");
    for (shop, result) in shops.iter().zip(results) {
        match result {
            Ok(_) => assert_eq!(join(shop).unwrap()["unchanged"], true),
            Err(refusal) => assert!(refusal.contains("as many clusters as it may"), "{refusal}"),
        }
    }
    assert_eq!(hub.listed_tokens()[0]["admitted"], 3);
}

#[test]
fn a_used_token_gives_a_member_without_state_a_new_raft_id_and_a_foreign_token_is_refused() {
    let hub = Cluster::start_new("hub", [127, 50, 72, 1]);
    let other_hub = Cluster::start_new("hub", [127, 50, 72, 2]);
    let [own, foreign] = [&hub, &other_hub].map(|issuer| {
        issuer.post("/bootstrap", &json!({})).unwrap();
        json!({ "token": issuer.post("/tokens", &json!({ "cluster": "shop" })).unwrap()["token"] })
    });
    let mut shop = Cluster::start_new("shop", [127, 50, 72, 3]);
    shop.post("/join", &own).unwrap();
    assert!(shop.post("/join", &foreign).unwrap_err().contains("another mesh of that name"));

    let mut copy = Cluster::start_new("shop", [127, 50, 72, 4]);
    copy.key.clone_from(&shop.key);
    copy.lose_disk();
    assert!(copy.post("/join", &own).unwrap_err().contains("is still running"));

    shop.lose_disk();
    eventually("it joins again", || shop.post("/join", &own), Result::is_ok);
    assert_eq!(hub.member("shop", "raft_id"), 3);
}

#[test]
fn a_secret_joins_clusters_in_any_order_and_again_after_a_lost_disk() {
    let secrets = tempfile::tempdir().unwrap();
    let file = |cluster: &str| secrets.path().join(cluster);
    let mut hub = Cluster::start_new("hub", [127, 50, 73, 1]);
    let mut shop = Cluster::start_new("shop", [127, 50, 73, 2]);
    shop.restart_with(Fleet {
        secret: Some(file("shop")),
        addresses: vec![hub.address.to_string()],
        ..Fleet::default()
    });
    shop.wait_for_problem("does not exist yet");
    assert!(shop.post("/bootstrap", &json!({})).unwrap_err().contains("configured to join"));
    std::fs::write(file("shop"), SECRET).unwrap();
    shop.wait_for_problem("belongs to no mesh yet");

    std::fs::write(file("hub"), SECRET.to_uppercase()).unwrap();
    let admit = Admit { clusters: vec!["shop".into()], max_clusters: None, expires: None };
    hub.restart_with(Fleet { bootstrap: true, secret: Some(file("hub")), addresses: vec![], admit: Some(admit) });
    shop.wait_for_problem("does not have the same join secret");
    std::fs::write(file("hub"), SECRET).unwrap();
    shop.wait_until_in_step();

    // A cluster that may start a mesh prefers the mesh that it finds.
    shop.fleet.bootstrap = true;
    shop.lose_disk();
    shop.wait_until_in_step();
    assert_eq!(hub.member("shop", "raft_id"), 3);

    std::fs::remove_file(file("hub")).unwrap();
    hub.wait_for_problem("cannot admit clusters");
    assert!(hub.listed_tokens().as_array().unwrap().iter().all(|token| token["state"] == "withdrawn"));
}
