//! The random steps of a run. Faults last until a later step ends them, so most steps meet some.

use std::time::Duration;

use isthmus_control::api::{CancelRequest, StartRequest};
use isthmus_mesh::statement::operation::Action;

use crate::{
    authority::Authority,
    cluster::{SERVICES, Volume},
    invariants::Outcome,
    mesh::{Mesh, Promise},
};

const MAX_CLUSTERS: usize = 5;
/// How long a command waits until its operation is replicated.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug)]
pub enum Step {
    CutOneWay,
    Isolate,
    KillMember,
    KillControl,
    Heal,
    ChangeExports,
    StartOperation,
    CancelOperation,
    RotateRoot,
    RotateKey,
    ExpireAuthority,
    Join,
    Eject,
    SetOperators,
    BackUp,
    LoseControlFiles,
    RevertControlFiles,
    LoseDisk,
    LoseBothDisks,
    RevertBothDisks,
    Restore,
    LoseClusters,
}

/// Each step with its weight.
const STEPS: [(Step, usize); 22] = [
    (Step::CutOneWay, 2),
    (Step::Isolate, 2),
    (Step::KillMember, 2),
    (Step::KillControl, 1),
    (Step::Heal, 4),
    (Step::ChangeExports, 3),
    (Step::StartOperation, 7),
    (Step::CancelOperation, 3),
    (Step::RotateRoot, 2),
    (Step::RotateKey, 2),
    (Step::ExpireAuthority, 1),
    (Step::Join, 2),
    (Step::Eject, 1),
    (Step::SetOperators, 1),
    (Step::BackUp, 3),
    (Step::LoseControlFiles, 2),
    (Step::RevertControlFiles, 1),
    (Step::LoseDisk, 1),
    (Step::LoseBothDisks, 1),
    (Step::RevertBothDisks, 1),
    (Step::Restore, 1),
    (Step::LoseClusters, 1),
];

impl Step {
    pub fn random(random: &mut fastrand::Rng) -> Self {
        let all: Vec<_> = STEPS.iter().flat_map(|(step, weight)| std::iter::repeat_n(*step, *weight)).collect();
        all[random.usize(..all.len())]
    }
}

impl Mesh {
    /// Takes a step that concerns the cluster `at`, and lets some time pass.
    pub fn take(&mut self, step: Step, at: usize) -> Outcome {
        let others = self.others(&[at]);
        if others.is_empty() {
            return self.add_cluster(at);
        }
        let other = self.pick(&others);
        self.log(format_args!("{step:?} in {} (with {})", self.clusters[at].name, self.clusters[other].name));
        let cluster = &mut self.clusters[at];
        match step {
            Step::CutOneWay => self.network.cut(at, other),
            Step::Isolate => self.network.isolate(at),
            Step::KillMember => cluster.kill_member(),
            Step::KillControl => cluster.control = None,
            Step::Heal => self.heal(),
            Step::ChangeExports => {
                let service = SERVICES[1 + usize::from(self.random.u8(..3))].to_owned();
                if !cluster.exports.remove(&service) {
                    cluster.exports.insert(service);
                }
                cluster.control.iter().for_each(|control| control.export(&cluster.exports));
            }
            Step::StartOperation => self.start_operation(at, other),
            Step::CancelOperation => self.cancel_operation(at),
            Step::RotateRoot => self.rotate_root(at),
            Step::RotateKey => self.rotate_key(at)?,
            Step::ExpireAuthority => self.expire_authority(at),
            Step::Join if others.len() + 1 == MAX_CLUSTERS => {}
            Step::Join => self.add_cluster(at)?,
            Step::Eject => self.eject(at)?,
            Step::SetOperators => self.set_operators(vec![at, other])?,
            Step::BackUp => self.back_up(at),
            Step::LoseControlFiles => {
                cluster.replace_control_files(Volume::empty());
                cluster.start_control();
            }
            Step::RevertControlFiles => {
                cluster.replace_control_files(cluster.older_control_files.snapshot());
                cluster.start_control();
            }
            Step::LoseDisk => self.replace_disk(at, Volume::empty())?,
            Step::LoseBothDisks => {
                cluster.replace_control_files(Volume::empty());
                self.replace_disk(at, Volume::empty())?;
            }
            Step::RevertBothDisks => {
                cluster.replace_control_files(cluster.older_control_files.snapshot());
                let files = cluster.older_member_files.snapshot();
                self.replace_disk(at, files)?;
            }
            Step::Restore => self.restore()?,
            Step::LoseClusters if others.len() > 1 && self.random.bool() => self.lose_clusters(&[at, other])?,
            Step::LoseClusters => self.lose_clusters(&[at])?,
        }
        let pause = self.random.u64(..1500);
        self.run_ms(pause);
        Ok(())
    }

