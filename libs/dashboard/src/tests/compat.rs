//! The forms of 0.4.0 and 0.5.0 behave as they did, and a summary has the bytes that these releases read.
#![allow(deprecated)]

use std::io::Read as _;

use prost::Message;
use serde_json::{Value, json};

use super::{problems::run, sample::Sample};
use crate::{
    api::{self, Range, Scenario, overview::ProblemKind},
    series::Series,
    summary::{
        Annexes, AuthorityFaults, ClusterProblem, ClusterStatus, ClusterSummary, Counts, FlowKey, FlowTable, Part,
        Rejections, ReportedProblem, SharedSummary, Status, Summary,
    },
};

/// Returns the summary of a cluster as a program of 0.4.0 reads it.
fn released(sample: &Sample, from: usize) -> Summary {
    Summary::default().decode_next(&sample.summary(from).encode()).unwrap()
}

fn annexes() -> Annexes {
    let hosts = serde_json::from_value(json!({"isComplete": true, "hosts": []})).unwrap();
    Annexes {
        authority_faults: Part::new(AuthorityFaults::new(["a key is wrong".to_owned()])),
        public_hosts: Part::new(hosts),
        ..Annexes::default()
    }
}

#[test]
fn each_problem_travels_in_the_field_in_which_earlier_releases_read_it() {
    #[derive(Message)]
    struct Fields {
        #[prost(bytes, repeated, tag = "1")]
        parts: Vec<Vec<u8>>,
        #[prost(bytes, tag = "6")]
        authority_faults: Vec<u8>,
    }
    let json_of = |bytes: &[u8]| {
        let mut text = String::new();
        flate2::read::DeflateDecoder::new(bytes).read_to_string(&mut text).unwrap();
        serde_json::from_str::<Value>(&text).unwrap()
    };
    let encode = |problems| {
        let status = Part::new(ClusterStatus { problems, ..ClusterStatus::default() });
        Fields::decode(ClusterSummary { status, ..ClusterSummary::default() }.encode().as_slice()).unwrap()
    };
    let fault = ClusterProblem::authority_fault("a key is wrong".into());
    let copied = ClusterProblem { kind: ProblemKind::Copied, text: "twice".into(), ..ClusterProblem::default() };
    let both = encode(vec![fault.clone(), copied]);
    assert_eq!(
        json_of(&both.parts[0])["problems"],
        json!([{"kind": "copied", "cluster": null, "text": "twice", "remedy": ""}])
    );
    assert_eq!(json_of(&both.authority_faults), json!({"reasons": ["a key is wrong"]}));
    assert_eq!(encode(vec![fault]).parts, encode(vec![]).parts);
    assert!(encode(vec![]).authority_faults.is_empty());
}

#[test]
fn a_summary_of_the_first_format_is_read_and_written_with_the_same_bytes() {
    let stored = include_bytes!("../../formats/summary-1.bin");
    assert_eq!(Summary::default().decode_next(stored).unwrap().encode(), stored);
    assert_eq!(ClusterSummary::default().decode_next(stored).unwrap().encode(), stored);
}

#[test]
fn a_summary_is_read_without_its_annexes_and_shares_what_has_not_changed() {
    let first = released(&Sample::new(3, 3), 1);
    let mut bytes = first.encode_with(&annexes());
    // An inventory of one byte cannot be decompressed.
    bytes.extend([3 << 3 | 2, 1, 0xff]);
    assert!(ClusterSummary::default().decode_next(&bytes).is_err());
    let second = first.decode_next(&bytes).unwrap();
    assert!(second.status.is_same(&first.status) && second.catalog.is_same(&first.catalog));
}

#[test]
fn annexes_outlast_the_next_summary_and_a_later_kind_shows_as_other() {
    let mut sample = Sample::new(3, 3);
    run(&mut sample, 6, |_, _| {});
    let east = sample.names[1].clone();
    sample.dashboard.set_annexes(&east, annexes());
    let summary = released(&sample, 1);
    sample.dashboard.set_summary(&east, summary, sample.now_ms);
    sample.dashboard.update(sample.membership.clone(), sample.now_ms);
    let problem = &sample.dashboard.mesh(None).summary.problems[0];
    assert_eq!((problem.kind, problem.text.as_str()), (api::ProblemKind::Other, "in us-east-1, a key is wrong"));
    assert!(sample.dashboard.public_hosts()[&east].is_complete);
    assert_eq!(sample.dashboard.zone_reports().len(), 3);
}

#[test]
fn a_shared_summary_carries_its_problems_and_its_annexes() {
    let mut problems = vec![ReportedProblem { kind: api::ProblemKind::Copied, ..ReportedProblem::default() }; 9];
    ReportedProblem::limit(&mut problems);
    assert_eq!(problems.len(), 8);
    let local = Summary { status: Part::new(Status { problems, ..Status::default() }), ..Summary::default() };
    let bytes = SharedSummary::default().update_with(&local, &annexes()).encode_with(&annexes());
    assert_eq!(*Summary::default().decode_next(&bytes).unwrap().status, *local.status);
    let current = ClusterSummary::default().decode_next(&bytes).unwrap();
    assert_eq!(current.status.problems.len(), 9);
    assert_eq!(SharedSummary::default().update(&local).encode(), local.encode());
}

#[test]
fn flows_add_up_with_and_without_rejections() {
    let key = FlowKey { caller: "shop/web", service: "shop/cart", cluster: "east" };
    let counts = Counts { connections: 2, ..Counts::default() };
    let mut table = FlowTable::default();
    table.add(key, &counts, || true);
    table.add_with_rejections(key, &counts, Rejections { denied: 1, ..Rejections::default() }, || true);
    let traffic = table.finish(5000);
    assert_eq!(Vec::from_iter(traffic.flows().map(|(key, counts)| (key, counts.total()))), [(key, 4)]);
    assert_eq!(traffic.each_flow().next().unwrap().rejections.denied, 1);
}

#[test]
fn a_service_and_a_simulation_are_answered_without_their_pages() {
    let mut sample = Sample::new(3, 3);
    run(&mut sample, 6, |_, _| {});
    let series = Series::new(None, Range::Hour, sample.now_ms);
    assert_eq!(
        sample.dashboard.service_detail(&sample.services[1], &series).unwrap().service.service,
        sample.services[1]
    );
    let scenario = Scenario { down: Some("eu-west-1".into()), ..Scenario::default() };
    assert_eq!(sample.dashboard.simulate(scenario).unwrap().clusters.len(), 3);
}

#[test]
fn the_types_of_the_first_overview_have_the_same_json() {
    let mut sample = Sample::new(3, 3);
    run(&mut sample, 6, |_, _| {});
    let released = serde_json::to_value(sample.dashboard.mesh(None)).unwrap();
    assert_eq!(released, serde_json::to_value(sample.dashboard.overview(None)).unwrap());
}
