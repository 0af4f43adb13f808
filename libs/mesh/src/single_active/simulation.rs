//! Three clusters with two proxies each, among random commands, kills, cuts, delays and outdated files.

use fastrand::Rng;

use super::{Access, Command, Gate, Participant, Refusal, Surroundings};
use crate::{
    model::Fence,
    name::ClusterName,
    statement::single_active::{Record, View},
};

const PROXIES: [&str; 2] = ["db-0", "db-1"];

/// A fault that the simulation must find.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Bug {
    /// A proxy confirms while it has connections.
    ConfirmsEarly,
    /// A proxy draws the same ticket in every round.
    ReusesTicket,
    /// The store confirms a record that it does not keep.
    LosesWrites,
}

pub(super) struct Cluster {
    pub(super) control: Participant,
    pub(super) around: Surroundings,
    pub(super) gates: [Gate; 2],
    pub(super) is_cut: bool,
    /// What outlives a restart.
    pub(super) store: Record,
    has_connections: [bool; 2],
    /// All that it has ever published, and all that it has ever sent to its proxies.
    views: Vec<View>,
    fences: Vec<Fence>,
    /// The index of the last view of each cluster that has arrived here.
    heard: [usize; 3],
}

pub(super) struct Mesh {
    pub(super) clusters: [Cluster; 3],
    rng: Rng,
    bug: Option<Bug>,
}

pub(super) fn name(index: usize) -> ClusterName {
    ["east", "west", "north"][index].parse().unwrap()
}

