//! Three clusters, their federation, and the network between them.

use std::{collections::BTreeSet, sync::Arc};

use isthmus_mesh::{model::ClusterHealth, single_active::Command, statement::single_active::Phase};

use super::{
    cluster::{Cluster, Fault, Power, Setting},
    history::{Breach, History},
};
use crate::{CLUSTERS, EAST, WEST, name};

/// More reactions or exchanges than this mean that the clusters never come to rest.
const MAX_ROUNDS: usize = 20;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct World {
    pub(super) clusters: [Arc<Cluster>; 3],
    /// The members by the federation's log.
    pub(super) members: BTreeSet<usize>,
    /// The members that have been rebuilt, and whose successors have not joined.
    pub(super) lost: BTreeSet<usize>,
    pub(super) operator: usize,
    pub(super) history: History,
    pub(super) budget: u8,
    pub(super) fault: Option<Fault>,
    pub(super) has_manager: bool,
    pub(super) unix_ms: u64,
}

impl World {
    /// Returns a mesh in which each cluster has just got the Service and the policy.
    pub(super) fn new(fault: Option<Fault>) -> Self {
        Self::with(fault, false, |_| {})
    }

    pub(super) fn serving(fault: Option<Fault>) -> Self {
        let world = Self::new(fault).settled();
        assert_eq!(world.open_members(), [EAST]);
        world
    }

    /// Returns a mesh in which only east has the service, and the manifests of each cluster name that cluster.
    pub(super) fn with_one_server(fault: Option<Fault>) -> Self {
        let mut world = Self::with(fault, false, |cluster| {
            cluster.disk.operator = WEST;
            cluster.manifest = cluster.index;
            cluster.has_service = cluster.index == EAST;
            cluster.policy = cluster.has_service.then_some(EAST);
        });
        world.operator = WEST;
        world.settled()
    }

    pub(super) fn with_manager() -> Self {
        Self::with(None, true, |cluster| cluster.is_ready = cluster.index == EAST).settled()
    }

    fn with(fault: Option<Fault>, has_manager: bool, prepare: impl Fn(&mut Cluster)) -> Self {
        let mut world = Self {
            clusters: CLUSTERS.map(|index| Arc::new(Cluster::new(index))),
            members: CLUSTERS.into(),
            lost: BTreeSet::new(),
            operator: EAST,
            history: History::default(),
            budget: 0,
            fault,
            has_manager,
            unix_ms: 1_800_000_000_000,
        };
        CLUSTERS.into_iter().for_each(|index| world.change(index, &prepare));
        world
    }

    fn setting(&self) -> Setting {
        Setting { fault: self.fault, has_manager: self.has_manager, unix_ms: self.unix_ms }
    }

    fn is_member(&self, index: usize) -> bool {
        self.members.contains(&index) && !self.lost.contains(&index)
    }

    /// Returns true if a cluster exchanges statements with the other members.
    pub(super) fn is_connected(&self, index: usize) -> bool {
        let cluster = &self.clusters[index];
        self.is_member(index) && cluster.power == Power::Running && !cluster.is_cut
    }

    pub(super) fn open_members(&self) -> Vec<usize> {
        CLUSTERS.into_iter().filter(|index| self.is_member(*index) && self.clusters[*index].is_open()).collect()
    }

    pub(super) fn change(&mut self, index: usize, change: impl FnOnce(&mut Cluster)) {
        change(Arc::make_mut(&mut self.clusters[index]));
        self.react(index);
    }

    /// Lets a cluster react until it has nothing more to do, and judges each reaction.
    pub(super) fn react(&mut self, index: usize) {
        let setting = self.setting();
        for _ in 0..MAX_ROUNDS {
            let before = Arc::clone(&self.clusters[index]);
            if before.power != Power::Running {
                return;
            }
            Arc::make_mut(&mut self.clusters[index]).react(setting);
            if self.clusters[index] == before {
                return;
            }
            self.notice_manager(&before);
            let others = CLUSTERS.into_iter().filter(|other| *other != index && self.is_member(*other));
            let others: Vec<_> = others.map(|other| &*self.clusters[other]).collect();
            self.history.judge(&before, &self.clusters[index], &others);
        }
        panic!("{} does not come to rest: {self:#?}", name(index));
    }

    /// Notes it if a cluster has forced a switchover by itself.
    fn notice_manager(&mut self, before: &Cluster) {
        let after = &self.clusters[before.index];
        let Some((old, new)) = before.arbiter.decision().zip(after.arbiter.decision()) else { return };
        if !self.has_manager || old == new {
            return;
        }
        let is_own_fork = new.timeline.last().is_some_and(|fork| fork.cluster == name(before.index));
        let is_heard =
            before.facts(self.setting()).members.values().any(|member| member.decision().as_ref() == Some(new));
        if new.forced_ms != old.forced_ms && is_own_fork && !is_heard {
            let previous = CLUSTERS.into_iter().find(|index| name(*index) == old.record.active).unwrap();
            if before.health[previous] != ClusterHealth::Down || !before.is_ready {
                self.history.breach = Some(Breach::Usurped);
            }
            self.history.note_force(after);
        } else if matches!(old.record.phase, Phase::Holding { .. }) && new.record.is_served_by(&name(before.index)) {
            // The readiness of its server has released it.
            self.history.note_command_for(before.index);
        }
    }

