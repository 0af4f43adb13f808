//! The findings for each mistake in a delegation.

use isthmus_dashboard::api::PublicZone;
use serde_json::json;

use super::{judge::findings, lookup::Facts};
use crate::finding::Severity::{self, Error, Note, Ok as Fine, Warning};

fn zone() -> PublicZone {
    let server = |cluster: &str, address: &str| json!({"cluster": cluster, "name": format!("{cluster}.shop.test"), "addresses": [address]});
    let serving = |cluster: &str| json!({"cluster": cluster, "state": "serving", "share_ratio": 1.0, "reason": ""});
    let www =
        json!({"name": "www.edge.shop.test", "host": "www.shop.test", "clusters": [serving("east"), serving("west")]});
    let servers = [server("east", "192.0.2.1"), server("west", "192.0.2.2")];
    serde_json::from_value(json!({"zone": "edge.shop.test", "ttl_ms": 1000, "name_servers": servers, "names": [www]}))
        .unwrap()
}

fn complete() -> Facts {
    let addresses = [("east.shop.test", "192.0.2.1"), ("west.shop.test", "192.0.2.2")];
    Facts {
        delegation: addresses.map(|(name, _)| name.into()).into(),
        addresses: addresses.map(|(name, address)| (name.into(), [address.parse().unwrap()].into())).into(),
        aliases: [("www.shop.test".into(), vec!["cdn.test".into(), "www.edge.shop.test".into()])].into(),
        ..Facts::default()
    }
}

/// Asserts that a change causes one finding, and returns the records to create.
fn expect(change: impl FnOnce(&mut PublicZone, &mut Facts), severity: Severity, words: &str) -> Vec<String> {
    let mut zone = zone();
    let mut facts = complete();
    change(&mut zone, &mut facts);
    let mut found = findings(&zone, Ok(&facts), &[]);
    found.retain(|finding| finding.severity != Fine || severity == Fine);
    assert!(found.len() == 1 && found[0].severity == severity && found[0].message.contains(words), "{found:?}");
    found[0].lines.iter().flat_map(|lines| lines.lines().skip(1)).map(str::to_owned).collect()
}

#[test]
fn a_complete_delegation_needs_no_records() {
    assert_eq!(expect(|_, _| {}, Fine, "2 name servers"), [""; 0]);
}

#[test]
fn a_new_zone_gets_all_its_records_also_where_nothing_can_be_looked_up() {
    let expected = "; The records for edge.shop.test
edge.shop.test. 3600 IN NS east.shop.test.
edge.shop.test. 3600 IN NS west.shop.test.
east.shop.test. 3600 IN A 192.0.2.1
west.shop.test. 3600 IN A 192.0.2.2
www.shop.test. 300 IN CNAME www.edge.shop.test.";
    for facts in [Ok(&Facts::default()), Err("no resolver")] {
        let found = findings(&zone(), facts, &[]);
        assert_eq!(found[0].lines.as_deref(), Some(expected));
        assert!(found.iter().all(|finding| finding.severity == Warning), "{found:?}");
    }
}

#[test]
fn each_mistake_of_the_parent_zone_is_named() {
    let lacks_west = expect(|_, facts| drop(facts.delegation.pop_last()), Warning, "lacks west");
    assert_eq!(lacks_west, ["edge.shop.test. 3600 IN NS west.shop.test."]);
    expect(|_, facts| facts.delegation.extend(["old.shop.test".into()]), Error, "also delegated to old.shop.test");
    expect(|_, facts| facts.has_signer = true, Error, "DS record");
    expect(|_, facts| drop(facts.addresses.pop_last()), Error, "has no address");
    let elsewhere = |_: &mut _, facts: &mut Facts| facts.aliases.values_mut().for_each(|aliases| aliases.truncate(1));
    assert_eq!(expect(elsewhere, Warning, "leads to cdn.test"), ["www.shop.test. 300 IN CNAME www.edge.shop.test."]);
    let apex = |_: &mut _, facts: &mut Facts| facts.apexes.extend(facts.aliases.pop_last().map(|(host, _)| host));
    assert_eq!(expect(apex, Note, "apex"), [""; 0]);
}

#[test]
fn a_silent_name_server_gets_new_records_only_if_its_ingress_has_moved() {
    let silence = |facts: &mut Facts| facts.faults.extend([("192.0.2.2".parse().unwrap(), "does not answer".into())]);
    assert_eq!(expect(|_, facts| silence(facts), Error, "does not answer at 192.0.2.2"), [""; 0]);
    let moved = |zone: &mut PublicZone, facts: &mut Facts| {
        zone.name_servers[1].addresses = vec!["192.0.2.9".into()];
        silence(facts);
    };
    assert_eq!(expect(moved, Error, "does not answer"), ["west.shop.test. 3600 IN A 192.0.2.9"]);
}

#[test]
fn clusters_that_are_not_alike_are_named() {
    expect(
        |zone, _| zone.name_servers[0].addresses.push("2001:db8::1".into()),
        Warning,
        "IPv6 alone get no address from west",
    );
    expect(|zone, _| zone.name_servers[0].addresses = vec!["10.0.0.1".into()], Warning, "other addresses");
    let failing = |zone: &mut PublicZone, _: &mut _| {
        zone.names[0].clusters[1].state = isthmus_dashboard::api::PublicNameState::Failing
    };
    expect(failing, Warning, "west does not serve www.edge.shop.test");
}
