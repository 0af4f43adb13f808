//! Clusters that are lost, replaced or copied, and commands that would cost the quorum.

use isthmus_base::{disk, federation_key::KnownMembers, membership::Blob};
use isthmus_wire::signing::FederationKey;
use serde_json::{Value, json};

use super::{Cluster, contains, copy_files, eventually};

fn mesh<const N: usize>(network: u8, names: [&'static str; N]) -> [Cluster; N] {
    let clusters: [Cluster; N] =
        std::array::from_fn(|at| Cluster::start_new(names[at], [127, 48, network, at as u8 + 1]));
    clusters[0].post("/bootstrap", &json!({})).unwrap();
    clusters[1..].iter().for_each(|cluster| cluster.join(&clusters[0]));
    for cluster in &clusters {
        let is_settled = |status: &Value| {
            let voters = status["voters"].as_array().unwrap().len();
            status["quorum"] == true
                && status["changing"] == false
                && voters == isthmus_federation::voters::voter_count(N)
        };
        eventually("the voters are chosen", || cluster.status(), is_settled);
    }
    clusters
}

impl Cluster {
    fn agree(&self, request: &Value) {
        eventually("it agrees", || self.post("/takeover", request), Result::is_ok);
    }

    fn is_superseded(&self) -> bool {
        self.running.as_ref().unwrap().1.is_superseded()
    }

    /// Ends the process as soon as it has decided on a new log, and starts it again.
    fn change_log(&mut self) {
        eventually("it takes a new log", || self.is_superseded(), |is| *is);
        self.kill();
        self.start();
    }

    /// Records the other members beside the key, as control does.
    fn record_members(&self, clusters: &[&str], ejected: &[&Self]) {
        let key_of = |cluster: &Self| Blob(FederationKey::from_pkcs8(&cluster.key).unwrap().public());
        let known = KnownMembers {
            key: key_of(self),
            clusters: clusters.iter().copied().map(String::from).collect(),
            ejected_keys: ejected.iter().copied().map(key_of).collect(),
        };
        disk::store_versioned(self.state_dir.path().join(KnownMembers::FILE), KnownMembers::VERSION, &known).unwrap();
    }

    fn problems(&self) -> Value {
        self.status()["problems"].to_string().into()
    }

    /// Returns a member at another address, with the same keys and no state. It does not run yet.
    fn twin(&self, address: [u8; 4]) -> Self {
        let mut twin = Self::start_new(self.name, address);
        twin.kill();
        twin.key.clone_from(&self.key);
        twin.identity = self.identity.clone();
        twin
    }
}

#[test]
fn two_survivors_take_over_once_both_agree_and_the_lost_cluster_is_told() {
    let [mut east, mut west, mut south] = mesh(31, ["us-east", "us-west", "ap-south"]);
    let request = json!({ "lost": ["us-east"] });
    assert!(west.post("/takeover", &request).unwrap_err().contains("us-east is not lost"));
    east.kill();
    west.agree(&request);
    assert_eq!(west.post("/takeover", &request).unwrap()["waiting_for"][0]["cluster"], "ap-south");
    assert_eq!(west.post("/takeover/withdraw", &json!({})).unwrap()["phase"], "withdrawn");
    south.agree(&request);
    let missing = || west.post("/takeover", &json!({ "lost": ["us-east"], "dry_run": true })).unwrap();
    eventually("us-west hears ap-south", missing, |progress| progress["waiting_for"] == json!([]));
    assert!(!west.is_superseded());

    west.agree(&request);
    west.change_log();
    south.change_log();
    eventually("it is done", || south.post("/takeover", &request).unwrap()["phase"].clone(), contains("done"));
    east.start();
    eventually("us-east is told", || east.problems(), contains("taken over"));
    assert_eq!(south.member("us-east", "ejected"), true);

    let mut reverse = json!({ "lost": ["us-west", "ap-south"], "dry_run": true });
    assert!(east.post("/takeover", &reverse).unwrap_err().contains("second mesh"));
    reverse["force"] = true.into();
    assert_eq!(east.post("/takeover", &reverse).unwrap()["phase"], "planned", "the witness may lie");
    let (_, backup) = east.request("GET", "/backup", vec![]);
    let (_, refusal) = east.request("POST", "/restore", backup);
    assert!(String::from_utf8(refusal).unwrap().contains("second mesh"));
    let token = west.post("/tokens", &json!({ "cluster": "us-east" })).unwrap();
    let refusal = east.post("/join", &json!({ "token": token["token"] })).unwrap_err();
    assert!(refusal.contains("taken over"), "{refusal}");

    Cluster::start_new("us-east", [127, 48, 31, 4]).join(&west);
}

#[test]
fn the_only_voter_loses_its_volume_starts_no_second_mesh_and_returns_with_its_key() {
    let [mut east, mut west] = mesh(32, ["us-east", "us-west"]);
    east.lose_disk();
    east.record_members(&["us-west"], &[]);
    let refusal = east.post("/bootstrap", &json!({})).unwrap_err();
    assert!(refusal.contains("take-over --lost-state us-east"), "{refusal}");

    west.agree(&json!({ "lost_state": ["us-east"] }));
    west.change_log();
    east.join(&west);
    assert_eq!(west.member("us-east", "operator"), true);
}

#[test]
fn a_member_that_does_not_know_the_new_operator_says_how_it_can_join() {
    let [mut east, mut west] = mesh(38, ["us-east", "us-west"]);
    east.kill();
    west.agree(&json!({ "lost_state": ["us-east"] }));
    west.change_log();
    east.start();
    eventually("us-east notices", || east.member("us-west", "excluded"), contains("takeover"));
    let token = west.post("/tokens", &json!({ "cluster": "us-east" })).unwrap();
    let request = json!({ "token": token["token"] });
    let refusal = east.post("/join", &request).unwrap_err();
    assert!(refusal.contains("empty state directory"), "{refusal}");
    east.lose_disk();
    east.post("/join", &request).unwrap();
}

#[test]
fn a_restore_repeats_the_ejections_that_control_has_recorded() {
    let [mut east, _west, south] = mesh(39, ["us-east", "us-west", "ap-south"]);
    let (_, backup) = east.request("GET", "/backup", vec![]);
    east.lose_disk();
    east.record_members(&["us-west"], &[&south]);
    let (_, restored) = east.request("POST", "/restore", backup);
    assert_eq!(serde_json::from_slice::<Value>(&restored).unwrap()["waiting"], json!(["us-west"]));
    assert_eq!(east.member("ap-south", "ejected"), true);
}

#[test]
fn a_voter_that_the_quorum_needs_is_neither_ejected_nor_replaced() {
    let [east, west, mut south] = mesh(33, ["us-east", "us-west", "ap-south"]);
    let token = east.post("/tokens", &json!({ "cluster": "us-west" })).unwrap();
    south.kill();
    eventually("us-east notices", || east.status()["sessions"].clone(), |sessions| *sessions == json!(["us-west"]));
    let refusal = east.post("/eject", &json!({ "cluster": "us-west" })).unwrap_err();
    assert!(refusal.contains("first start or eject ap-south"), "{refusal}");
    let refusal = Cluster::start_new("us-west", [127, 48, 33, 4]).post("/join", &json!({ "token": token["token"] }));
    assert!(refusal.unwrap_err().contains("no quorum without the vote of us-west"));
    eventually("us-west knows", || west.status()["indispensable"].clone(), contains("no quorum"));
}

#[test]
fn a_copy_withdraws_and_is_named_while_the_original_keeps_its_session() {
    let [east, mut west] = mesh(34, ["us-east", "us-west"]);
    let mut copy = west.twin([127, 48, 34, 3]);
    west.kill();
    copy_files(west.state_dir.path(), copy.state_dir.path());
    west.start();
    eventually("a restart is no copy", || west.status()["sessions"].clone(), |found| *found == json!(["us-east"]));
    copy.start();
    eventually("the copy knows", || copy.problems(), contains("this is a copy of us-west"));
    eventually("us-east names it", || east.problems(), contains("a copy of us-west"));
    assert_eq!(east.member("us-west", "excluded"), Value::Null);
    west.post("/tokens", &json!({ "cluster": "ap-south" })).unwrap();
}

#[test]
fn a_replaced_installation_is_cut_off_even_if_its_successor_has_the_same_authority() {
    let [east, west] = mesh(35, ["us-east", "us-west"]);
    let mut successor = west.twin([127, 48, 35, 3]);
    successor.key = FederationKey::generate_pkcs8().unwrap();
    successor.start();
    successor.join(&east);
    eventually("the earlier one is told", || west.problems(), contains("has replaced this one"));
    assert_eq!(west.status()["sessions"], json!([]));
}

#[test]
fn a_survivor_that_has_just_started_waits_for_a_cluster_whose_join_it_has_missed() {
    let [mut east, mut west] = mesh(40, ["us-east", "us-west"]);
    west.kill();
    let south = Cluster::start_new("ap-south", [127, 48, 40, 3]);
    south.join(&east);
    east.kill();
    west.start();
    let progress = west.post("/takeover", &json!({ "lost": ["us-east"] })).unwrap();
    assert_eq!(progress["waiting_for"][0]["cluster"], "ap-south");
    assert!(!west.is_superseded());
}
