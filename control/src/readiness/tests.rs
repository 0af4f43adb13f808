//! Rehearsals of several clusters: what is found, what is asked, and what a silent or lying cluster can cause.

mod configurations;
mod fleet;
mod scale;

use std::{sync::Arc, time::Duration};

use isthmus_mesh::readiness::{Finding, Kind, Severity};

use self::fleet::{Cluster, Conduct, Fleet, transmit};
use super::{
    download::Listing,
    handle::Handle,
    peer::{Announcement, Peer},
    protocol::{Content, Query, Request, Response},
    rehearser::{Rehearser, StoredNeeds},
    task::DISK_VERSION,
};

const NO_ADMIN: &str = "action: DENY, rules: [{to: [{operation: {paths: [/admin]}}]}]";

fn only(principal: &str) -> String {
    format!("rules: [{{from: [{{source: {{principals: [{principal}]}}}}]}}]")
}

/// `till` in north calls `orders` in east, which calls `stock` in north. west is the standby of `orders`.
fn shop() -> Fleet {
    let mut fleet = Fleet::default();
    fleet.cluster("east").serve("orders").remember("orders", &["stock"]);
    fleet.cluster("west").serve("orders");
    fleet.cluster("north").serve("stock").remember("till", &["orders"]);
    fleet
}

fn queries(requests: Vec<Request>) -> impl Iterator<Item = Query> {
    requests.into_iter().flat_map(|request| if let Request::Queries(queries) = request { queries } else { vec![] })
}

#[track_caller]
fn assert_has(text: &str, words: &[&str]) {
    assert!(words.iter().all(|word| text.contains(word)), "{text:?} lacks one of {words:?}");
}

#[test]
fn a_healthy_mesh_has_no_findings_and_neither_asks_nor_judges_at_rest() {
    let mut fleet = shop();
    assert!(!fleet.run().requests.is_empty());
    for cluster in fleet.clusters.values() {
        assert_eq!(*cluster.rehearser.responder().unwrap().findings, []);
    }
    let work = fleet.run();
    assert!(work.passes == 0 && work.requests.is_empty(), "{work:?}");
}

#[test]
fn a_rehearsal_leaves_the_imports_that_nobody_calls_packed() {
    let mut fleet = shop();
    fleet.cluster("north").serve("idle");
    fleet.run();
    assert!(fleet.cluster("east").keeps_packed("service/shop/idle"));
    assert!(fleet.cluster("east").keeps_packed("endpoints/shop/idle"));
}

#[test]
fn a_rehearsal_leaves_the_remote_endpoints_of_an_uncalled_local_service_packed() {
    let mut fleet = shop();
    for cluster in ["east", "west", "north"] {
        fleet.cluster(cluster).serve("everywhere");
    }
    fleet.run();
    assert!(fleet.cluster("east").keeps_packed("endpoints/shop/everywhere"));
}

#[test]
fn a_denial_by_the_standby_is_found_and_ends_with_its_repair() {
    let mut fleet = shop();
    fleet.run();
    fleet.cluster("west").authorize("orders", &only("cluster.local/ns/shop/sa/web"));
    fleet.run();
    assert_has(&fleet.cluster("north").findings(Severity::Loss), &["shop/orders", "west", "shop/till"]);
    fleet.cluster("west").authorize("orders", &only("cluster.local/ns/shop/sa/till"));
    fleet.run();
    assert_eq!(fleet.cluster("north").findings(Severity::Loss), "");
}

