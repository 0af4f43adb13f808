//! Runs a release through several clusters whose controllers obey their gates, in any order of events.

use std::{collections::BTreeMap, time::Duration};

use proptest::prelude::*;

use super::*;
use crate::name::ClusterName;

const SOAK_MS: u64 = 600;
const NEW: &str = "2";

struct Cluster {
    name: ClusterName,
    wave: u32,
    /// How far its clock is ahead.
    skew_ms: u64,
    observed: Observation,
    tracker: Tracker,
    decision: Option<Decision>,
    is_reachable: bool,
    /// When its controller promoted the new revision, by the true clock.
    promoted_ms: Option<u64>,
}

struct Mesh {
    clusters: Vec<Cluster>,
    plan: Result<Option<Plan>, InvalidPlan>,
    now_ms: u64,
}

#[derive(Clone, Copy, Debug)]
enum Event {
    /// The new label arrives.
    Apply,
    /// The controller takes its next step. Its analysis passes.
    Reconcile,
    /// The analysis fails, if one runs.
    Fail,
    Retry,
    /// Control restarts with its stored state.
    Restart,
    Sleep(u64),
}

impl Mesh {
    /// Each cluster is given as its wave and the skew of its clock.
    fn new(given: &[(u32, u64)]) -> Self {
        let observed = Observation {
            tool: Tool::Flagger,
            revision: Some("1".into()),
            phase: Phase::Succeeded,
            hash: 1,
            weight: 0,
        };
        let cluster = |(index, (wave, skew_ms)): (usize, &(u32, u64))| Cluster {
            name: format!("c{index}").parse().unwrap(),
            wave: *wave,
            skew_ms: *skew_ms,
            observed: observed.clone(),
            tracker: Tracker::default(),
            decision: None,
            is_reachable: true,
            promoted_ms: None,
        };
        let clusters: Vec<_> = given.iter().enumerate().map(cluster).collect();
        let wave = |wave| clusters.iter().filter(|one| one.wave == wave).map(|one| format!("{},", one.name)).collect();
        let waves = (0..3).map(wave).collect::<Vec<String>>().join(";").parse().unwrap();
        let mut mesh =
            Self { clusters, plan: Ok(Some(Plan { waves, soak: Duration::from_millis(SOAK_MS) })), now_ms: 0 };
        mesh.exchange();
        mesh
    }

    /// Lets every cluster publish, and then decide on what the others have published. The first one operates all.
    fn exchange(&mut self) {
        for index in (0..self.clusters.len()).chain(0..self.clusters.len()) {
            let own = &self.clusters[index];
            let mut peers = BTreeMap::new();
            for (other, peer) in self.clusters.iter().enumerate().filter(|(other, _)| *other != index) {
                let status = peer.decision.as_ref().map(|decision| &decision.status);
                peers.insert(
                    peer.name.clone(),
                    Peer { status, is_reachable: peer.is_reachable, is_operator: other == 0 },
                );
            }
            let inputs = Inputs { cluster: &own.name, observed: &own.observed, plan: &self.plan, peers };
            let mut tracker = own.tracker.clone();
            let decision = tracker.advance(&inputs, self.now_ms + own.skew_ms);
            self.clusters[index].tracker = tracker;
            self.clusters[index].decision = Some(decision);
        }
    }

    fn verdict(&self, index: usize) -> &Verdict {
        &self.clusters[index].decision.as_ref().unwrap().verdict
    }

    fn state(&self, index: usize) -> State {
        self.clusters[index].decision.as_ref().unwrap().status.current().unwrap().state
    }

    /// Returns true if the event has started an analysis.
    fn handle(&mut self, index: usize, event: Event) -> bool {
        let verdict = self.verdict(index).clone();
        let cluster = &mut self.clusters[index];
        let before = cluster.observed.phase;
        let observed = &mut cluster.observed;
        let is_unnoticed = observed.revision.as_deref() == Some(NEW) && observed.hash == 1;
        match (event, before) {
            (Event::Apply, _) => observed.revision = Some(NEW.into()),
            (Event::Reconcile, Phase::Waiting) if verdict.may_start => {
                observed.phase = Phase::Running;
                observed.hash += 1;
            }
            (Event::Reconcile, _) if is_unnoticed => observed.phase = Phase::Waiting,
            (Event::Reconcile, Phase::Running) if verdict.must_abort => observed.phase = Phase::Failed,
            (Event::Reconcile, Phase::Running) => {
                observed.phase = Phase::Succeeded;
                cluster.promoted_ms = Some(self.now_ms);
            }
            (Event::Fail, Phase::Running) => observed.phase = Phase::Failed,
            (Event::Retry, Phase::Failed) => observed.phase = Phase::Waiting,
            (Event::Restart, _) => {
                cluster.tracker = serde_json::from_str(&serde_json::to_string(&cluster.tracker).unwrap()).unwrap();
            }
            (Event::Sleep(ms), _) => self.now_ms += ms,
            _ => {}
        }
        self.exchange();
        before != Phase::Running && self.clusters[index].observed.phase == Phase::Running
    }

    fn run(&mut self, index: usize, events: &[Event]) {
        for event in events {
            self.handle(index, *event);
        }
    }
}

