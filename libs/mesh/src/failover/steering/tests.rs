use proptest::prelude::*;

use super::*;
use crate::failover::{TICK, window::RequestStats};

fn name() -> ClusterName {
    "west".parse().unwrap()
}

fn tier_list(healthy: u32, total: u32) -> TierList {
    let member = TierCluster { name: name(), weight: 1, healthy, total, capacity: None, limit: None };
    TierList {
        tiers: vec![super::super::tiers::Tier { name: "t".into(), clusters: vec![member] }],
        ..TierList::default()
    }
}

/// One cluster in virtual time.
struct Simulation {
    steering: Steering,
    policy: FailoverPolicy,
    window: Window,
    now: Duration,
}

/// The signals of a tick: healthy endpoints of four, whether the path is down, and the share that operations leave.
type Shown = (u32, bool, f64);

impl Simulation {
    fn new() -> Self {
        let mut simulation = Self {
            steering: Steering::default(),
            policy: FailoverPolicy::default(),
            window: Window::default(),
            now: Duration::ZERO,
        };
        simulation.run(2, (4, false, 1.0));
        simulation
    }

    fn run(&mut self, ticks: u32, (healthy, left, operations_share): Shown) -> TierDecision {
        let mut decided = vec![];
        for _ in 0..ticks {
            self.now += TICK;
            let signals = signals(&self.window, left, operations_share);
            decided = self.steering.decide(self.now, &tier_list(healthy, 4), &self.policy, |_| signals.clone());
        }
        decided.remove(0)
    }

    fn steady_state(&self, (healthy, left, operations_share): Shown) -> TierDecision {
        let signals = signals(&self.window, left, operations_share);
        self.steering.steady_state(self.now, &tier_list(healthy, 4), &self.policy, |_| signals.clone()).remove(0)
    }
}

fn signals(window: &Window, failed_over: bool, operations_share: f64) -> Signals<'_> {
    let health = (if failed_over { ClusterHealth::Down } else { ClusterHealth::Healthy }, "no path");
    let operations = (operations_share, "drain of west over 10m");
    Signals { failed_over, health, stable_time: crate::failover::STABLE_TIME, operations, window }
}

#[test]
fn the_announced_return_includes_the_wait_after_flapping() {
    let window = Window::default();
    for (failback_after, expected) in [(0, "returns 12s after that"), (30, "returns 39s after that")] {
        let mut policy = FailoverPolicy::default();
        policy.failback.after = Duration::from_secs(failback_after);
        let signals = Signals { stable_time: Duration::from_secs(12), ..signals(&window, true, 1.0) };
        let tiers = Steering::default().decide(Duration::ZERO, &tier_list(4, 4), &policy, |_| signals.clone());
        let changes_when = &tiers[0].clusters[0].changes_when;
        assert!(changes_when.contains(expected), "{changes_when}");
    }
}

#[test]
fn a_new_cluster_gets_its_full_share_at_once() {
    let mut simulation = Simulation { steering: Steering::default(), ..Simulation::new() };
    assert_eq!(simulation.run(3, (0, false, 1.0)).share, 0.0);
    assert!((simulation.run(1, (4, false, 1.0)).share - 1.0).abs() < 1e-9, "it never had a problem");
}

#[test]
fn a_cluster_returns_gradually_as_soon_as_its_path_is_healthy() {
    let mut simulation = Simulation::new();
    let left = simulation.run(1, (4, true, 1.0));
    assert_eq!((left.share, left.clusters[0].reason.as_str()), (0.0, "no path"));
    let back = simulation.run(1, (4, false, 1.0));
    assert!(back.share > 0.0 && back.share <= 0.03, "{back:?}");
    assert!(simulation.run(9, (4, false, 1.0)).share <= 0.2);
    assert!((simulation.run(31, (4, false, 1.0)).share - 1.0).abs() < 1e-9);
}

#[test]
fn unready_endpoints_lose_their_share_at_once_and_regain_it_after_the_stable_time() {
    let mut simulation = Simulation::new();
    let half = simulation.run(1, (2, false, 1.0));
    assert!((half.share - 0.5 / 0.7).abs() < 1e-3);
    assert_eq!(half.clusters[0].reason, "2 of 4 endpoints healthy");
    let before = simulation.run(5, (4, false, 1.0));
    assert!((before.share - 0.5 / 0.7).abs() < 1e-3, "not before 3 s of health: {before:?}");
    assert!(simulation.run(4, (4, false, 1.0)).share > 0.72);
    assert!((simulation.run(40, (4, false, 1.0)).share - 1.0).abs() < 1e-9);
}

