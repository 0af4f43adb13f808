//! Adds workloads to a running mesh, and removes them. Each gets an address, an enrolment and a sidecar. Copies of a
//! workload with ports share a Service, which ends with the last copy.

pub(crate) mod files;
mod registry;

use std::{net::SocketAddr, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use isthmus_client::admin;
use isthmus_mesh::{name::ClusterName, ports};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use self::registry::Registry;
use crate::{
    plan::{
        Plan, sidecar_name,
        workload_spec::{AddedWorkload, WorkloadKind, WorkloadSpec},
    },
    state::StateDir,
    status::ProcessState,
    supervisor::Supervisor,
};

/// The time in which a new sidecar must have its certificate and its configuration.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
/// A user waits for the sidecar, so it is asked often.
const READY_INTERVAL: Duration = Duration::from_millis(5);
/// The time between two attempts to tell control of an ended sidecar.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// What a mesh remembers of its added workloads.
#[derive(Default)]
pub(crate) struct WorkloadState(Mutex<Registry>);

/// The added workloads of a running mesh.
pub struct Workloads<'a> {
    pub(crate) plan: &'a Plan,
    pub(crate) state: &'a StateDir,
    pub(crate) supervisor: &'a Supervisor,
    pub(crate) added: &'a WorkloadState,
}

impl Workloads<'_> {
    /// Starts the stored workloads of an earlier run, and deletes what its programs have left.
    pub(crate) fn restore(&self) -> Result<()> {
        let mut registry = self.added.0.lock();
        let (stored, ended): (Vec<_>, Vec<_>) =
            self.state.added_workloads()?.into_iter().partition(|workload| workload.kind == WorkloadKind::Stored);
        for workload in ended {
            self.delete_files(&workload)?;
            self.report_end(&workload);
        }
        for workload in stored {
            self.start_sidecar(&workload)?;
            files::write_service(self.state, &workload.spec)?;
            registry.insert(workload);
        }
        self.record(&registry)
    }

    /// Deletes the files of the programs of a stopped mesh. Their names stay recorded, so that the next start tells control.
    pub(crate) fn delete_ended(&self) -> Result<()> {
        self.added.0.lock().ending_with_mesh().try_for_each(|workload| self.delete_files(workload))
    }

    /// Returns all added workloads.
    #[must_use]
    pub fn list(&self) -> Vec<AddedWorkload> {
        self.added.0.lock().active().cloned().collect()
    }

    /// Adds a workload with its Service, and returns when its sidecar is ready.
    ///
    /// # Errors
    /// Fails if the description is invalid, if the cluster is down or full, or if the sidecar does not start. Then nothing
    /// is left of the workload.
    pub async fn add(&self, spec: WorkloadSpec, kind: WorkloadKind) -> Result<AddedWorkload> {
        let workload = self.add_unpublished(spec, kind).await?;
        let published = self.publish(&workload);
        self.keep_if(published, workload).await
    }

    /// As [`Self::add`], but the Service is left to [`Self::publish`].
    pub(crate) async fn add_unpublished(&self, spec: WorkloadSpec, kind: WorkloadKind) -> Result<AddedWorkload> {
        let workload = self.added.0.lock().allocate(self.plan, spec, kind)?;
        let started = self.start(&workload).await;
        self.keep_if(started, workload).await
    }

    /// Writes the Service of a workload that has ports.
    pub(crate) fn publish(&self, workload: &AddedWorkload) -> Result<()> {
        files::write_service(self.state, &workload.spec)
    }

    /// Removes a workload by its unique name, and returns when its sidecar has drained.
    ///
    /// # Errors
    /// Fails if no such workload was added, or if its files cannot be deleted.
    pub async fn remove(&self, cluster: &ClusterName, name: &str) -> Result<()> {
        let workload = self.added.0.lock().begin_removal(cluster, name)?;
        // The sidecar ends even if a file cannot be changed, because it holds the identity.
        let withdrawn = self.withdraw(&workload);
        self.supervisor.remove(cluster, name).await;
        let deleted = files::remove_sidecar(self.state, &workload);
        self.report_end(&workload);
        self.added.0.lock().finish_removal(&workload);
        withdrawn.and(deleted)
    }

    fn delete_files(&self, workload: &AddedWorkload) -> Result<()> {
        files::remove_service(self.state, &workload.spec)?;
        files::remove_sidecar(self.state, workload)
    }

    /// Tells control, as soon as it runs, that a sidecar will not return. Control would otherwise list the sidecar, and a
    /// rotation of the root would wait for it.
    fn report_end(&self, workload: &AddedWorkload) {
        let Some(cluster) = self.plan.cluster(workload.spec.cluster.as_str()) else { return };
        let control = SocketAddr::new(cluster.addresses().control(), ports::ADMIN);
        let path = format!("/api/proxies/{}/forget", workload.name);
        tokio::spawn(async move {
            while admin::post_json(control, &path, &Value::Null, REPORT_INTERVAL).await.is_err() {
                sleep(REPORT_INTERVAL).await;
            }
        });
    }

    async fn keep_if(&self, outcome: Result<()>, workload: AddedWorkload) -> Result<AddedWorkload> {
        if outcome.is_err()
            && let Err(error) = self.remove(&workload.spec.cluster, &workload.name).await
        {
            tracing::warn!(%error, "cannot remove a workload that did not start");
        }
        outcome.map(|()| workload)
    }

    fn withdraw(&self, workload: &AddedWorkload) -> Result<()> {
        let registry = self.added.0.lock();
        if !registry.active().any(|other| other.spec.serves_name_of(&workload.spec)) {
            files::remove_service(self.state, &workload.spec)?;
        }
        self.record(&registry)
    }

    fn record(&self, registry: &Registry) -> Result<()> {
        files::record(self.plan, self.state, &registry.active().cloned().collect::<Vec<_>>())
    }

    fn start_sidecar(&self, workload: &AddedWorkload) -> Result<()> {
        self.supervisor.add(files::write_sidecar(self.plan, self.state, workload)?, None)
    }

    async fn start(&self, workload: &AddedWorkload) -> Result<()> {
        self.record(&self.added.0.lock())?;
        self.start_sidecar(workload)?;
        let AddedWorkload { name, spec: WorkloadSpec { cluster, .. }, .. } = workload;
        let health = SocketAddr::new(workload.address, ports::HEALTH);
        let deadline = Instant::now() + READY_TIMEOUT;
        while admin::get_bytes(health, "/healthz/ready", READY_TIMEOUT).await.is_err() {
            let status = |name: &str| self.supervisor.process(cluster, name).context("the workload was removed");
            ensure!(
                status("control")?.state != ProcessState::Killed,
                "the control plane of {cluster} was killed, so {name} gets no identity; run `isthmus cluster start \
                 {cluster}`"
            );
            if let Some(exit) = status(&sidecar_name(name))?.last_exit {
                bail!("the sidecar of {name} does not start ({exit})");
            }
            ensure!(
                Instant::now() < deadline,
                "the sidecar of {name} is not ready after {} s; `isthmus status` shows whether {cluster} works",
                READY_TIMEOUT.as_secs()
            );
            sleep(READY_INTERVAL).await;
        }
        Ok(())
    }
}
