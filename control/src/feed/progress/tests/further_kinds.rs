//! Who gets the further kinds, when, and in which form.

use isthmus_mesh::{
    feed::internal::further::{FurtherKind, Recipients},
    model::{Drained, internal::Ejection},
    public_dns::{Settings, Steering},
    request::ingress::Withdrawal,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::*;

const ZONE: &str = "further/ingresses/*/publicZone";
const WITHDRAWAL: &str = "further/ingresses/*/withdrawal";
const EJECTION: &str = "further/proxies/*/ejection";

/// A kind that only this test knows.
#[derive(Serialize, Deserialize)]
struct Greeting {
    namespace: String,
}

impl FurtherKind for Greeting {
    const NAME: &'static str = "greeting";
    const RECIPIENTS: Recipients = Recipients::Sidecars;
    const NEEDS_FEDERATION: bool = false;

    fn namespace(&self) -> Option<&str> {
        Some(&self.namespace)
    }
}

fn zone() -> Steering {
    let clusters = [("east".parse().unwrap(), "ingress.east.test".parse().unwrap())].into();
    let names = [("www".parse().unwrap(), "www.test".parse().unwrap())].into();
    Steering::new(Settings::new("edge.test".parse().unwrap(), clusters, names, None).unwrap())
}

/// Starts a drain with its withdrawal, or ends it.
fn set_drain(cache: &mut SnapshotCache, is_drained: bool) {
    let mut withdrawal = Withdrawal::default();
    withdrawal.served_elsewhere = Some([("www.test".into(), true)].into());
    cache.set_drained(Drained { cluster: is_drained.then(|| "drain-east".into()), ..Drained::default() }).unwrap();
    cache.set_further(is_drained.then_some(&withdrawal)).unwrap();
}

/// Lets a client connect with what it has.
fn connect(client: &mut Client, role: WireRole) {
    let scoped = client.versions.iter().filter(|(key, _)| buckets::is_scoped(key));
    let scoped_versions = scoped.map(|(key, version)| (key.clone(), *version)).collect();
    let hello = hello(client.is_older, buckets::CONTENT_RUN, &client.versions);
    let hello = Hello { role: role.into(), scoped_versions, ..hello };
    client.progress = Progress::new(client.role, &identity("shop", "cart"), hello);
}

fn ingress(is_older: bool) -> Client {
    let mut client = Client::new(Role::Proxy, is_older);
    connect(&mut client, WireRole::Ingress);
    client
}

fn further_keys(client: &Client) -> Vec<&str> {
    client.versions.keys().map(String::as_str).filter(|key| key.starts_with("further/")).collect()
}

#[test]
fn each_client_gets_only_its_kinds_and_only_once() {
    let mut cache = SnapshotCache::default();
    set_drain(&mut cache, true);
    cache.set_further([&zone()]).unwrap();
    cache.set_further([&Ejection {}]).unwrap();
    cache.set_further(&["shop", "shop2"].map(|namespace| Greeting { namespace: namespace.into() })).unwrap();
    let greeting = "further/sidecars/shop/greeting";
    for (role, wire_role, is_older, expected) in [
        (Role::Proxy, WireRole::Ingress, false, vec![ZONE, WITHDRAWAL, EJECTION, greeting]),
        (Role::Proxy, WireRole::Proxy, false, vec![EJECTION, greeting]),
        (Role::NodeProxy, WireRole::NodeProxy, false, vec![EJECTION]),
        (Role::Proxy, WireRole::AmbientPod, false, vec![]),
        (Role::Gateway, WireRole::Gateway, false, vec![]),
        (Role::NodeAgent, WireRole::NodeAgent, false, vec![]),
        (Role::Proxy, WireRole::Proxy, true, vec![]),
    ] {
        let mut client = Client::new(role, is_older);
        connect(&mut client, wire_role);
        let part = client.progress.next_part(cache.snapshot()).unwrap();
        let has_zone = part.wire_resources().iter().any(|one| String::from_utf8_lossy(&one.body).contains("edge.test"));
        assert_eq!(has_zone, wire_role == WireRole::Ingress, "{wire_role:?}");
        client.apply(&part);
        assert_eq!(further_keys(&client), expected, "{wire_role:?}");
        connect(&mut client, wire_role);
        assert!(client.progress.next_part(cache.snapshot()).unwrap().wire_resources().is_empty(), "{wire_role:?}");
    }
}

#[test]
fn a_withdrawal_comes_no_later_than_its_drain_and_goes_no_earlier() {
    let services = |clusters| (0..2000).map(|index| endpoints(index, clusters)).collect();
    // The drain changes after each number of messages of a long pass.
    for messages in 0..8 {
        let mut cache = SnapshotCache::default();
        let mut client = ingress(false);
        for (clusters, is_drained) in [(0, true), (1, false)] {
            cache.replace(services(clusters)).unwrap();
            for message in 0.. {
                if message == messages {
                    set_drain(&mut cache, is_drained);
                }
                match client.progress.next_part(cache.snapshot()) {
                    Some(part) => {
                        client.apply(&part);
                        // A real client keeps a removed resource until the last message of the pass.
                        if (is_drained || part.last) && client.versions.contains_key("drained") {
                            assert_eq!(further_keys(&client), [WITHDRAWAL], "{messages} messages");
                        }
                    }
                    None if message >= messages => break,
                    None => {}
                }
            }
            assert_eq!(client.versions.contains_key(WITHDRAWAL), is_drained);
        }
    }
}

#[test]
fn a_partial_snapshot_removes_only_what_the_local_cluster_decides() {
    let mut cache = SnapshotCache::default();
    cache.set_further([&zone()]).unwrap();
    cache.set_further([&Ejection {}]).unwrap();
    let mut client = ingress(false);
    client.catch_up(cache.snapshot());
    let mut restarted = SnapshotCache::default();
    connect(&mut client, WireRole::Ingress);
    for (is_partial, expected) in [(true, vec![EJECTION]), (false, vec![])] {
        restarted.set_partial(is_partial);
        client.catch_up(restarted.snapshot());
        assert_eq!(further_keys(&client), expected);
    }
}

#[test]
fn an_ingress_of_version_3_gets_the_zone_and_the_withdrawal_inside_drained() {
    let mut cache = SnapshotCache::default();
    let mut client = ingress(true);
    let next = |client: &mut Client, cache: &SnapshotCache| {
        let part = client.progress.next_part(cache.snapshot()).unwrap();
        client.apply(&part);
        Vec::from_iter(part.wire_resources().iter().map(|one| serde_json::from_slice::<Value>(&one.body).unwrap()))
    };
    cache.set_further([&zone()]).unwrap();
    let with_zone = json!({"kind": "drained", "cluster": null, "services": {}, "publicDns": zone()});
    assert_eq!(next(&mut client, &cache), std::slice::from_ref(&with_zone));
    cache.set_further([&Ejection {}]).unwrap();
    assert!(next(&mut client, &cache).is_empty());

    set_drain(&mut cache, true);
    let mut drained = with_zone.clone();
    drained["cluster"] = "drain-east".into();
    drained["servedElsewhere"] = json!({"www.test": true});
    assert_eq!(next(&mut client, &cache), std::slice::from_ref(&drained));
    connect(&mut client, WireRole::Ingress);
    assert_eq!(next(&mut client, &cache), [drained], "its bucket is replaced");

    set_drain(&mut cache, false);
    assert_eq!(next(&mut client, &cache), [with_zone]);
    assert!(client.versions.contains_key("drained"));
    cache.set_further(None::<&Steering>).unwrap();
    next(&mut client, &cache);
    assert!(client.versions.is_empty());
}