#[test]
fn the_unexported_services_behind_a_shared_host_are_compared() {
    let mut fleet = Fleet::default();
    let gateway = "selector: {app: edge}, servers: [{hosts: ['*'], port: {number: 80, name: web, protocol: HTTP}}]";
    let route = "hosts: [www.test], gateways: [edge], http: [{route: [{destination: {host: web}}]}]";
    for name in ["east", "west"] {
        fleet.cluster(name).serve("web").withdraw("web");
        fleet.cluster(name).apply("networking.istio.io/v1", "Gateway", "edge", gateway);
        fleet.cluster(name).apply("networking.istio.io/v1", "VirtualService", "www", route);
    }
    fleet.cluster("east").authorize("web", NO_ADMIN);
    assert!(fleet.run().requests.is_empty(), "no summary has shown the host");

    let share_with = |cluster: &mut Cluster, other: &str| {
        cluster.backends = Arc::new([("shop/web".parse().unwrap(), [other.parse().unwrap()].into())].into());
    };
    share_with(fleet.cluster("west"), "east");
    fleet.run();
    assert_eq!(fleet.cluster("west").findings(Severity::Unprotected), "", "east tells only those who share the host");
    share_with(fleet.cluster("east"), "west");
    fleet.run();
    assert_has(&fleet.cluster("west").findings(Severity::Unprotected), &["shop/web", "east"]);
    assert_eq!(fleet.cluster("west").findings(Severity::Unchecked), "");
}

#[test]
fn a_caller_that_would_move_is_judged_under_its_new_identity_at_each_hop() {
    let mut fleet = shop();
    fleet.cluster("north").remember("stock", &["ledger"]).serve("ledger");
    fleet.cluster("north").authorize("ledger", &only("north.mesh.test/ns/shop/sa/stock"));
    fleet.cluster("south").serve("stock").authorize("stock", &only("east.mesh.test/ns/shop/sa/orders"));
    fleet.run();
    assert_has(&fleet.cluster("west").findings(Severity::Loss), &["shop/stock", "south"]);
    assert_has(&fleet.cluster("south").findings(Severity::Loss), &["shop/ledger", "north"]);
}

#[test]
fn a_new_pod_repeats_only_the_questions_about_its_service_and_no_other_cluster_judges() {
    let mut fleet = shop();
    fleet.cluster("north").serve("mail");
    fleet.cluster("east").remember("job", &["mail"]);
    fleet.run();
    fleet.cluster("north").add_pod("mail");
    let work = fleet.run();
    let repeated = queries(work.requests).filter(|query| !matches!(query, Query::Revision(_)));
    assert_eq!(Vec::from_iter(repeated.map(|query| query.service().to_string())), ["shop/mail"]);
    assert_eq!(work.passes, 1);
}

#[test]
fn the_protections_of_a_cluster_outlast_its_pods_its_loss_a_withdrawn_export_and_a_restart_until_it_leaves() {
    let mut fleet = shop();
    fleet.cluster("east").authorize("orders", NO_ADMIN);
    fleet.run();
    let found = fleet.cluster("west").findings(Severity::Unprotected);
    assert_has(&found, &["shop/orders", "east"]);
    fleet.cluster("east").pods = Default::default();
    fleet.run();
    fleet.cluster("west").withdraw("orders");
    fleet.run();
    fleet.cluster("west").export("orders", "");
    fleet.run();
    fleet.cluster("east").conduct = Conduct::Silent;
    let stored = fleet.cluster("west").rehearser.unsaved_needs().unwrap();
    fleet.cluster("west").rehearser = Rehearser::new(transmit(&stored, usize::MAX));
    fleet.run();
    assert_eq!(fleet.cluster("west").findings(Severity::Unprotected), found);
    fleet.clusters.retain(|name, _| name.as_str() != "east");
    fleet.run();
    assert_eq!(fleet.cluster("west").findings(Severity::Unprotected), "");
    assert!(fleet.cluster("west").rehearser.unsaved_needs().unwrap().is_empty());
}

#[test]
fn the_needs_that_release_0_5_stored_are_read_whole_and_written_alike() {
    let file = include_bytes!("../../tests/formats/needs.json");
    let stored: StoredNeeds = isthmus_runtime::disk::parse_versioned("needs.json", DISK_VERSION, file).unwrap();
    assert!(stored.values().flatten().all(|needs| needs.has_pods && needs.service.to_string() == "bookinfo/reviews"));
    let golden: serde_json::Value = serde_json::from_slice(file).unwrap();
    assert_eq!(serde_json::to_value(&stored).unwrap(), golden["body"]);
}