#[test]
fn a_cluster_that_returns_without_endpoints_gets_no_traffic() {
    let mut simulation = Simulation::new();
    simulation.run(4, (4, true, 1.0));
    for _ in 0..20 {
        assert_eq!(simulation.run(1, (0, false, 1.0)).share, 0.0);
    }
    assert_eq!(simulation.run(6, (4, false, 1.0)).share, 0.0);
    let back = simulation.run(3, (4, false, 1.0)).share;
    assert!(back > 0.0 && back < 0.06, "{back}");
}

#[test]
fn a_failure_during_a_drain_returns_no_traffic() {
    let mut simulation = Simulation::new();
    let mut last = 1.0;
    for tick in 0..60u32 {
        let leaves = (1.0 - f64::from(tick) / 40.0).max(0.0);
        // The cluster goes down during the drain and returns before its end.
        let share = simulation.run(1, (4, (15..30).contains(&tick), leaves)).share;
        assert!(share <= last || share <= leaves, "beat {tick}: {share} after {last}");
        last = share;
    }
    assert_eq!(last, 0.0);
    let undrained = simulation.run(8, (4, false, 1.0));
    assert!(undrained.share > 0.0 && undrained.share < 0.1, "it returns gradually: {undrained:?}");
}

/// Simulates a restart of control: its clock starts anew, and it has seen no requests yet.
fn restarted(simulation: &mut Simulation) {
    let waits = serde_json::to_string(&simulation.steering.saved_states()).unwrap();
    simulation.steering = Steering::from_saved(&simulation.steering.shares(), serde_json::from_str(&waits).unwrap());
    (simulation.now, simulation.window) = (Duration::from_secs(7), Window::default());
}

/// Sends ten requests in each tick, of which `errors` fail. Returns the last decision.
fn sent(simulation: &mut Simulation, ticks: u32, errors: u64) -> TierDecision {
    let mut last = None;
    for _ in 0..ticks {
        let mut tally = super::super::window::RequestStats::default();
        (0..10).for_each(|nth| tally.record(nth < errors, Duration::from_millis(5)));
        simulation.window.add(simulation.now + TICK, &tally);
        last = Some(simulation.run(1, (4, false, 1.0)));
    }
    last.unwrap()
}

/// A policy that ejects for errors and waits two minutes before it fails back.
fn eject_for_errors() -> FailoverPolicy {
    serde_json::from_str(
        r#"{"leave": {"errorRate": {"above": 0.2, "over": "10s"}}, "failback": {"after": "2m", "ramp": "20s"}}"#,
    )
    .unwrap()
}

/// Returns the number of ticks without requests until the share is above 0 again.
fn ticks_until_it_returns(simulation: &mut Simulation) -> u32 {
    (1..2000).find(|_| simulation.run(1, (4, false, 1.0)).share > 0.0).unwrap()
}

#[test]
fn a_restart_of_control_keeps_all_shares() {
    let mut simulation = Simulation::new();
    simulation.run(1, (4, true, 1.0));
    let before = simulation.run(12, (4, false, 1.0)).share;
    restarted(&mut simulation);
    let after = simulation.run(1, (4, false, 1.0)).share;
    assert!((after - before).abs() < 0.02, "{before} then {after}");
}

#[test]
fn an_ejection_for_errors_survives_a_restart() {
    let mut simulation = Simulation { policy: eject_for_errors(), ..Simulation::new() };
    let left = sent(&mut simulation, 2, 9);
    assert_eq!(left.share, 0.0);
    simulation.run(40, (4, false, 1.0));
    restarted(&mut simulation);
    let still = simulation.run(1, (4, false, 1.0));
    assert_eq!((still.share, &still.clusters[0].reason), (0.0, &left.clusters[0].reason));
    assert!(still.clusters[0].changes_when.starts_with("it is retried in 100s, "), "{still:?}");
    let ticks = ticks_until_it_returns(&mut simulation);
    assert!((195..=201).contains(&ticks), "{ticks} beats of the remaining 200");
}

