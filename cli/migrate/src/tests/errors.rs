//! Which calls of a new pod count as errors, and when they are too many.

use std::collections::BTreeSet;

use super::{model::requests, *};
use crate::{
    mesh::Mesh,
    tally::{Tally, Verdict},
};

const TO_LEDGER: &str = "reporter=source destination_service_namespace=billing destination_service_name=ledger";

/// Counts the metrics of a pod in a cluster with these policies.
fn tally(policies: Vec<Value>, pod: &str, metrics: &str) -> Tally {
    let objects = Cluster::with(policies).objects("east");
    Tally::of_pod(&Mesh::new(&objects, &BTreeSet::new()).unwrap(), &pod_with_sidecar(pod), metrics)
}

fn authorization(spec: Value) -> Vec<Value> {
    vec![policy("AuthorizationPolicy", "billing/callers", spec)]
}

fn allow(source: Value) -> Value {
    json!({ "rules": [{ "from": [{ "source": source }] }] })
}

fn deny(source: Value) -> Value {
    json!({ "action": "DENY", "rules": [{ "from": [{ "source": source }] }] })
}

/// Returns the metrics of a pod that has denied ten requests of a caller.
fn denials_of(principal: &str) -> String {
    requests(&format!("reporter=destination response_code=403 source_principal={principal}"), 10)
        + "isthmus_proxy_authorization_total{action=\"ALLOW\",result=\"denied\",policy=\"none\",dry_run=\"false\"} 10\n"
}

#[test]
fn a_denial_counts_unless_istios_policies_deny_every_request_of_that_caller() {
    let by_path = json!({ "action": "DENY", "rules": [{ "to": [{ "operation": { "paths": ["/admin"] } }] }] });
    for (spec, is_excused) in [
        (json!({}), true),
        (allow(json!({ "principals": ["cluster.local/ns/shop/sa/other"] })), true),
        (allow(json!({ "principals": ["cluster.local/ns/shop/sa/default"] })), false),
        (allow(json!({ "principals": ["*/sa/default"] })), false),
        (allow(json!({ "namespaces": ["sh*"], "notServiceAccounts": ["shop/default"] })), true),
        (allow(json!({ "serviceAccounts": ["default"] })), true),
        (allow(json!({ "ipBlocks": ["10.0.0.0/8"] })), false),
        (deny(json!({ "namespaces": ["shop"] })), true),
        (deny(json!({ "notNamespaces": ["shop"] })), false),
        (deny(json!({ "namespaces": ["shop"], "ipBlocks": ["10.0.0.0/8"] })), false),
        (by_path, false),
    ] {
        let expected = if is_excused {
            Tally { excused: 10, ..Tally::default() }
        } else {
            Tally { calls: 10, denied: 10, ..Tally::default() }
        };
        for domain in ["cluster.local", "east.mesh.local"] {
            let inbound = denials_of(&format!("spiffe://{domain}/ns/shop/sa/default"));
            assert_eq!(tally(authorization(spec.clone()), "billing/ledger", &inbound), expected, "{spec}");
        }
        let outbound = requests(&format!("{TO_LEDGER} response_code=403"), 10);
        assert_eq!(tally(authorization(spec.clone()), "shop/web", &outbound), expected, "{spec}");
    }
}

#[test]
fn a_caller_that_may_have_lost_its_identity_or_that_only_a_dry_run_denies_counts() {
    let policies = authorization(allow(json!({ "namespaces": ["other"] })));
    assert_eq!(tally(policies.clone(), "billing/ledger", &denials_of("unknown")).denied, 10);
    let mut dry_run = policies;
    dry_run[0]["metadata"]["annotations"] = json!({ "istio.io/dry-run": "true" });
    assert_eq!(tally(dry_run, "billing/ledger", &denials_of("spiffe://cluster.local/ns/shop/sa/default")).denied, 10);
}

#[test]
fn the_applications_own_403_and_an_injected_fault_are_no_errors() {
    let metrics = requests("reporter=destination response_code=403", 10)
        + &requests(&format!("{TO_LEDGER} response_code=403"), 10)
        + &requests(&format!("{TO_LEDGER} response_code=503 response_flags=FI"), 10);
    assert_eq!(tally(vec![], "shop/web", &metrics), Tally { calls: 30, ..Tally::default() });
}

#[test]
fn failures_of_grpc_of_tcp_and_of_handshakes_count() {
    let metrics = requests("reporter=destination response_code=200 grpc_response_status=14", 1)
        + &requests("reporter=destination response_code=200 grpc_response_status=5", 50)
        + "istio_tcp_connections_opened_total{reporter=\"source\",response_flags=\"UF\"} 2\n\
           istio_tcp_connections_closed_total{reporter=\"source\",response_flags=\"UF\"} 2\n\
           isthmus_istio_handshake_failures_total{direction=\"inbound\"} 4\n\
           isthmus_proxy_refused_total{port=\"inbound\",reason=\"handshake\"} 4\n\
           isthmus_proxy_refused_total{port=\"inbound\",reason=\"plaintext\"} 8\n\
           isthmus_proxy_refused_total{port=\"inbound\",reason=\"own_port\"} 16\n";
    assert_eq!(tally(vec![], "shop/web", &metrics), Tally { calls: 57, failed: 3, handshakes: 12, ..Tally::default() });
}

#[test]
fn another_pod_adds_only_the_calls_that_did_not_reach_the_workload() {
    let metrics = requests(&format!("{TO_LEDGER} response_code=503 response_flags=UF"), 3)
        + &requests(&format!("{TO_LEDGER} response_code=503 response_flags=-"), 10)
        + &requests("reporter=source destination_service_name=other response_code=503 response_flags=UF", 10);
    assert_eq!(Tally::of_caller(&[("billing", "ledger")], &metrics), Tally { calls: 3, failed: 3, ..Tally::default() });
}

#[test]
fn a_verdict_needs_enough_calls_or_enough_errors() {
    for (calls, failed, limit, verdict) in [
        (1000, 10, 1.0, Verdict::Healthy),
        (1000, 11, 1.0, Verdict::TooManyErrors),
        (19, 0, 1.0, Verdict::TooFewCalls),
        (50, 2, 1.0, Verdict::TooFewCalls),
        (3, 3, 1.0, Verdict::TooManyErrors),
        (1000, 1, 0.0, Verdict::TooManyErrors),
        (1000, 1000, 100.0, Verdict::Healthy),
    ] {
        assert_eq!(Tally { calls, failed, ..Tally::default() }.verdict(limit), verdict, "{failed} of {calls}");
    }
}
