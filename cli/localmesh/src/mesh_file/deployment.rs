//! One program in a running mesh. Each copy has a sidecar, and an `isthmus run` that the supervisor keeps running.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use futures_util::future::join_all;
use isthmus_runtime::disk::internal::lack_of_space;
use tokio::time::Instant;

use super::program::{Program, Stage};
use crate::{
    plan::{
        ClusterPlan,
        process::{Process, Role},
        workload_spec::{AddedWorkload, WorkloadKind},
    },
    status::{ProcessState, ProcessStatus},
    supervisor::{Exits, RestartPolicy, Supervisor},
    workloads::{
        Workloads,
        readiness::{can_call, wait_until_unready},
    },
};

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The time in which a program must open its port. Its command may have to compile it first.
const READY_TIMEOUT: Duration = Duration::from_secs(300);
/// A program without ports has started once it has run for this long.
const SETTLE_TIME: Duration = Duration::from_secs(2);
/// The start gives up after so many failures in a row, unless `restart` has a number.
const MAX_FAILURES: u32 = 5;

pub(super) struct Deployment {
    pub(super) program: Program,
    pub(super) stage: Stage,
    /// They outlast a change of the command, so that the program's Service stays.
    pub(super) workloads: Vec<AddedWorkload>,
    started_at: Instant,
}

impl Deployment {
    pub(super) fn new(program: Program) -> Self {
        Self { program, stage: Stage::Waiting, workloads: vec![], started_at: Instant::now() }
    }

    pub(super) async fn start(&mut self, mesh: &Workloads<'_>) -> Result<()> {
        if self.workloads.is_empty() {
            self.add_workloads(mesh).await?;
        } else {
            for workload in &self.workloads {
                wait_until_unready(mesh.plan.find_cluster(workload.spec.cluster.as_str())?, workload).await?;
            }
        }
        for workload in &self.workloads {
            let cluster = workload.spec.cluster.clone();
            let process = Process { cluster, name: workload.name.clone(), role: Role::App, address: workload.address };
            mesh.supervisor.add(process, Some(self.program.invocation(mesh.state, workload)))?;
        }
        self.stage = Stage::Started;
        self.started_at = Instant::now();
        Ok(())
    }

    /// Adds the workloads of all copies, or none.
    async fn add_workloads(&mut self, mesh: &Workloads<'_>) -> Result<()> {
        let adding = self.program.copies.iter().map(|spec| mesh.add_unpublished(spec.clone(), WorkloadKind::Program));
        let mut result = Ok(());
        for added in join_all(adding).await {
            result = result.and(added.map(|workload| self.workloads.push(workload)));
        }
        if result.is_err() {
            result = result.and(self.remove_workloads(mesh).await);
        }
        result
    }

    /// Ends all copies, and leaves their sidecars running.
    pub(super) async fn stop(&self, supervisor: &Supervisor) {
        join_all(self.workloads.iter().map(|copy| supervisor.remove_program(&copy.spec.cluster, &copy.name))).await;
    }

    pub(super) async fn remove_workloads(&mut self, mesh: &Workloads<'_>) -> Result<()> {
        let workloads = std::mem::take(&mut self.workloads);
        join_all(workloads.iter().map(|copy| mesh.remove(&copy.spec.cluster, &copy.name))).await.into_iter().collect()
    }

    /// Returns true if a copy has failed, or if a server has ended before it was ready.
    pub(super) fn needs_new_start(&self, supervisor: &Supervisor) -> bool {
        self.workloads.iter().any(|copy| {
            let has_exited = observe(supervisor, copy).is_ok_and(|(status, _)| status.last_exit.is_some());
            let has_not_served = has_exited && !self.program.is_job && self.stage != Stage::Ready;
            has_not_served || supervisor.failure(&copy.spec.cluster, &copy.name).is_some()
        })
    }