impl Mesh {
    pub(super) fn new(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed);
        let clusters = [0, 1, 2].map(|index| {
            let control = Participant::new(name(index), Record::initial(name(0)), rng.u64(..));
            let around = Surroundings {
                may_decide: true,
                peers: (0..3).filter(|peer| *peer != index).map(|peer| (name(peer), None)).collect(),
                servers: PROXIES.map(|proxy| (proxy.to_owned(), vec![])).into(),
                ..Surroundings::default()
            };
            Cluster {
                views: vec![control.view(&around)],
                fences: vec![control.fence(&around)],
                control,
                around,
                gates: Default::default(),
                is_cut: false,
                store: Record::initial(name(0)),
                has_connections: [false; 2],
                heard: [0; 3],
            }
        });
        let mut mesh = Self { clusters, rng, bug: None };
        mesh.settle();
        mesh
    }

    /// Returns the clusters in which a client can write.
    pub(super) fn writers(&self) -> Vec<usize> {
        (0..3).filter(|at| self.clusters[*at].has_connections.contains(&true)).collect()
    }

    pub(super) fn command(&mut self, at: usize, command: &Command) -> Result<(), Refusal> {
        let Cluster { control, around, .. } = &mut self.clusters[at];
        let seen = control.record().term;
        let result = control.handle(command, seen, around);
        self.decide(at);
        result
    }

    pub(super) fn restart(&mut self, at: usize, record: Record) {
        let cluster = &mut self.clusters[at];
        cluster.control = Participant::new(name(at), record, self.rng.u64(..));
        cluster.around.stored = None;
        cluster.around.has_waited = false;
        cluster.around.peers.values_mut().for_each(|view| *view = None);
        cluster.around.servers.values_mut().for_each(Vec::clear);
        self.decide(at);
    }

    /// Delivers everything that no cut holds back.
    pub(super) fn settle(&mut self) {
        for at in (0..3).cycle().take(45) {
            self.store(at);
            (0..3).for_each(|from| self.hear(at, from, 0));
            (0..2).for_each(|proxy| self.feed(at, proxy, 0, true));
        }
    }

    /// Reads the store after a restart, and writes it from then on.
    pub(super) fn store(&mut self, at: usize) {
        let Cluster { control, around, store, .. } = &mut self.clusters[at];
        let record = if around.stored.is_some() { control.record().clone() } else { store.clone() };
        if self.bug != Some(Bug::LosesWrites) {
            store.clone_from(&record);
        }
        around.stored = Some(record);
        self.decide(at);
    }

    fn decide(&mut self, at: usize) {
        let Cluster { control, around, views, fences, .. } = &mut self.clusters[at];
        control.advance(around);
        let view = Some(control.view(around)).filter(|view| views.last() != Some(view));
        views.extend(view);
        let fence = Some(control.fence(around)).filter(|fence| fences.last() != Some(fence));
        fences.extend(fence);
    }

    /// Delivers a view. As in the federation, an older statement never replaces a newer statement.
    fn hear(&mut self, at: usize, from: usize, age: usize) {
        if at == from || self.clusters[at].is_cut || self.clusters[from].is_cut {
            return;
        }
        let index = self.clusters[from].views.len().saturating_sub(1 + age).max(self.clusters[at].heard[from]);
        let view = self.clusters[from].views[index].clone();
        self.clusters[at].heard[from] = index;
        self.clusters[at].around.peers.insert(name(from), Some(view));
        self.decide(at);
    }

    /// Delivers a fence, and the proxy's report. An old fence comes from the proxy's disk or from a replica that lags.
    fn feed(&mut self, at: usize, proxy: usize, age: usize, ends_connections: bool) {
        let Cluster { gates, fences, has_connections, around, .. } = &mut self.clusters[at];
        let ticket = if self.bug == Some(Bug::ReusesTicket) { 7 } else { self.rng.u64(..) };
        gates[proxy].follow(&fences[fences.len().saturating_sub(1 + age)], &name(at), ticket);
        match gates[proxy].access() {
            Access::Open => has_connections[proxy] = true,
            Access::Closed if ends_connections => has_connections[proxy] = false,
            _ => {}
        }
        let report = gates[proxy].report(has_connections[proxy] && self.bug != Some(Bug::ConfirmsEarly));
        around.servers.insert(PROXIES[proxy].into(), vec![report]);
        self.decide(at);
    }

    fn random_step(&mut self) {
        let at = self.rng.usize(..3);
        let other = self.rng.usize(..3);
        let proxy = self.rng.usize(..2);
        let age = if self.rng.u8(..5) == 0 { self.rng.usize(..8) } else { 0 };
        match self.rng.u8(..250) {
            0 => self.restart(at, self.clusters[at].control.record().clone()),
            // A replica of control may lag behind the store.
            1 => {
                let Cluster { views, store, .. } = &self.clusters[at];
                let outdated = views[self.rng.usize(..views.len())].record.clone().min(store.clone());
                self.restart(at, outdated);
            }
            2..5 => {
                self.clusters[at].gates[proxy] = Gate::default();
                self.clusters[at].has_connections[proxy] = false;
            }
            5..10 => self.clusters[at].is_cut = self.rng.u8(..4) == 0,
            10..12 => drop(self.command(at, &Command::Abort)),
            12..24 => drop(self.command(at, &Command::Begin(name(other)))),
            24..50 => drop(self.command(at, &Command::Release)),
            50..110 => self.hear(at, other, age),
            200..210 => self.clusters[at].around.has_waited = true,
            210.. => self.store(at),
            number => self.feed(at, proxy, age, number < 150),
        }
    }
}

/// Runs until the writer has changed 50 times. Returns the step at which two clusters accept writes, if there is one.
fn first_violation(seed: u64, bug: Option<Bug>) -> Option<usize> {
    let mut mesh = Mesh { bug, ..Mesh::new(seed) };
    let mut writers = vec![0];
    for step in 0..500_000 {
        mesh.random_step();
        if mesh.writers().len() > 1 {
            return Some(step);
        }
        writers.extend(mesh.writers());
        writers.dedup();
        if writers.len() > 50 {
            return None;
        }
    }
    panic!("switchovers are stuck; replay with first_violation({seed}, {bug:?})");
}

#[test]
fn two_clusters_never_accept_writes_at_the_same_time() {
    for seed in 0..12 {
        assert_eq!(first_violation(seed, None), None, "replay with first_violation({seed}, None)");
    }
}

#[test]
fn the_simulation_finds_planted_bugs() {
    for bug in [Bug::ConfirmsEarly, Bug::ReusesTicket, Bug::LosesWrites] {
        assert!((0..12).any(|seed| first_violation(seed, Some(bug)).is_some()), "{bug:?}");
    }
}