    pub(super) fn exchange(&mut self) {
        let earlier = self.clone();
        for index in CLUSTERS.into_iter().filter(|index| earlier.clusters[*index].power == Power::Running) {
            let mut cluster = Cluster::clone(&earlier.clusters[index]);
            earlier.inform(&mut cluster);
            if cluster != *earlier.clusters[index] {
                self.change(index, |old| *old = cluster);
            }
        }
    }

    /// Gives a cluster what its gateways and its federation member find out.
    fn inform(&self, cluster: &mut Cluster) {
        let is_connected = self.is_connected(cluster.index);
        let reaches_mesh =
            !cluster.is_cut && self.members.iter().any(|other| *other != cluster.index && self.is_connected(*other));
        cluster.is_settled = true;
        cluster.is_expelled |= reaches_mesh && !self.is_member(cluster.index) && !cluster.disk.members.is_empty();
        for other in CLUSTERS.into_iter().filter(|other| *other != cluster.index) {
            let has_path = is_connected && self.is_member(other) && !self.clusters[other].is_cut;
            cluster.health[other] = match self.clusters[other].power {
                Power::Running if has_path => ClusterHealth::Healthy,
                Power::Paused if has_path => ClusterHealth::ControlUnreachable,
                _ => ClusterHealth::Down,
            };
        }
        if !is_connected {
            return;
        }
        if cluster.disk.operator != self.operator {
            cluster.disk.inherited = cluster.policy_of_operator().or(cluster.disk.inherited);
        }
        cluster.disk.operator = self.operator;
        cluster.disk.members.clone_from(&self.members);
        for other in CLUSTERS.into_iter().filter(|other| *other != cluster.index) {
            if !self.members.contains(&other) {
                cluster.disk.cards[other] = None;
            } else if self.is_connected(other) {
                cluster.disk.cards[other] = Some(Arc::clone(&self.clusters[other].card));
            }
        }
    }

    pub(super) fn settled(mut self) -> Self {
        for _ in 0..MAX_ROUNDS {
            let before = self.clone();
            self.exchange();
            if self == before {
                return self;
            }
        }
        panic!("the clusters do not come to rest: {self:#?}");
    }

    pub(super) fn command(&mut self, index: usize, command: &Command) -> Option<()> {
        self.unix_ms += u64::from(*command == Command::Force);
        let facts = self.clusters[index].facts(self.setting());
        let cluster = Arc::make_mut(&mut self.clusters[index]);
        cluster.arbiter.handle(command, cluster.arbiter.record().term, &facts).ok()?;
        match command {
            Command::Force => self.history.note_force(cluster),
            Command::Release | Command::Abort => {
                let active = CLUSTERS.into_iter().find(|one| name(*one) == cluster.arbiter.record().active)?;
                self.history.choose(cluster);
                self.history.note_command_for(active);
            }
            Command::Begin(_) => {}
        }
        self.react(index);
        Some(())
    }

    pub(super) fn end(&mut self, index: usize) -> Option<()> {
        let facts = self.clusters[index].facts(self.setting());
        let arbiter = &mut Arc::make_mut(&mut self.clusters[index]).arbiter;
        arbiter.end(arbiter.record().term, &facts).ok()?;
        self.history.has_ended = true;
        self.react(index);
        Some(())
    }

    pub(super) fn eject(&mut self, index: usize) {
        self.members.remove(&index);
        self.lost.remove(&index);
        if self.operator == index {
            self.operator = self.members.iter().copied().find(|other| self.is_connected(*other)).unwrap();
        }
    }

    /// Notes that the installation of a member is gone. The others still list it.
    pub(super) fn lose(&mut self, index: usize) {
        if self.members.contains(&index) {
            self.lost.insert(index);
        }
    }

    /// The new member gets the list of members first, and their statements with the next exchange.
    pub(super) fn join(&mut self, index: usize) {
        self.members.insert(index);
        self.lost.remove(&index);
        let members = self.members.clone();
        self.change(index, |cluster| cluster.disk.members = members);
    }

    /// Returns true if all faults are repaired, and no statement is on its way.
    pub(super) fn is_healed(&self) -> bool {
        let is_whole = |index: &usize| self.is_connected(*index) && self.clusters[*index].has_service;
        self.members.iter().all(is_whole) && {
            let mut next = self.clone();
            next.exchange();
            next == *self
        }
    }

    /// Returns true if at most one member is open, and one command makes any member the only open member.
    pub(super) fn opens_one_cluster(&self) -> bool {
        let opens = |index: usize| {
            let mut world = self.clone();
            world.change(index, |cluster| cluster.is_ready = true);
            if world.command(index, &Command::Force).is_none() {
                // Only a service that is not single-active there may refuse.
                return self.clusters[index].gate.is_none();
            }
            world.command(index, &Command::Release);
            world.settled().open_members() == [index]
        };
        match self.open_members().len() {
            0 => self.members.iter().copied().all(opens),
            open => open == 1,
        }
    }
}
