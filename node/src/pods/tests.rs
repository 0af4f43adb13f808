//! The life of a pod in virtual time.

use isthmus_mesh::model::node_pod::Gate;

use super::*;
use crate::procfs::tests::sandbox;

fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn cart() -> NodePod {
    NodePod {
        node: "n1".into(),
        uid: "a".into(),
        namespace: "shop".into(),
        name: "cart".into(),
        gate: Gate::default(),
        mode: Mode::Sidecar,
    }
}

/// Returns a pod whose sandbox was found at the time 0, and its first check.
fn found() -> (Pods, Check) {
    let mut pods = Pods::default();
    pods.insert(cart(), at(0));
    pods.found("a", sandbox(7), at(0));
    let check = pods.take_checks(at(0)).pop().unwrap();
    (pods, check)
}

fn state(pods: &Pods) -> State {
    pods.rows()[0].state
}

#[test]
fn a_new_pod_is_looked_for_often_at_first() {
    let mut pods = Pods::default();
    assert_eq!(pods.search_interval(at(0)), SLOW_SEARCH);
    pods.insert(cart(), at(5));
    assert_eq!(Vec::from_iter(pods.wanted()), ["a"]);
    assert_eq!([pods.search_interval(at(14)), pods.search_interval(at(15))], [FAST_SEARCH, SLOW_SEARCH]);
    assert_eq!(pods.take_checks(at(99)), []);
}

#[test]
fn rules_that_are_written_a_second_time_are_a_repair() {
    let (mut pods, check) = found();
    assert_eq!(pods.take_checks(at(99)), [], "one check runs at a time");
    assert_eq!(state(&pods), State::Waiting);
    assert_eq!(pods.checked(&check, Ok(Outcome::Captured), at(1)), Some(Event::Captured));
    pods.insert(cart(), at(2));
    assert_eq!(state(&pods), State::Captured, "control has sent the same pod again");
    assert_eq!([pods.take_checks(at(30)).len(), pods.take_checks(at(31)).len()], [0, 1]);
    assert_eq!(pods.checked(&check, Ok(Outcome::WasActive), at(31)), None);
    assert_eq!(pods.checked(&check, Ok(Outcome::Captured), at(61)), Some(Event::Repaired));
}

#[test]
fn a_pod_that_has_lost_its_rules_while_the_agent_was_away_is_repaired() {
    let (mut pods, check) = found();
    assert_eq!(pods.checked(&check, Ok(Outcome::Repaired), at(0)), Some(Event::Repaired));
}

#[test]
fn a_new_sandbox_starts_anew_and_results_for_the_old_one_are_ignored() {
    let (mut pods, old) = found();
    pods.checked(&old, Ok(Outcome::Captured), at(0));
    pods.retain_sandboxes(|_| false, at(20));
    assert_eq!(state(&pods), State::Waiting);
    assert_eq!(pods.search_interval(at(21)), FAST_SEARCH);
    pods.found("a", sandbox(8), at(21));
    pods.lost(&old, at(21));
    assert_eq!(pods.checked(&old, Err("gone".into()), at(21)), None);
    let new = pods.take_checks(at(21)).pop().unwrap();
    assert_eq!(pods.checked(&new, Ok(Outcome::Captured), at(21)), Some(Event::Captured));
}

#[test]
fn a_failure_is_shown_and_retried_ever_later_until_a_check_succeeds() {
    let (mut pods, check) = found();
    let mut now = 0;
    for delay in [1, 2, 4, 8, 16, 30, 30] {
        let event = pods.checked(&check, Err("no module".into()), at(now));
        assert_eq!(event, Some(Event::Failed { cause: "no module".into(), is_new: now == 0 }));
        now += delay;
        assert_eq!([pods.take_checks(at(now - 1)).len(), pods.take_checks(at(now)).len()], [0, 1], "after {now} s");
    }
    let row = serde_json::to_string(&pods.rows()).unwrap();
    let expected = concat!(
        r#"[{"namespace":"shop","name":"cart","uid":"a","state":"failed","error":"no module","#,
        r#""mode":"sidecar","olderConnections":0}]"#
    );
    assert_eq!(row, expected);
    pods.checked(&check, Ok(Outcome::Captured), at(now));
    assert_eq!(state(&pods), State::Captured);
}
