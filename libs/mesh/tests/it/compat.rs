//! The forms of earlier releases, as programs of those releases use them.

#![allow(deprecated)]

mod older_proxies;

use isthmus_mesh::{
    failover::window::is_grpc_failure,
    request::{
        claims::Claims,
        filter::Chain,
        response_flag::{Blame, ResponseFlag},
    },
};
use serde_json::{from_value, json};

#[test]
fn a_response_flag_names_who_has_caused_the_failure() {
    assert_eq!(ResponseFlag::NoRouteFound.blame(), Blame::Operator);
    assert_eq!(ResponseFlag::RateLimitServiceError.blame(), Blame::Local);
    assert_eq!(ResponseFlag::RateLimited.blame(), Blame::Client);
    assert_eq!(ResponseFlag::NoHealthyUpstream.blame(), Blame::Upstream);
}

#[test]
fn the_grpc_failures_are_those_of_envoy() {
    let failures: Vec<u8> = (0..=16).filter(|status: &u8| is_grpc_failure(&status.to_string())).collect();
    assert_eq!(failures, [2, 4, 12, 13, 14, 15]);
    assert!(!is_grpc_failure(""));
}

#[test]
fn issuer_and_subject_come_only_together() {
    let claims = |payload| Claims::new(from_value(payload).unwrap(), &[]);
    assert_eq!(claims(json!({"iss": "idp", "sub": "ann"})).issuer_and_subject(), Some(("idp", "ann")));
    assert_eq!(claims(json!({"iss": "idp"})).issuer_and_subject(), None);
}

#[test]
fn an_empty_chain_has_no_scripts() {
    assert!(!Chain::new(vec![]).has_scripts());
}