fn events() -> impl Strategy<Value = Vec<(usize, Event)>> {
    let event = prop_oneof![
        3 => Just(Event::Apply),
        8 => Just(Event::Reconcile),
        2 => Just(Event::Fail),
        1 => Just(Event::Retry),
        1 => Just(Event::Restart),
        3 => (0..SOAK_MS).prop_map(Event::Sleep),
    ];
    prop::collection::vec((0usize..12, event), 0..60)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn a_cluster_starts_only_after_earlier_waves_have_soaked_and_a_retry_lets_all_finish(
        given in prop::collection::vec((0u32..3, 0u64..5000), 2..5),
        events in events(),
    ) {
        let mut mesh = Mesh::new(&given);
        let all = 0..given.len();
        for (index, event) in events {
            let index = index % given.len();
            if mesh.handle(index, event) {
                for earlier in mesh.clusters.iter().filter(|other| other.wave < given[index].0) {
                    prop_assert!(earlier.promoted_ms.is_some_and(|at| at + SOAK_MS <= mesh.now_ms));
                }
                prop_assert!(all.clone().all(|other| mesh.state(other) != State::Failed));
            }
            let failed = all.clone().filter(|other| mesh.state(*other) == State::Failed).count();
            let aborted = all.clone().filter(|other| mesh.state(*other) == State::Aborted).count();
            prop_assert!(failed <= 1, "{failed} clusters would abort each other's retries, beside {aborted}");
        }
        for index in all.clone().cycle().take(4 * given.len()) {
            mesh.run(index, &[Event::Apply, Event::Retry, Event::Reconcile, Event::Reconcile, Event::Reconcile]);
            mesh.run(index, &[Event::Sleep(SOAK_MS)]);
        }
        prop_assert!(mesh.clusters.iter().all(|cluster| cluster.promoted_ms.is_some()));
    }

    #[test]
    fn any_text_is_waves_or_an_error(text in "[a-c*;, \n>]{0,20}") {
        if let Ok(waves) = text.parse::<Waves>() {
            prop_assert!(waves.named().all(|cluster| waves.of(cluster) >= 1));
        }
    }
}

const START: [Event; 3] = [Event::Apply, Event::Reconcile, Event::Reconcile];

#[test]
fn a_failure_aborts_its_own_wave_and_holds_the_next() {
    let mut mesh = Mesh::new(&[(0, 0), (0, 0), (1, 0)]);
    (0..3).for_each(|index| mesh.run(index, &START));
    mesh.run(0, &[Event::Fail]);
    assert!(mesh.verdict(1).must_abort);
    mesh.run(1, &[Event::Reconcile]);
    assert_eq!([0, 1, 2].map(|index| mesh.state(index)), [State::Failed, State::Aborted, State::Waiting]);
    assert_eq!(mesh.verdict(2).reason, "2 has failed in c0; c1 has not rolled 2 out yet");
    assert!(mesh.verdict(0).may_start, "the retry may begin where it has failed");
}

#[test]
fn a_cluster_that_dies_after_its_success_holds_later_waves_until_an_operator_skips_it() {
    let mut mesh = Mesh::new(&[(1, 0), (0, 0), (1, 0), (1, 0)]);
    (0..4).for_each(|index| mesh.run(index, &START));
    mesh.clusters[1].is_reachable = false;
    mesh.run(1, &[Event::Reconcile, Event::Sleep(SOAK_MS)]);
    let skip = |revision: &str| Skip { cluster: "c1".parse().unwrap(), revision: revision.into() };
    let may_start = |mesh: &mut Mesh| {
        mesh.exchange();
        [0, 2, 3].map(|index| mesh.verdict(index).may_start)
    };
    mesh.clusters[0].tracker.skip(skip("1"));
    assert_eq!(may_start(&mut mesh), [false; 3], "a skip counts for one revision");
    mesh.clusters[2].tracker.skip(skip(NEW));
    assert_eq!(may_start(&mut mesh), [false, true, false], "c2 is no operator");
    mesh.clusters[0].tracker.skip(skip(NEW));
    assert_eq!(may_start(&mut mesh), [true; 3]);
    mesh.clusters[0].tracker.undo_skips(&skip(NEW).cluster);
    assert_eq!(may_start(&mut mesh), [false, true, false]);
}

#[test]
fn a_revision_that_an_earlier_wave_takes_back_during_the_soak_goes_no_further() {
    let mut mesh = Mesh::new(&[(0, 0), (1, 0)]);
    (0..2).for_each(|index| mesh.run(index, &START));
    mesh.run(0, &[Event::Reconcile]);
    mesh.clusters[0].observed.revision = Some("1".into());
    mesh.run(0, &[Event::Sleep(SOAK_MS)]);
    assert_eq!(mesh.verdict(1).reason, "c0 has returned from 2 to an earlier revision");
    assert!(mesh.verdict(1).must_abort);
}

#[test]
fn clusters_that_wait_for_each_other_say_so() {
    let mut mesh = Mesh::new(&[(0, 0), (1, 0)]);
    (0..2).for_each(|index| mesh.run(index, &[Event::Apply, Event::Reconcile]));
    let [first, second] = &mesh.clusters[..] else { unreachable!() };
    let status = second.decision.as_ref().map(|decision| &decision.status);
    let peers = [(second.name.clone(), Peer { status, is_reachable: true, is_operator: false })].into();
    let plan = Ok(Some(Plan { waves: "c1; c0".parse().unwrap(), soak: Duration::ZERO }));
    let inputs = Inputs { cluster: &first.name, observed: &first.observed, plan: &plan, peers };
    assert_eq!(first.tracker.clone().advance(&inputs, 0).status.waits[0].cause, Cause::OtherWaves);
}
