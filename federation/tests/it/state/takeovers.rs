//! A takeover needs the agreement of every survivor, and reaches no member that has not agreed.

use isthmus_federation::state::{Agreement, Generation, Plan, State};
use isthmus_wire::federation::MemberRecord;
use prost::Message;

use super::{Cluster, assert_refused, bootstrapped, join, regions, token_for};

fn mesh() -> (State, [Cluster; 3]) {
    let [east, west, south] = ["east", "west", "south"].map(Cluster::new);
    let mut state = bootstrapped(&east);
    for (cluster, raft_id) in [(&west, 2), (&south, 3)] {
        token_for(&mut state, &east, cluster.name, cluster.name);
        join(&mut state, cluster.name, cluster.record(&east, raft_id));
    }
    (state, [east, west, south])
}

fn agree(state: &State, plan: &Plan, cluster: &Cluster, signer: &Cluster) -> Agreement {
    let record = MemberRecord::decode(cluster.record(cluster, 0).0.as_slice()).unwrap();
    state.agree(plan, record, &signer.key).unwrap()
}

#[test]
fn every_survivor_has_to_sign_the_same_plan_on_the_same_history() {
    let (mut state, [east, west, south]) = mesh();
    let plan = state.plan_takeover(&["east".into()], &[], &[]).unwrap();
    let other_plan = state.plan_takeover(&["east".into()], &[], &["south".into()]).unwrap();
    let on_other_history = agree(&state, &plan, &south, &south);
    token_for(&mut state, &south, "north", "open");
    state.apply(south.statement(&south, "kept", 1));
    let own = agree(&state, &plan, &west, &west);
    let forged = agree(&state, &plan, &south, &west);
    for wrong in [own.clone(), forged, on_other_history, agree(&state, &other_plan, &south, &south)] {
        let refusal = state.take_over(plan.clone(), vec![own.clone(), wrong], &west.key).unwrap_err();
        assert!(refusal.contains("south"), "{refusal}");
    }

    let agreements = vec![own, agree(&state, &plan, &south, &south)];
    state.take_over(plan.clone(), agreements, &west.key).unwrap();
    assert!(state.member("west").unwrap().operator && !state.member("south").unwrap().operator);
    assert_eq!(regions(&state, "south"), ["kept"]);
    assert_eq!(state.token("open"), None);
    assert!(Generation::of(state.membership_history()).first_raft_id > 3);
    assert!(State::follow_takeover(&plan, state.membership_history()).is_some());
    assert!(State::follow_takeover(&other_plan, state.membership_history()).is_none());
    assert_eq!(serde_json::from_slice::<State>(&serde_json::to_vec(&state).unwrap()).unwrap(), state);

    assert_refused(&state.apply(east.ejection_of(&south)).0, "was ejected");
    token_for(&mut state, &west, "east", "again");
    assert_refused(&join(&mut state, "again", east.record(&west, 5000)), "was ejected");
}

#[test]
fn a_member_that_calls_all_others_lost_convinces_nobody() {
    let (mut honest, [_, _, south]) = mesh();
    let mut alone = honest.clone();
    let plan = alone.plan_takeover(&["east".into(), "west".into()], &[], &[]).unwrap();
    let agreement = agree(&alone, &plan, &south, &south);
    alone.take_over(plan, vec![agreement], &south.key).unwrap();
    let history = alone.membership_history();

    assert_refused(&honest.apply(history.last().unwrap().clone()).0, "takeover");
    assert!(alone.check_takeovers(honest.membership_history()).is_err(), "in a snapshot");
    assert_eq!(honest.merged_with(history).unwrap(), honest);
    assert!(honest.missing_ejections(history).is_empty());
}

#[test]
fn histories_that_have_forked_merge_to_one_with_all_ejections() {
    let (mut shorter, [east, west, south]) = mesh();
    let mut longer = shorter.clone();
    shorter.apply(east.ejection_of(&south));
    token_for(&mut longer, &west, "north", "one");
    token_for(&mut longer, &west, "north", "two");
    let merged = longer.merged_with(shorter.membership_history()).unwrap();
    assert!(merged.member("south").unwrap().ejected && merged.token("two").is_some());
    assert_eq!(shorter.merged_with(longer.membership_history()).unwrap(), merged);
    assert_eq!(merged.merged_with(mesh().0.membership_history()), None, "another mesh");
}
