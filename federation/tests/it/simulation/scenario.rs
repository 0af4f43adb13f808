//! One run for one seed: a mesh is started, faults are injected while its clusters publish, and then the mesh must
//! converge.

use std::sync::{Arc, atomic::Ordering};

use isthmus_wire::federation::SignedStatement;
use openraft::rt::AsyncRuntime;
use openraft_rt_sim::SimRuntime;
use parking_lot::Mutex;

use crate::simulation::{
    bug::Bug,
    byzantine_member,
    checker::{FinalState, TraceEvent, Violation},
    context::FREQUENT_SNAPSHOTS,
    control::{self, WatcherState},
    faults::{self, Faults},
    member::Member,
    mesh::SimulatedMesh,
    network::{Endpoint, HEALTHY},
    repair,
    types::{now, sleep_ms, spawn, take_panic},
};

/// The duration of the phase with faults, in milliseconds.
const FAULT_PHASE_MS: u64 = 9_000;
/// The time in which the mesh must converge after the faults, in milliseconds.
const CONVERGENCE_LIMIT_MS: u64 = 40_000;

/// The settings of a run.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    /// The faults to inject.
    pub faults: Faults,
    /// True if one member is byzantine.
    pub byzantine: bool,
    /// True if endpoints change and members repair each other. Otherwise the log alone has to bring what a member misses.
    pub repair: bool,
    /// A bug to inject.
    pub bug: Option<Bug>,
}

/// All faults and one byzantine member.
pub const DEFAULT_SCENARIO: Scenario =
    Scenario { faults: Faults { max_pause_ms: 700, reinstalls: true }, byzantine: true, repair: false, bug: None };

impl Scenario {
    /// Returns the default scenario, with repair for every odd seed.
    pub fn of_seed(seed: u64) -> Self {
        Self { repair: !seed.is_multiple_of(2), ..DEFAULT_SCENARIO }
    }
}

/// The result of a run.
pub struct Outcome {
    /// The first violated invariant.
    pub violation: Option<Violation>,
    /// The events, one on each line.
    pub trace: Vec<String>,
    /// Every poll, timer and random number of the runtime.
    pub polls: Vec<String>,
}

/// Runs a seed. `polls` says whether to record what the runtime does.
pub fn run(seed: u64, scenario: Scenario, polls: bool) -> Outcome {
    fastrand::seed(seed);
    let mut runtime = SimRuntime::with_seed(seed);
    runtime.record_trace(polls);
    let count = 3 + (seed % 3) as usize;
    let mesh = SimulatedMesh::new(seed, count, scenario.bug, FREQUENT_SNAPSHOTS);
    runtime.block_on(simulate(&mesh, scenario));
    let polls = runtime.take_trace();
    drop(runtime);
    Outcome { violation: mesh.checker.violation(), trace: mesh.checker.trace(), polls }
}

async fn simulate(mesh: &Arc<SimulatedMesh>, scenario: Scenario) {
    mesh.bootstrap().await;
    for at in 1..mesh.clusters.len() {
        let issuer = mesh.random_below(at as u64) as usize;
        let race = mesh.random_below(3) == 0;
        while !mesh.join_cluster(at, issuer, race).await {
            if now().as_millis() > u128::from(CONVERGENCE_LIMIT_MS) {
                return mesh.checker.record(&TraceEvent::Failed(&format!("{} cannot join", mesh.name(at))));
            }
            sleep_ms(50).await;
        }
    }
    let watchers: Vec<_> = mesh.clusters.iter().map(|_| Arc::new(Mutex::new(WatcherState::new()))).collect();
    for (at, watcher) in watchers.iter().enumerate() {
        spawn(control::publish_statements(Arc::clone(mesh), at, scenario.repair));
        spawn(control::watch(Arc::clone(mesh), at, Arc::clone(watcher)));
        if scenario.repair {
            spawn(repair::run(Arc::clone(mesh), at));
        }
    }
    spawn(Arc::clone(mesh).restart_members());
    spawn(faults::inject(Arc::clone(mesh), scenario.faults));
    if scenario.byzantine {
        spawn(byzantine_member::run(Arc::clone(mesh), 1 + mesh.random_below(mesh.clusters.len() as u64 - 1) as usize));
    }
    for _ in 0..FAULT_PHASE_MS / 100 {
        sleep_ms(100).await;
        if !mesh.is_running() {
            return;
        }
    }
    heal(mesh, &watchers).await;
    mesh.finished.store(true, Ordering::Relaxed);
}

async fn heal(mesh: &Arc<SimulatedMesh>, watchers: &[Arc<Mutex<WatcherState>>]) {
    mesh.faults_stopped.store(true, Ordering::Relaxed);
    mesh.network.heal();
    mesh.network.set_conditions(HEALTHY);
    mesh.checker.log("all faults end");
    for _ in 0..CONVERGENCE_LIMIT_MS / 100 {
        sleep_ms(100).await;
        if let Some(reason) = take_panic() {
            mesh.checker.record(&TraceEvent::Failed(&reason));
        }
        if !mesh.is_running() {
            return;
        }
        mesh.network.heal();
        mesh.network.set_conditions(HEALTHY);
        if has_converged(mesh, watchers) {
            break;
        }
    }
    let active = mesh.active_clusters();
    for at in &active {
        if mesh.member(*at).is_none() {
            mesh.checker.record(&TraceEvent::Failed(&format!("{} does not start again", mesh.name(*at))));
            return;
        }
    }
    let members: Vec<FinalState> = active.iter().filter_map(|at| final_state(mesh, *at, &watchers[*at])).collect();
    let statements: Vec<SignedStatement> = active.iter().flat_map(|at| active_statements(mesh, *at)).collect();
    mesh.checker.record(&TraceEvent::Finished { members: &members, statements: &statements });
}

fn active_statements(mesh: &SimulatedMesh, at: usize) -> Vec<SignedStatement> {
    mesh.clusters[at].control.lock().active_statements().cloned().collect()
}

fn final_state(mesh: &SimulatedMesh, at: usize, watcher: &Mutex<WatcherState>) -> Option<FinalState> {
    let member = mesh.member(at)?;
    Some(FinalState {
        cluster: member.cluster().to_owned(),
        state: member.state_machine.with_state(Clone::clone),
        applied: member.metrics().last_applied.map_or(0, |id| id.index),
        store: control::snapshot(&member.store),
        watched: watcher.lock().snapshot(),
    })
}

/// Returns true if all members and watchers have the same statements.
fn has_converged(mesh: &SimulatedMesh, watchers: &[Arc<Mutex<WatcherState>>]) -> bool {
    let active = mesh.active_clusters();
    let members: Vec<_> = active.iter().filter_map(|at| Some((*at, mesh.member(*at)?))).collect();
    let Some((_, first)) = members.first() else { return false };
    let state = first.state_machine.with_state(Clone::clone);
    let applied = |member: &Member| member.metrics().last_applied;
    let latest: Vec<_> = active.iter().flat_map(|at| active_statements(mesh, *at)).collect();
    faults::is_stable(mesh)
        && members.len() == active.len()
        && members.iter().all(|(at, member)| {
            member.is_up()
                && mesh.clusters[*at].control.lock().has_published_to(member)
                && applied(member) == applied(first)
                && !member.has_due_statements()
                && member.state_machine.with_state(|other| *other == state)
                && watchers[*at].lock().revision == member.store.revision()
                && latest.iter().all(|one| member.store.statement(&one.cluster, &one.key).as_ref() == Some(one))
                && control::snapshot(&member.store) == watchers[*at].lock().snapshot()
        })
}