#[test]
fn the_wait_before_a_return_survives_a_restart() {
    for trouble in [(4, true, 1.0), (0, false, 1.0), (4, false, 0.0)] {
        let mut simulation = Simulation { policy: eject_for_errors(), ..Simulation::new() };
        simulation.run(4, trouble);
        let waits = simulation.run(40, (4, false, 1.0));
        assert_eq!((waits.share, waits.clusters[0].reason.as_str()), (0.0, "healthy again"));
        restarted(&mut simulation);
        let after = simulation.run(1, (4, false, 1.0));
        assert_eq!((after.share, after.clusters[0].reason.as_str()), (0.0, "healthy again"));
        let ticks = ticks_until_it_returns(&mut simulation);
        assert!((190..=202).contains(&ticks), "{ticks} beats for {trouble:?}");
    }
}

#[test]
fn a_share_that_errors_hold_does_not_rise_after_a_restart() {
    let mut simulation = Simulation { policy: eject_for_errors(), ..Simulation::new() };
    sent(&mut simulation, 10, 9);
    ticks_until_it_returns(&mut simulation);
    let held = sent(&mut simulation, 12, 2);
    assert!(held.clusters[0].reason.starts_with("its share does not rise"), "{held:?}");
    restarted(&mut simulation);
    assert_eq!(simulation.run(10, (4, false, 1.0)).share, held.share);
}

#[test]
fn an_ejected_cluster_is_retried_after_one_cooldown() {
    let mut simulation = Simulation { policy: eject_for_errors(), ..Simulation::new() };
    let left = sent(&mut simulation, 2, 9);
    assert!(left.clusters[0].changes_when.contains("retried in 2m, "), "{left:?}");
    let ticks = ticks_until_it_returns(&mut simulation);
    assert!((235..=241).contains(&ticks), "{ticks} beats of two minutes");
}

#[test]
fn the_reason_contains_the_remaining_wait() {
    let mut simulation = Simulation { policy: eject_for_errors(), ..Simulation::new() };
    simulation.run(4, (2, false, 1.0));
    let waits = simulation.run(36, (4, false, 1.0));
    assert_eq!(waits.clusters[0].reason, "healthy again");
    assert_eq!(waits.clusters[0].changes_when, "it stays healthy for 102s; it then returns over 20s");
    let returns = simulation.run(206, (4, false, 1.0));
    assert_eq!(returns.clusters[0].reason, "returning gradually", "{returns:?}");
}

#[test]
fn a_cluster_without_weight_does_not_count_for_its_tier() {
    let steered = |name: &str, weight, healthy| {
        let member =
            TierCluster { name: name.parse().unwrap(), weight, healthy, total: 4, capacity: None, limit: None };
        let (reason, changes_when, since) = Default::default();
        ClusterDecision { cluster: member, share: f64::from(healthy) / 4.0, reason, changes_when, since }
    };
    let tier = TierDecision::new("t", vec![steered("a", 1, 0), steered("b", 0, 4)], 0.7);
    assert_eq!(tier.share, 0.0, "the only healthy cluster of the tier has no weight");
}

#[test]
fn a_cluster_with_fewer_healthy_endpoints_than_required_is_ejected() {
    let mut simulation = Simulation::new();
    simulation.policy.leave.healthy_at_least = 3;
    assert_eq!(simulation.run(1, (2, false, 1.0)).share, 0.0);
    assert!((simulation.run(100, (3, false, 1.0)).share - 1.0).abs() < 1e-9);
}

