//! Programs, machines that sleep, and machines without an address.

use serde_json::{Value, json};

use super::{
    problems::{edit_catalog, run},
    sample::Sample,
};
use crate::{
    api::{Health, Level, ProgramState, overview::ProblemKind},
    summary::{ClusterSummary, Inventory, Part, Peer},
};

/// Lets the second cluster send an inventory.
fn send(sample: &mut Sample, inventory: Value) {
    let inventory = Part::new(serde_json::from_value::<Inventory>(inventory).unwrap());
    let bytes = ClusterSummary { inventory, ..sample.summary(1) }.encode();
    sample.dashboard.receive(&sample.names[1], &bytes, sample.now_ms).unwrap();
    sample.dashboard.update(sample.membership.clone(), sample.now_ms);
}

fn set_peer(summary: &mut ClusterSummary, name: &str, peer: Peer) {
    let mut status = (*summary.status).clone();
    status.peers.insert(name.parse().unwrap(), peer);
    summary.status = Part::new(status);
}

#[test]
fn a_failing_program_of_another_cluster_is_a_problem_until_it_runs() {
    let mut sample = Sample::new(2, 3);
    run(&mut sample, 1, |_, _| {});
    for (state, level, headline) in [
        ("crashing", Level::Warning, "worker keeps crashing in us-east-1."),
        ("failed", Level::Warning, "worker has failed in us-east-1."),
        ("running", Level::Ok, "Both clusters are healthy."),
        ("ofALaterRelease", Level::Ok, "Both clusters are healthy."),
    ] {
        let worker = json!({ "name": "worker", "state": state, "failure": "exit status: 1" });
        send(&mut sample, json!({ "programs": [{ "name": "job", "state": "completed" }, worker] }));
        let situation = sample.dashboard.overview(None).summary;
        assert_eq!((situation.level, situation.headline.as_str()), (level, headline));
        assert_eq!(situation.problems.iter().any(|one| one.text.ends_with("(exit status: 1)")), level > Level::Ok);
    }
}

#[test]
fn programs_have_their_addresses_and_no_state_once_their_cluster_is_silent() {
    let mut sample = Sample::new(2, 3);
    run(&mut sample, 1, |_, summary| edit_catalog(summary, |catalog| catalog.entries[2].ports = vec![80]));
    let program = |name: &str, service: &str| json!({ "name": name, "service": service, "state": "running" });
    let programs = [program("db", "shop/db"), program("web", "team-0/service-2")];
    send(&mut sample, json!({ "programs": programs, "ports": { "shop/db": [5432] } }));
    let addresses: Vec<_> = sample.dashboard.programs().into_iter().flat_map(|program| program.addresses).collect();
    assert_eq!(addresses, ["db.shop.svc.cluster.local:5432", "service-2.team-0.svc.clusterset.local:80"]);
    sample.dashboard.update(sample.membership.clone(), sample.now_ms + 20_000);
    assert_eq!(sample.dashboard.programs()[0].state, ProgramState::Unknown);
}

#[test]
fn an_offline_machine_is_no_problem_even_if_an_earlier_release_calls_it_down() {
    let mut sample = Sample::new(3, 3);
    sample.dashboard.set_offline([sample.names[1].clone()].into());
    let situation = run(&mut sample, 20, |from, summary| match from {
        0 => set_peer(summary, "us-east-1", Peer { health: Health::Unknown, ..Peer::default() }),
        2 => set_peer(summary, "us-east-1", Peer { health: Health::Down, ..Peer::default() }),
        _ => {}
    });
    assert_eq!((situation.headline.as_str(), situation.problems), ("2 clusters are healthy.", vec![]));
    assert!(situation.detail.ends_with("us-east-1 is offline, which affects no other cluster."));
}

#[test]
fn clusters_without_an_address_are_told_of_transit_only_if_one_needs_the_other() {
    let mut sample = Sample::new(3, 3);
    sample.membership.members[0].gateways.clear();
    sample.membership.members[2].gateways.clear();
    // Only the last cluster has the first service.
    let apart = |is_called: bool| {
        move |from: usize, summary: &mut ClusterSummary| {
            if from == 0 {
                set_peer(summary, "eu-west-1", Peer { health: Health::Healthy, ..Peer::default() });
                edit_catalog(summary, |catalog| catalog.entries[0].is_unused = !is_called);
            }
        }
    };
    assert_eq!(run(&mut sample, 10, apart(false)).level, Level::Ok);
    let situation = run(&mut sample, 10, apart(true));
    assert_eq!(situation.headline, "us-west-1 needs transit to reach eu-west-1.");
    assert_eq!(Vec::from_iter(situation.problems.iter().map(|one| one.kind)), [ProblemKind::NeedsTransit]);
    send(&mut sample, json!({ "is_machine": true }));
    assert_eq!(sample.dashboard.problems().next().unwrap().remedy, "run `isthmus host start --transit` on us-east-1");
    assert_eq!(run(&mut sample, 1, |_, _| {}).problems, []);
}
