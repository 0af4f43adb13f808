//! All that users and machines can do.

use std::sync::Arc;

use isthmus_mesh::{single_active::Command, statement::single_active::Phase};

use super::{
    cluster::{Disk, Power},
    world::World,
};
use crate::{CLUSTERS, name};

/// The earlier records to which a cluster is restored, counted from the last.
const BACKUPS: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// The clusters that reach each other exchange their statements once.
    Exchange,
    /// Applies the Service and the policy of a cluster's manifests.
    Apply(usize),
    /// Lets the policy of a cluster name that cluster as `initialCluster`.
    Edit(usize),
    DeletePolicy(usize),
    /// Deletes the Service and the policy in all clusters.
    Uninstall,
    Switch(usize, usize),
    Release(usize),
    Force(usize),
    Abort(usize),
    End(usize),
    /// The database's manager makes this the only ready server.
    Promote(usize),
    Join(usize),
    Eject(usize),
    /// Ejects a lost cluster, and gives its role to another.
    TakeOver(usize),
    Restore(usize, usize),
    Rebuild(usize),
    Kill(usize),
    Start(usize),
    RestartControl(usize),
    RestartProxy(usize),
    Pause(usize),
    Resume(usize),
    Cut(usize),
    Heal(usize),
}

impl Step {
    pub(super) fn all() -> impl Iterator<Item = Self> {
        use Step::*;
        let of_one: [fn(usize) -> Self; 20] = [
            Apply,
            Edit,
            DeletePolicy,
            Release,
            Force,
            Abort,
            End,
            Promote,
            Join,
            Eject,
            TakeOver,
            Rebuild,
            Kill,
            Start,
            RestartControl,
            RestartProxy,
            Pause,
            Resume,
            Cut,
            Heal,
        ];
        let of_clusters = CLUSTERS.into_iter().flat_map(move |cluster| {
            let switches = CLUSTERS.map(|to| Switch(cluster, to));
            let restores = (0..BACKUPS).map(move |backup| Restore(cluster, backup));
            of_one.map(|step| step(cluster)).into_iter().chain(switches).chain(restores)
        });
        [Exchange, Uninstall].into_iter().chain(of_clusters)
    }

    /// Returns true for a step that only finishes or repairs another step.
    pub(super) fn is_free(self) -> bool {
        use Step::*;
        matches!(self, Exchange | Apply(_) | Release(_) | Join(_) | Start(_) | Resume(_) | Heal(_))
    }
}

impl World {
    /// Returns the world after a step. `None`: the step is not possible, or is refused.
    pub(super) fn after(&self, step: Step) -> Option<Self> {
        if !self.allows(step) {
            return None;
        }
        let mut next = self.clone();
        next.take(step)?;
        (next != *self).then_some(next)
    }

    fn allows(&self, step: Step) -> bool {
        let power = |index: usize| self.clusters[index].power;
        let runs = |index| power(index) == Power::Running;
        let record = |index: usize| self.clusters[index].arbiter.record();
        let can_eject = |index| {
            self.members.contains(&index)
                && self.members.iter().any(|other| *other != index && self.is_connected(*other))
        };
        match step {
            Step::Exchange | Step::Uninstall => true,
            Step::Apply(index) => runs(index) && !self.clusters[index].has_service,
            Step::Edit(index) | Step::DeletePolicy(index) | Step::Force(index) => runs(index),
            Step::End(index) => runs(index) && self.clusters[index].policy.is_none(),
            Step::Switch(from, to) => runs(from) && from != to && record(from).is_served_by(&name(from)),
            Step::Release(index) | Step::Abort(index) => {
                runs(index) && record(index).active == name(index) && record(index).phase != Phase::Serving
            }
            Step::Promote(index) => self.has_manager && power(index) != Power::Down && !self.clusters[index].is_ready,
            Step::Join(index) => {
                let cluster = &self.clusters[index];
                runs(index)
                    && !cluster.is_cut
                    && cluster.disk.members.is_empty()
                    && self.members.iter().any(|other| self.is_connected(*other))
            }
            Step::Eject(index) => can_eject(index) && index != self.operator,
            Step::TakeOver(index) => can_eject(index) && !self.is_connected(index),
            Step::Restore(index, backup) => backup < self.clusters[index].backups.len(),
            Step::Rebuild(_) => true,
            Step::Kill(index) => power(index) != Power::Down,
            Step::Start(index) => power(index) == Power::Down,
            Step::RestartControl(index) | Step::RestartProxy(index) | Step::Pause(index) => runs(index),
            Step::Resume(index) => power(index) == Power::Paused,
            Step::Cut(index) => !self.clusters[index].is_cut,
            Step::Heal(index) => self.clusters[index].is_cut,
        }
    }

    fn take(&mut self, step: Step) -> Option<()> {
        match step {
            Step::Exchange => self.exchange(),
            Step::Apply(index) => self.change(index, |cluster| {
                cluster.has_service = true;
                cluster.policy = Some(cluster.manifest);
            }),
            Step::Edit(index) => self.change(index, |cluster| {
                cluster.manifest = index;
                cluster.policy = Some(index);
            }),
            Step::DeletePolicy(index) => self.change(index, |cluster| cluster.policy = None),
            Step::Uninstall => CLUSTERS.into_iter().for_each(|index| {
                self.change(index, |cluster| {
                    cluster.has_service = false;
                    cluster.policy = None;
                });
            }),
            Step::Switch(from, to) => self.command(from, &Command::Begin(name(to)))?,
            Step::Release(index) => self.command(index, &Command::Release)?,
            Step::Force(index) => self.command(index, &Command::Force)?,
            Step::Abort(index) => self.command(index, &Command::Abort)?,
            Step::End(index) => self.end(index)?,
            Step::Promote(primary) => {
                CLUSTERS
                    .into_iter()
                    .for_each(|index| self.change(index, |cluster| cluster.is_ready = index == primary));
            }
            Step::Join(index) => self.join(index),
            Step::Eject(index) | Step::TakeOver(index) => self.eject(index),
            Step::Restore(index, backup) => {
                let disk = self.clusters[index].backups.iter().rev().nth(backup)?;
                self.start_with(index, Disk::clone(disk));
            }
            Step::Rebuild(index) => {
                self.lose(index);
                let cluster = Arc::make_mut(&mut self.clusters[index]);
                cluster.backups.clear();
                cluster.has_service = true;
                cluster.policy = Some(cluster.manifest);
                self.start_with(index, Disk::default());
            }
            Step::Kill(index) => self.change(index, |cluster| {
                cluster.restart_proxy();
                cluster.power = Power::Down;
            }),
            Step::Start(index) => {
                self.history.note_start(index);
                self.change(index, |cluster| cluster.restart_control());
            }
            Step::RestartControl(index) => self.change(index, |cluster| cluster.restart_control()),
            Step::RestartProxy(index) => self.change(index, |cluster| cluster.restart_proxy()),
            Step::Pause(index) => self.change(index, |cluster| cluster.power = Power::Paused),
            Step::Resume(index) => self.change(index, |cluster| cluster.power = Power::Running),
            Step::Cut(index) => Arc::make_mut(&mut self.clusters[index]).is_cut = true,
            Step::Heal(index) => Arc::make_mut(&mut self.clusters[index]).is_cut = false,
        }
        Some(())
    }

    fn start_with(&mut self, index: usize, disk: Disk) {
        self.history.note_lost_disk(index);
        self.history.note_start(index);
        let cluster = Arc::make_mut(&mut self.clusters[index]);
        cluster.disk = disk;
        cluster.restart_proxy();
        cluster.restart_control();
        self.react(index);
    }
}