#[test]
fn an_answer_that_changes_gets_a_new_revision() {
    let mut fleet = shop();
    for name in ["alpha", "omega"] {
        fleet.cluster(name).serve("orders");
    }
    fleet.cluster("alpha").label_pods("version", "v1");
    fleet.cluster("east").label_pods("version", "v2");
    fleet.cluster("omega").label_pods("version", "v1");
    fleet.cluster("west").pods = Default::default();
    let denial = "selector: {matchLabels: {version: v2}}, action: DENY, rules: [{}]";
    fleet.cluster("west").apply("security.istio.io/v1", "AuthorizationPolicy", "no-v2", denial);
    let is_of_till = |query: &Query| matches!(query, Query::Admission(one) if one.caller.service_account() == "till");
    let request = Request::Queries(vec![queries(fleet.run().requests).find(is_of_till).unwrap()]);
    let ask = |fleet: &mut Fleet| match fleet.cluster("west").respond("north", &request) {
        Some(Response::Replies { mut replies, .. }) => replies.remove(0),
        _ => panic!("west does not answer"),
    };
    let before = ask(&mut fleet);
    // West answers for pods like those of the first other cluster. The labels of all clusters together stay the same.
    fleet.cluster("alpha").label_pods("version", "v2");
    fleet.run();
    let after = ask(&mut fleet);
    assert_ne!(before.content, after.content);
    assert_ne!(before.revision, after.revision);
}

#[test]
fn a_cluster_without_answers_is_not_checked_and_holds_up_no_other() {
    for conduct in [Conduct::Silent, Conduct::Fails, Conduct::Hangs] {
        let mut fleet = shop();
        fleet.cluster("asia").serve("orders").conduct = conduct;
        fleet.cluster("east").authorize("orders", NO_ADMIN);
        fleet.run();
        assert_has(&fleet.cluster("west").findings(Severity::Unchecked), &["stand in for asia"]);
        assert_has(&fleet.cluster("west").findings(Severity::Unprotected), &["east"]);
    }
}

#[test]
fn old_answers_do_not_count_as_checked_while_a_cluster_withholds_its_new_ones() {
    let mut fleet = shop();
    fleet.run();
    fleet.cluster("west").authorize("orders", NO_ADMIN).conduct = Conduct::Fails;
    fleet.run();
    assert_has(&fleet.cluster("north").findings(Severity::Unchecked), &["west does not answer"]);
    fleet.cluster("west").conduct = Conduct::Answers;
    fleet.run();
    assert_eq!(fleet.cluster("north").findings(Severity::Unchecked), "");
}

#[test]
fn a_cluster_learns_only_of_its_own_identities_its_imports_and_the_needs_of_its_exports() {
    let mut fleet = shop();
    let needs = Query::Needs("shop/orders".parse().unwrap());
    let is_of_till = |query: &Query| matches!(query, Query::Admission(one) if one.caller.service_account() == "till");
    let admission = queries(fleet.run().requests).find(is_of_till).unwrap();
    let request = Request::Queries(vec![needs, admission]);
    let refused = |fleet: &mut Fleet, from| match fleet.cluster("east").respond(from, &request) {
        Some(Response::Replies { replies, .. }) => {
            replies.iter().map(|reply| reply.content == Some(Content::Refused)).collect()
        }
        _ => vec![],
    };
    assert_eq!(refused(&mut fleet, "west"), [false, true]);
    assert_eq!(refused(&mut fleet, "north"), [true, false]);
    assert!(refused(&mut fleet, "stranger").is_empty());
    fleet.cluster("east").export("orders", "consumers: [east]");
    fleet.run();
    assert_eq!(refused(&mut fleet, "west"), [true, true]);
    assert_eq!(refused(&mut fleet, "north"), [true, true]);
    assert_has(&fleet.cluster("west").findings(Severity::Unchecked), &["east answers only"]);
}

