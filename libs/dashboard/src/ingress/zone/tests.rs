//! Which other clusters east names.

use serde_json::{Value, json};

use super::*;

fn report(cluster: &str, health: Value) -> Value {
    let listed = ["east", "west", "north", cluster].map(|name| (name, format!("{name}.example.com")));
    let settings = json!({
        "zone": "edge.example.com", "clusters": BTreeMap::from(listed), "names": {"www": "www.example.com"},
        "addresses": [format!("{cluster}.cloud.test")],
    });
    json!({"settings": settings, "health": {"www": health}})
}

fn hosts(rules_digest: u32) -> PublicHosts {
    let host = json!({"name": "www.example.com", "rulesDigest": rules_digest});
    serde_json::from_value(json!({"hasIngress": true, "isComplete": true, "hosts": [host]})).unwrap()
}

fn peer(cluster: &str, standing: Standing, report: Value) -> ZonePeer {
    let report = Part::new(serde_json::from_value(report).unwrap());
    ZonePeer::new(cluster.parse().unwrap(), standing, report, Part::new(hosts(1)))
}

fn serving(cluster: &str, standing: Standing) -> ZonePeer {
    peer(cluster, standing, report(cluster, json!({})))
}

fn drained_east(own_health: Value, peers: &[ZonePeer]) -> Value {
    let local = serde_json::from_value(report("east", own_health)).unwrap();
    json!(steer(&local, &hosts(1), 0, peers).unwrap())
}

/// Returns the substitute, the successor and the unheard cluster for `www`.
fn alternatives(peers: &[ZonePeer]) -> [String; 3] {
    let www = &drained_east(json!({}), peers)["names"]["www"];
    ["substitute", "successor", "unheard"].map(|role| www[role].as_str().unwrap_or("-").to_owned())
}

#[test]
fn the_nearest_cluster_that_is_alive_and_serves_is_named() {
    let north = serving("north", Standing::Available);
    assert_eq!(alternatives(&[serving("west", Standing::Available), north.clone()]), ["west", "west", "-"]);
    let mut without_ingress = report("west", json!({}));
    without_ingress["health"] = Value::Null;
    let mut other_host = report("west", json!({}));
    other_host["settings"]["names"]["www"] = "shop.example.com".into();
    let mut other_zone = report("west", json!({}));
    other_zone["settings"]["zone"] = "other.example.com".into();
    let expired = report("west", json!({"obstacle": "certificateExpired"}));
    let failing = [without_ingress, other_host, other_zone, expired, json!({})];
    let failing = failing.map(|report| peer("west", Standing::Available, report));
    for west in failing.into_iter().chain([serving("west", Standing::Down), serving("west", Standing::Doubtful)]) {
        assert_eq!(alternatives(&[west, north.clone()]), ["north", "north", "-"]);
    }
}

#[test]
fn a_drained_cluster_stands_in_for_a_failing_one_but_takes_no_other_drain() {
    assert_eq!(alternatives(&[serving("west", Standing::Doubtful)]), ["west", "-", "-"]);
    assert_eq!(alternatives(&[serving("west", Standing::Unheard)]), ["-", "-", "west"]);
}

#[test]
fn a_drain_moves_nobody_to_a_cluster_with_other_paths_or_without_tls() {
    let west = ZonePeer { hosts: Part::new(hosts(2)), ..serving("west", Standing::Available) };
    assert_eq!(alternatives(&[west]), ["west", "-", "-"]);
    let steering = drained_east(json!({"hasTls": true}), &[serving("west", Standing::Available)]);
    assert_eq!(steering["names"]["www"], json!({"needsTls": true}));
}

#[test]
fn an_unlisted_member_changes_nothing_whatever_it_claims() {
    let mut claim = report("stranger", json!({"hasTls": true}));
    claim["settings"]["names"]["login"] = "login.example.com".into();
    assert_eq!(drained_east(json!({}), &[peer("stranger", Standing::Available, claim)]), drained_east(json!({}), &[]));
}

#[test]
fn a_name_of_one_listed_cluster_exists_in_all() {
    let mut newer = report("west", json!({}));
    newer["settings"]["names"]["api"] = "api.example.com".into();
    newer["health"]["api"] = json!({});
    let steering = drained_east(json!({}), &[peer("west", Standing::Available, newer)]);
    assert_eq!(steering["names"]["api"]["substitute"], "west");
    assert_eq!(steering["addresses"], json!({"west": ["west.cloud.test"]}));
}
