//! The hosts of standbys, and what drains withdraw.

use isthmus_mesh::{hash::fnv1a, public_host::Requests};
use serde_json::{Value, json};

use super::{
    rules::{Gap, gaps},
    *,
};
use crate::summary::Part;

fn hosts(hosts: Value) -> PublicHosts {
    serde_json::from_value(json!({"hasIngress": hosts != json!([]), "isComplete": true, "hosts": hosts})).unwrap()
}

fn named(names: &[&str]) -> PublicHosts {
    hosts(names.iter().map(|name| json!({"name": name})).collect())
}

fn available(names: &[&str]) -> Alternative {
    Alternative::new(Part::new(named(names)), true)
}

#[test]
fn a_standby_needs_the_host_its_tls_and_a_certificate_for_it() {
    let wanted = &hosts(json!([{"name": "www.shop.test", "hasTls": true}])).hosts[0];
    let obstacle = |own: Value| match HostIndex::new(&hosts(json!([own]))).takes(wanted) {
        Takeover::Yes(_) => None,
        Takeover::Cannot(_, obstacle) => Some(obstacle),
        _ => Some(Obstacle::NoListener),
    };
    let wildcard = |name| json!({"name": "*", "hasTls": true, "certificate": {"names": [name]}});
    assert_eq!(obstacle(wildcard("*.shop.test")), None);
    assert_eq!(obstacle(wildcard("api.shop.test")), Some(Obstacle::CertificateMismatch));
    assert_eq!(obstacle(json!({"name": "www.shop.test"})), Some(Obstacle::NoTls));
    assert_eq!(obstacle(json!({"name": "api.shop.test"})), Some(Obstacle::NoListener));
    assert_eq!(HostIndex::new(&PublicHosts::default()).takes(wanted), Takeover::Unknown);
    assert_eq!(HostIndex::new(&named(&["*"])).takes(&named(&["port 25"]).hosts[0]), Takeover::Lacks);
}

#[test]
fn the_last_ingress_is_not_withdrawn() {
    let own = named(&["www.test"]);
    let drained = Alternative::new(Part::new(own.clone()), false);
    let expired = hosts(json!([{"name": "www.test", "obstacle": "certificateExpired"}]));
    let starting = Alternative::new(Part::new(PublicHosts::default()), true);
    assert_eq!(withdrawal(&own, &[drained.clone(), drained.clone()]), None);
    assert_eq!(withdrawal(&own, &[drained, available(&["tool.test"])]), None);
    assert_eq!(withdrawal(&own, &[available(&[]), starting]), None);
    assert_eq!(withdrawal(&own, &[Alternative::new(Part::new(expired), true)]), None);
    let older = Alternative::new(Part::default(), true);
    assert!(withdrawal(&own, &[older]).unwrap().includes("www.test"));
}

#[test]
fn only_the_hosts_that_another_cluster_serves_are_withdrawn() {
    for own in [named(&["www.test", "api.test"]), named(&["*"])] {
        let withdrawn = withdrawal(&own, &[available(&["www.test"])]).unwrap();
        assert!(withdrawn.includes("www.test") && !withdrawn.includes("api.test"));
    }
    let regional = withdrawal(&named(&["east.test"]), &[available(&["west.test"])]).unwrap();
    assert!(!regional.includes("east.test"));
}

/// Returns a host with a rule for each prefix. A rule with `!` fails.
fn routed(prefixes: &str) -> PublicHosts {
    let rule = |prefix: &str| {
        let rule = serde_json::from_value(json!({"uri": {"prefix": prefix.trim_end_matches('!')}})).unwrap();
        json!({"requests": Requests::of(&rule), "answers": if prefix.ends_with('!') { "nothing" } else { "all" }})
    };
    let rules: Vec<_> = prefixes.split_whitespace().map(rule).collect();
    hosts(json!([{"name": "www.test", "rules": rules, "rulesDigest": fnv1a(prefixes.bytes()) as u32}]))
}

#[test]
fn a_standby_must_answer_each_path_before_a_drain_withdraws_the_host() {
    for (home, standby, expected) in [
        ("/api/v1 /img", "/img/ /api /eu!", "ready"),
        ("/api /old!", "/ /api!", "ready"),
        ("/api /", "/api! /", "failing"),
        ("/", "/api! /", "failing"),
        ("/api /img", "/img", "missing"),
        ("/", "/api /img", "unknown"),
        ("/", "", "unknown"),
    ] {
        let own = routed(home);
        let other = routed(standby);
        let found = match gaps(&own.hosts[0], &other.hosts[0])[..] {
            [] => "ready",
            [Gap::Failing { .. }] => "failing",
            [Gap::Missing(_)] => "missing",
            _ => "unknown",
        };
        assert_eq!(found, expected, "{home} and {standby}");
        assert_eq!(withdrawal(&own, &[Alternative::new(Part::new(other), true)]).is_some(), expected == "ready");
    }
}

#[test]
fn a_host_that_a_limit_has_cut_off_is_not_withdrawn() {
    let cut = |names: &[&str]| {
        let mut hosts = named(names);
        hosts.truncate(1);
        hosts
    };
    let busy = Alternative::new(Part::new(cut(&["api.test", "blog.test"])), true);
    let withdrawn = withdrawal(&named(&["api.test", "www.test"]), &[busy]).unwrap();
    assert!(withdrawn.includes("api.test") && !withdrawn.includes("www.test"));
    let withdrawn = withdrawal(&cut(&["api.test", "www.test"]), &[available(&["api.test"])]).unwrap();
    assert!(withdrawn.includes("api.test") && !withdrawn.includes("www.test"));
}