#[test]
fn needs_of_another_service_than_was_asked_for_are_invalid() {
    let mut fleet = shop();
    fleet.run();
    let [orders, stock] = ["shop/orders", "shop/stock"].map(|name| Query::Needs(name.parse().unwrap()));
    let mut peer = Peer::default();
    peer.announce(fleet.cluster("east").announcement());
    peer.set_queries([stock.clone()].into(), vec![]);
    peer.poll_request(Duration::ZERO).unwrap();
    peer.handle_response(fleet.cluster("east").respond("west", &Request::Queries(vec![orders])), Duration::ZERO);
    assert_eq!(peer.content(&stock), Some(&Content::Invalid));
}

#[test]
fn among_many_exporters_the_nearest_are_asked_and_those_that_the_loss_of_a_region_involves() {
    let mut fleet = Fleet::default();
    for name in ["eu-1", "eu-2", "eu-3", "eu-4", "eu-5", "us-1", "us-2"] {
        fleet.cluster(name).serve("orders");
    }
    fleet.cluster("eu-1").remember("till", &["orders"]);
    for name in ["eu-5", "us-1", "us-2"] {
        fleet.cluster(name).authorize("orders", &only("cluster.local/ns/shop/sa/web"));
    }
    fleet.summaries.predecessors =
        Arc::new([("shop/orders".parse().unwrap(), ["us-2".parse().unwrap()].into())].into());
    fleet.run();
    let losses = fleet.cluster("eu-1").findings(Severity::Loss);
    assert!(losses.contains("us-1") && losses.lines().count() == 1, "{losses}");
    let sources = fleet.cluster("eu-1").rehearser.unsaved_needs().unwrap();
    assert_eq!(Vec::from_iter(sources.keys().map(ToString::to_string)), ["eu-2", "eu-3", "eu-4", "us-2"]);
}

#[test]
fn many_questions_go_in_pages() {
    let mut fleet = shop();
    fleet.cluster("west").authorize("orders", &only("cluster.local/ns/shop/sa/till"));
    for number in 0..200 {
        fleet.cluster("north").remember(&format!("job-{number}"), &["orders"]);
    }
    fleet.run();
    assert_eq!(fleet.cluster("north").findings(Severity::Unchecked), "");
    let digest = fleet.cluster("north").rehearser.responder().unwrap().summary.findings_digest;
    let mut peer = Peer::default();
    peer.announce(Some(Announcement { revision: 1, missing: Some(Listing { digest, count: 200 }) }));
    while let Some(request) = peer.poll_request(Duration::ZERO) {
        peer.handle_response(fleet.cluster("north").respond("east", &request), Duration::ZERO);
    }
    assert_eq!(peer.take_download().unwrap().findings.len(), 200);
}

#[test]
fn findings_that_the_summary_has_not_announced_are_refused() {
    let finding = |length| {
        Finding::new(Severity::Loss, Kind::Other, "a/b".parse().unwrap(), "east".parse().unwrap(), "x".repeat(length))
    };
    for (digest, findings) in [(2, vec![finding(1)]), (1, vec![finding(1); 2]), (1, vec![finding(9000)]), (1, vec![])] {
        let mut peer = Peer::default();
        peer.announce(Some(Announcement { revision: 1, missing: Some(Listing { digest: 1, count: 1 }) }));
        peer.poll_request(Duration::ZERO).unwrap();
        peer.handle_response(Some(Response::Findings { digest, findings }), Duration::ZERO);
        assert!(peer.take_download().is_none());
        assert!(peer.poll_request(Duration::ZERO).is_none());
    }
}

#[test]
fn a_cluster_whose_pass_is_overdue_is_not_checked_and_keeps_its_findings() {
    let mut fleet = shop();
    fleet.cluster("east").authorize("orders", NO_ADMIN);
    fleet.run();
    let handle = Handle::new();
    handle.set_responder(fleet.cluster("west").rehearser.responder().cloned());
    assert!(handle.summary().gaps.is_empty());
    handle.mark_overdue();
    assert_has(&handle.summary().gaps[0], &["still being checked"]);
    assert!(!handle.summary().findings.is_empty());
}