    /// Returns whether a started program is ready, and fails if it will not become so.
    pub(super) async fn is_ready(&self, mesh: &Workloads<'_>) -> Result<bool> {
        let mut is_ready = true;
        for copy in &self.workloads {
            if self.program.is_job {
                let (status, exits) = observe(mesh.supervisor, copy)?;
                if self.gives_up(exits) {
                    bail!("the job {}", describe(&status, "failed"));
                }
                is_ready &= exits.is_final;
            } else if let Some(port) = self.program.first_port() {
                is_ready &= self.serves(mesh, copy, port).await?;
            }
        }
        Ok(is_ready)
    }

    async fn serves(&self, mesh: &Workloads<'_>, copy: &AddedWorkload, port: u16) -> Result<bool> {
        let AddedWorkload { spec, name, .. } = copy;
        let cluster = &spec.cluster;
        // An export travels through the federation's log, and so arrives only when a full disk has room again.
        let is_exported = spec.export && lack_of_space(mesh.state.path()).is_none();
        let is_caller = |caller: &&ClusterPlan| caller.name == *cluster || is_exported && !caller.is_witness();
        for caller in mesh.plan.clusters.iter().filter(is_caller) {
            if can_call(caller, copy).await? {
                continue;
            }
            let (status, exits) = observe(mesh.supervisor, copy)?;
            let may_retry = self.program.restart.is_some() && exits.failures_in_a_row > 0 && !self.gives_up(exits);
            if status.last_exit.is_some() && !may_retry {
                bail!(describe(&status, &format!("ended before it served port {port}")));
            }
            ensure!(
                self.started_at.elapsed() < READY_TIMEOUT,
                "{} cannot call {name} of {cluster} after {} s; check that the program listens on port {port}",
                caller.name,
                READY_TIMEOUT.as_secs()
            );
            return Ok(false);
        }
        Ok(true)
    }

    /// Returns whether a ready program stays up, and fails if it keeps crashing. Only a run that began after `all_ready`
    /// can fail the start, because an earlier run may have missed a server.
    pub(super) fn has_settled(&self, supervisor: &Supervisor, all_ready: Instant) -> Result<bool> {
        let mut has_settled = true;
        for copy in &self.workloads {
            let (status, exits) = observe(supervisor, copy)?;
            let in_state = Duration::from_millis(status.since_ms);
            let is_running = status.state == ProcessState::Running;
            if self.gives_up(exits) {
                ensure!(!exits.is_final, describe(&status, "failed"));
                let began_early = in_state + exits.last_run > all_ready.elapsed();
                ensure!(is_running || began_early, describe(&status, "keeps crashing"));
            }
            let has_worked = self.program.first_port().is_some() || status.last_exit.is_some();
            let stays_up = is_running && in_state > SETTLE_TIME + exits.last_run;
            has_settled &= stays_up || has_worked && exits.failures_in_a_row == 0;
        }
        Ok(has_settled)
    }

    fn gives_up(&self, exits: Exits) -> bool {
        if exits.is_final {
            return exits.failures_in_a_row > 0;
        }
        let has_own_limit = matches!(self.program.restart, Some(RestartPolicy::OnFailure { max_restarts: Some(_) }));
        !has_own_limit && exits.failures_in_a_row >= MAX_FAILURES
    }
}

fn observe(supervisor: &Supervisor, copy: &AddedWorkload) -> Result<(ProcessStatus, Exits)> {
    let AddedWorkload { spec, name, .. } = copy;
    let found = supervisor.process(&spec.cluster, name).zip(supervisor.exits(&spec.cluster, name));
    let found = found.filter(|(status, _)| status.state != ProcessState::Killed);
    found.with_context(|| format!("{name} of {} was killed or removed during its start", spec.cluster))
}

fn describe(status: &ProcessStatus, event: &str) -> String {
    let ProcessStatus { name, cluster, last_exit, .. } = status;
    let exit = last_exit.as_deref().unwrap_or("it has ended");
    format!("{name} of {cluster} {event} ({exit}); `isthmus logs {name}` shows its output")
}
