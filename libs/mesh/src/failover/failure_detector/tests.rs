use proptest::prelude::*;

use super::*;

/// A remote cluster in virtual time.
#[derive(Clone)]
struct Simulation {
    detector: FailureDetector,
    now: Duration,
}

impl Simulation {
    fn new() -> Self {
        let mut simulation = Self { detector: FailureDetector::new(Duration::ZERO), now: Duration::ZERO };
        simulation.run(4, PathState::Up, Some(true));
        simulation
    }

    fn run(&mut self, ticks: u32, path: PathState, heartbeat: Option<bool>) -> Decision {
        for _ in 0..ticks {
            self.now += TICK;
            self.detector.record_path(self.now, path);
            if let Some(member) = heartbeat {
                self.detector.record_heartbeat(self.now, member);
            }
            self.detector.decide(self.now);
        }
        self.detector.decision()
    }
}

#[test]
fn a_new_detector_reports_no_missing_heartbeat_before_the_timeout() {
    let new = FailureDetector::new(Duration::ZERO);
    let other = FailureDetector::from_saved(Duration::ZERO, ClusterHealth::Healthy, 1.0);
    for (detector, health) in [(new, ClusterHealth::Unknown), (other, ClusterHealth::Healthy)] {
        let mut simulation = Simulation { detector, now: Duration::ZERO };
        let begun = simulation.run(2, PathState::Up, None);
        assert_eq!((begun.health, begun.share), (health, 1.0));
        assert_eq!(simulation.clone().run(1, PathState::Up, Some(true)).health, ClusterHealth::Healthy);
        assert_eq!(simulation.run(6, PathState::Up, None).health, health);
        assert_eq!(simulation.run(1, PathState::Up, None).health, ClusterHealth::ControlUnreachable);
    }
}

#[test]
fn a_ramp_goes_on_after_a_restart_once_the_cluster_is_seen() {
    let reached = ramp_share(RAMP / 2);
    let detector = FailureDetector::from_saved(Duration::ZERO, ClusterHealth::Recovering, reached);
    let mut simulation = Simulation { detector, now: Duration::ZERO };
    let unseen = simulation.detector.decide(Duration::ZERO);
    assert_eq!((unseen.health, unseen.share), (ClusterHealth::Recovering, reached));
    assert_eq!(simulation.clone().run(5, PathState::Lost, Some(true)).share, 0.0, "it has failed again");
    let resumed = simulation.run(3, PathState::Up, Some(true));
    assert_eq!(resumed.health, ClusterHealth::Recovering);
    assert!((resumed.share - ramp_share(RAMP / 2 + 2 * TICK)).abs() < 1e-6, "{resumed:?}");
    assert_eq!(simulation.run(19, PathState::Up, Some(true)).health, ClusterHealth::Healthy);
}

#[test]
fn a_cluster_that_was_cut_off_is_not_dead_before_a_restarted_control_has_missed_its_heartbeats() {
    let detector = FailureDetector::from_saved(Duration::ZERO, ClusterHealth::PathDown, 0.0);
    // A replica that takes over has been running for long.
    let mut simulation = Simulation { detector, now: Duration::from_secs(3_600) };
    let waiting = simulation.run(8, PathState::Lost, None);
    assert_eq!((waiting.health, waiting.share), (ClusterHealth::PathDown, 0.0));
    assert_eq!(simulation.clone().run(4, PathState::Lost, Some(true)).health, ClusterHealth::PathDown);
    assert_eq!(simulation.run(1, PathState::Lost, None).health, ClusterHealth::Down);
}

#[test]
fn a_cluster_that_loses_its_path_just_after_a_restart_is_not_dead_before_its_heartbeats_are_missed() {
    use ClusterHealth::{ControlUnreachable, Down, FederationDown, Healthy, PathDown, Recovering, Unknown};
    for saved in [Healthy, Recovering, FederationDown, ControlUnreachable, Unknown, Down] {
        let detector = FailureDetector::from_saved(Duration::ZERO, saved, 1.0);
        let mut simulation = Simulation { detector, now: Duration::ZERO };
        let expected = if matches!(saved, Unknown | Down) { saved } else { PathDown };
        let left = simulation.run(5, PathState::Lost, None);
        assert_eq!((left.health, left.share), (expected, 0.0), "{saved:?}");
        simulation.now += Duration::from_secs(20);
        assert_eq!(simulation.run(3, PathState::Lost, None).health, expected, "a stall is no time of listening");
        assert_eq!(simulation.run(1, PathState::Lost, None).health, Down, "{saved:?}");
    }
}