    fn start_operation(&mut self, at: usize, other: usize) {
        let cluster = self.clusters[other].name.parse().unwrap();
        let service = "shop/cart".parse().unwrap();
        let action = match self.random.u8(..5) {
            0 => Action::Drain { cluster, over: Duration::ZERO },
            1 => Action::DrainZone { cluster: self.clusters[at].name.parse().unwrap(), zone: "zone".into() },
            2 => Action::Evacuate { service, cluster, over: Duration::from_secs(2) },
            3 => Action::Pin { service, cluster },
            _ => Action::Drill { cluster },
        };
        let duration = (self.random.u8(..6) == 0).then_some(Duration::from_secs(3));
        let in_force = Promise::InForce { origin: at, name: action.operation_name() };
        let reason = format!("{} at {:?}", action.operation_name(), self.now);
        let request =
            StartRequest { action, duration, author: "ann".into(), reason: reason.clone(), close_connections: false };
        let replicated = self.ask(at, |control| async move {
            let started = control.submit_operation(request, None).await?;
            Ok::<_, String>(control.wait_committed(started.name, COMMIT_TIMEOUT).await)
        });
        self.log(format_args!("  {reason}: replicated: {replicated:?}"));
        let Ok(is_replicated) = replicated else { return };
        let replaced = self.promises.extract_if(.., |_, promise| *promise == in_force).next();
        if is_replicated {
            self.promises.extend(replaced.map(|(earlier, _)| (earlier, Promise::Ended)));
            self.promises.insert(reason, if duration.is_some() { Promise::Ended } else { in_force });
        }
    }

    fn cancel_operation(&mut self, at: usize) {
        let cluster = self.clusters[at].name.clone();
        let mut rows = self.operations(at);
        rows.retain(|row| row.origin == cluster || self.operators.contains(&at));
        // The number is drawn in any case, so that the later steps of a seed stay the same.
        let choice = self.random.usize(..);
        let Some(row) = rows.get(choice % rows.len().max(1)) else { return };
        let name = row.name.clone();
        let request = CancelRequest { origin: row.origin.parse().ok(), ..CancelRequest::default() };
        let replicated = self.ask(at, |control| async move {
            let cancelled = control.cancel_operation(name, request).await?;
            Ok::<_, String>(control.wait_committed(cancelled.name, COMMIT_TIMEOUT).await)
        });
        self.log(format_args!("  {} of {}: replicated: {replicated:?}", row.reason, row.origin));
        match replicated {
            Ok(true) if row.origin == cluster => self.promises.insert(row.reason.clone(), Promise::Ended),
            Ok(true) => self.promises.insert(row.reason.clone(), Promise::CancelledBy(at)),
            Ok(false) => self.promises.remove(&row.reason),
            Err(_) => None,
        };
    }

    /// Announces a root, signs with it, and retires the old one. It does not wait for clusters that are away.
    fn rotate_root(&mut self, at: usize) {
        let next = Authority::generate();
        let roots = [self.clusters[at].authority.root.clone(), next.root.clone()];
        self.clusters[at].renew(&roots);
        self.run_ms(1000);
        self.clusters[at].authority = next;
        self.clusters[at].renew(&roots);
        self.run_ms(1000);
        self.clusters[at].renew(&roots[1..]);
    }

    /// Restarts a cluster with expired certificates, and then with an authority that nobody knows.
    fn expire_authority(&mut self, at: usize) {
        self.clusters[at].kill();
        self.clusters[at].authority.has_expired = true;
        self.clusters[at].start();
        self.run_ms(2000);
        self.clusters[at].kill();
        self.clusters[at].authority = Authority::generate();
        self.clusters[at].start();
    }

    fn back_up(&mut self, at: usize) {
        for cluster in &mut self.clusters {
            cluster.older_member_files = cluster.member_files.snapshot();
            cluster.older_control_files = cluster.control_files.snapshot();
        }
        if self.knows_membership(at) {
            self.backup = self.request(at, "GET", "/backup", vec![]).ok();
        }
    }
}