#[test]
fn the_steady_state_keeps_an_ejection() {
    let mut simulation = Simulation::new();
    simulation.policy.leave.error_rate =
        serde_json::from_str::<FailoverPolicy>(r#"{"leave": {"errorRate": {"above": 0.5, "over": "5s"}}}"#)
            .unwrap()
            .leave
            .error_rate;
    simulation.window.add(simulation.now, &RequestStats { requests: 100, errors: 100, ..RequestStats::default() });
    assert_eq!(simulation.steady_state((4, false, 1.0)).share, 0.0, "the ejection has not ended");
    assert_eq!(simulation.run(1, (4, false, 1.0)).share, 0.0);
    simulation.window = Window::default();
    assert_eq!(simulation.steady_state((4, false, 1.0)).share, 0.0);
}

fn shown() -> impl Strategy<Value = (u32, bool, f64)> {
    (0u32..=4, proptest::bool::weighted(0.2), prop_oneof![Just(1.0), 0.0f64..=1.0])
}

proptest! {
    #[test]
    fn worse_health_never_attracts_more_traffic(history in proptest::collection::vec((shown(), shown()), 1..80)) {
        let (mut good, mut bad) = (Simulation::new(), Simulation::new());
        for (a, b) in history {
            let better = good.run(1, (a.0.max(b.0), a.1 && b.1, a.2.max(b.2)));
            let worse = bad.run(1, (a.0.min(b.0), a.1 || b.1, a.2.min(b.2)));
            prop_assert!(worse.share <= better.share + 2e-3, "{worse:?} above {better:?}");
        }
    }

    #[test]
    fn decisions_converge_to_the_steady_state(
        history in proptest::collection::vec(shown(), 0..40), last in shown(),
    ) {
        let mut simulation = Simulation::new();
        history.into_iter().for_each(|shown| drop(simulation.run(1, shown)));
        let steady_state = simulation.steady_state(last);
        let decided = simulation.run(100, last);
        prop_assert_eq!((steady_state.share, steady_state.clusters[0].share), (decided.share, decided.clusters[0].share));
    }

    #[test]
    fn equal_inputs_give_equal_outputs(history in proptest::collection::vec(shown(), 1..40)) {
        let (mut one, mut other) = (Simulation::new(), Simulation::new());
        for shown in history {
            prop_assert_eq!(one.run(1, shown), other.run(1, shown));
        }
    }

    #[test]
    fn noise_above_the_trigger_changes_nothing(history in proptest::collection::vec(3u32..=4, 1..60)) {
        let mut simulation = Simulation::new();
        for healthy in history {
            prop_assert!((simulation.run(1, (healthy, false, 1.0)).share - 1.0).abs() < 1e-9);
        }
    }

    #[test]
    fn a_fast_flapping_cluster_moves_traffic_only_once(flaps in 1u32..20) {
        let mut simulation = Simulation::new();
        simulation.run(1, (1, false, 1.0));
        let low = simulation.run(1, (1, false, 1.0)).share;
        for _ in 0..flaps {
            prop_assert!((simulation.run(4, (4, false, 1.0)).share - low).abs() < 1e-9);
            prop_assert!((simulation.run(2, (1, false, 1.0)).share - low).abs() < 1e-9);
        }
    }
}

#[test]
fn with_try_all_unready_endpoints_are_used_if_none_is_healthy() {
    let steered = |name: &str, healthy: u32, total: u32| {
        let member =
            TierCluster { name: name.parse().unwrap(), weight: 1, healthy, total, capacity: None, limit: None };
        let (reason, changes_when) = Default::default();
        ClusterDecision { cluster: member, share: 0.0, reason, changes_when, since: Duration::ZERO }
    };
    let tiers = |healthy| {
        vec![TierDecision::new("t", vec![steered("a", 0, 0), steered("b", 0, 2), steered("c", healthy, 2)], 0.7)]
    };
    let most = |healthy, when| {
        let parts = traffic_split(&tiers(healthy), when);
        parts.into_iter().find(|(_, part)| *part > 0.0).map(|(cluster, part)| (cluster.to_string(), part))
    };
    let all = Some(WhenNothingHealthy::TryAll);
    assert_eq!(most(0, all), Some(("b".to_owned(), 1.0)));
    assert_eq!(most(1, all), Some(("c".to_owned(), 1.0)), "a healthy cluster comes first, even if its share is 0");
    assert_eq!(most(0, None), None);
    assert_eq!(most(1, Some(WhenNothingHealthy::Fail)), None);
}

proptest! {
    /// Control skips settled services. What follows later must be the same as if it had not.
    #[test]
    fn a_settled_decision_may_be_kept_instead_of_made_again(
        before in proptest::collection::vec((0u32..5, any::<bool>(), 1u32..40), 0..4),
        settled in 0u32..300,
        after in proptest::collection::vec((0u32..5, any::<bool>(), 1u32..40), 1..4),
    ) {
        let play = |steps: &[(u32, bool, u32)], simulation: &mut Simulation| -> Vec<TierDecision> {
            steps.iter().map(|(healthy, left, ticks)| simulation.run(*ticks, (*healthy, *left, 1.0))).collect()
        };
        let (mut decided, mut kept) = (Simulation::new(), Simulation::new());
        for simulation in [&mut decided, &mut kept] {
            play(&before, simulation);
            simulation.run(120, (4, false, 1.0));
        }
        prop_assert!(kept.steering.is_settled());
        for _ in 0..settled {
            decided.run(1, (4, false, 1.0));
            kept.now += TICK;
            kept.steering.keep(kept.now);
        }
        prop_assert_eq!(play(&after, &mut decided), play(&after, &mut kept));
    }
}