#[test]
fn traffic_leaves_a_dead_cluster_after_two_seconds_and_returns_gradually() {
    let mut simulation = Simulation::new();
    assert_eq!(simulation.detector.decision().health, ClusterHealth::Healthy);
    assert!((simulation.run(4, PathState::Lost, None).share - 1.0).abs() < f64::EPSILON);
    let left = simulation.run(1, PathState::Lost, None);
    assert_eq!((left.share, left.health), (0.0, ClusterHealth::PathDown));
    assert_eq!(simulation.run(6, PathState::Lost, None).health, ClusterHealth::Down);
    assert_eq!(simulation.run(6, PathState::Up, Some(true)).share, 0.0);
    assert_eq!(simulation.run(1, PathState::Up, Some(true)).health, ClusterHealth::Recovering);
    assert!(simulation.run(9, PathState::Up, Some(true)).share <= 0.2);
    let recovered = simulation.run(31, PathState::Up, Some(true));
    assert_eq!((recovered.share, recovered.health), (1.0, ClusterHealth::Healthy));
}

#[test]
fn a_cluster_without_heartbeats_keeps_its_traffic() {
    let mut simulation = Simulation::new();
    let blind = simulation.run(7200, PathState::Up, None);
    assert_eq!((blind.share, blind.health), (1.0, ClusterHealth::ControlUnreachable));
    assert_eq!(simulation.run(1, PathState::Up, Some(false)).health, ClusterHealth::FederationDown);
    assert_eq!(simulation.run(1, PathState::Up, Some(true)).health, ClusterHealth::Healthy);
}

#[test]
fn a_local_stall_changes_no_decision() {
    let mut simulation = Simulation::new();
    simulation.run(1, PathState::Lost, Some(true));
    simulation.now += Duration::from_secs(20);
    let decision = simulation.detector.decide(simulation.now);
    assert_eq!((decision.share, decision.health), (1.0, ClusterHealth::Healthy));
    assert_eq!(simulation.run(5, PathState::Lost, None).share, 0.0);
}

#[test]
fn the_stable_time_grows_with_each_flap() {
    let mut simulation = Simulation::new();
    simulation.run(6, PathState::Lost, Some(true));
    assert_eq!(simulation.detector.stable_time(), STABLE_TIME);
    simulation.run(8, PathState::Up, Some(true));
    simulation.run(6, PathState::Lost, Some(true));
    assert_eq!(simulation.detector.stable_time(), STABLE_TIME * 2);
    assert_eq!(simulation.run(8, PathState::Up, Some(true)).share, 0.0);
}

proptest! {
    #[test]
    fn interruptions_shorter_than_the_timeouts_change_nothing(
        noise in proptest::collection::vec((1u32..4, 1u32..8, 0u32..8), 1..40),
    ) {
        let mut simulation = Simulation::new();
        for (lost, up, silent) in noise {
            prop_assert!((simulation.run(lost, PathState::Lost, Some(true)).share - 1.0).abs() < f64::EPSILON);
            simulation.run(up, PathState::Up, Some(true));
            prop_assert!((simulation.run(silent, PathState::Up, None).share - 1.0).abs() < f64::EPSILON);
        }
    }

    #[test]
    fn the_ramp_never_falls_and_stays_between_zero_and_one(a in 0u64..40_000, b in 0u64..40_000) {
        let (a, b) = (a.min(b), a.max(b));
        let (low, high) = (ramp_share(Duration::from_millis(a)), ramp_share(Duration::from_millis(b)));
        prop_assert!(low <= high && (0.0..=1.0).contains(&low) && (0.0..=1.0).contains(&high));
        prop_assert!(b >= 5000 || high <= 0.2);
    }

    #[test]
    fn there_is_at_most_one_return_in_each_stable_time(
        history in proptest::collection::vec((any::<bool>(), proptest::option::of(any::<bool>()), 1u32..12), 1..80),
    ) {
        let mut simulation = Simulation::new();
        let mut last_return: Option<Duration> = None;
        for (up, heartbeat, ticks) in history {
            for _ in 0..ticks {
                let before = simulation.detector.decision().health;
                let decision = simulation.run(1, if up { PathState::Up } else { PathState::Lost }, heartbeat);
                prop_assert!((0.0..=1.0).contains(&decision.share));
                if decision.health == ClusterHealth::Recovering && before != ClusterHealth::Recovering {
                    prop_assert!(last_return.is_none_or(|at| simulation.now - at >= STABLE_TIME));
                    last_return = Some(simulation.now);
                }
            }
        }
    }
}
