//! Starts the programs of a mesh file in their order. Each is an `isthmus run` that the supervisor keeps running.

use std::{ffi::OsString, time::Duration};

use anyhow::{Result, bail, ensure};
use futures_util::future::try_join_all;
use isthmus_mesh::name::ServiceName;
use isthmus_runtime::disk::{make_dir, write_atomic};
use tokio::time::{Instant, sleep};

use super::{MeshFile, Program};
use crate::{
    collector,
    plan::{
        ClusterPlan,
        process::{Process, Role},
        workload_spec::{AddedWorkload, WorkloadKind, WorkloadSpec},
    },
    state::StateDir,
    supervisor::Invocation,
    workloads::{Workloads, files},
};

/// The folder in a cluster's configuration that has the copies of the file's `config`.
const CONFIG_FOLDER: &str = "mesh-file";
/// The time in which a program must open its port. Its command may have to compile it first.
const READY_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl MeshFile {
    /// Replaces the configuration that an earlier start has copied.
    pub(crate) fn write_config(&self, state: &StateDir) -> Result<()> {
        for cluster in &self.clusters {
            let folder = state.config_dir(&cluster.name).join(CONFIG_FOLDER);
            files::remove(&folder)?;
            make_dir(&folder)?;
            self.config.iter().try_for_each(|(name, text)| write_atomic(folder.join(name), text.as_bytes()))?;
        }
        Ok(())
    }

    /// Starts each program when the programs before it can be called.
    pub(crate) async fn start_programs(&self, workloads: &Workloads<'_>, mut step: impl FnMut(String)) -> Result<()> {
        for program in &self.programs {
            let mut clusters: Vec<_> = program.copies.iter().map(|spec| spec.cluster.as_str()).collect();
            clusters.dedup();
            step(format!("starting {} in {}", program.name, clusters.join(", ")));
            try_join_all(program.copies.iter().map(|spec| self.start_copy(workloads, program, spec))).await?;
        }
        // A test must not pass without the policies that it was meant to have.
        for cluster in workloads.plan.clusters.iter().filter(|_| !self.config.is_empty()) {
            if let Some(error) = collector::config_errors(cluster).await.first() {
                bail!("{} refuses its configuration: {error}", cluster.name);
            }
        }
        Ok(())
    }

    async fn start_copy(&self, workloads: &Workloads<'_>, program: &Program, spec: &WorkloadSpec) -> Result<()> {
        let workload = workloads.add_unpublished(spec.clone(), WorkloadKind::Program).await?;
        let mut arguments: Vec<OsString> = vec!["--state-dir".into(), workloads.state.path().into()];
        arguments.extend(["run", "--cluster", spec.cluster.as_str(), "--attach", &workload.name].map(Into::into));
        arguments.extend(program.forwards.iter().map(|forward| format!("--forward={forward}").into()));
        arguments.push("--".into());
        arguments.extend(program.command.iter().map(Into::into));
        let invocation =
            Invocation { arguments, environment: program.environment.clone(), directory: self.directory.clone() };
        let cluster = spec.cluster.clone();
        let process = Process { cluster, name: workload.name.clone(), role: Role::App, address: workload.address };
        workloads.supervisor.add(process, Some(invocation))?;
        wait_until_callable(workloads, &workload).await
    }
}

async fn wait_until_callable(workloads: &Workloads<'_>, workload: &AddedWorkload) -> Result<()> {
    let AddedWorkload { spec, name, .. } = workload;
    let Some(port) = spec.ports.first().map(|port| port.target) else { return Ok(()) };
    let cluster = &spec.cluster;
    let service = ServiceName::new(&spec.namespace, &spec.name)?;
    let deadline = Instant::now() + READY_TIMEOUT;
    let can_call = |caller: &&ClusterPlan| caller.name == *cluster || spec.export && !caller.is_witness();
    for caller in workloads.plan.clusters.iter().filter(can_call) {
        // Other clusters know the endpoints of a zone only as a whole.
        let is_this = |row: &collector::EndpointRow| {
            row.cluster == *cluster && (caller.name != *cluster || row.endpoint == *name)
        };
        while !collector::ready_endpoints(caller, &service).await.iter().any(is_this) {
            if let Some(exit) = workloads.supervisor.process(cluster, name).and_then(|process| process.last_exit) {
                bail!("{name} of {cluster} ended before it served port {port} ({exit})");
            }
            ensure!(
                Instant::now() < deadline,
                "{} cannot call {name} of {cluster} after {} s; check that the program listens on port {port}",
                caller.name,
                READY_TIMEOUT.as_secs()
            );
            sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}
