//! Adds workloads to a running mesh, and removes them. Each gets an address, an enrolment and a sidecar. Copies of a
//! workload with ports share a Service, which ends with the last copy.

pub(crate) mod files;
mod leases;
mod registry;
mod unbound_services;

use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use isthmus_client::admin;
use isthmus_mesh::{name::ClusterName, ports};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use self::{
    leases::{Leases, has_relay},
    registry::Registry,
};
use crate::{
    plan::{
        Plan,
        process::{Process, Role},
        sidecar_name,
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
pub(crate) struct WorkloadState {
    registry: Mutex<Registry>,
    pub(crate) leases: Leases,
}

/// The added workloads of a running mesh.
pub struct Workloads<'a> {
    pub(crate) plan: &'a Plan,
    pub(crate) state: &'a StateDir,
    pub(crate) supervisor: &'a Supervisor,
    pub(crate) added: &'a WorkloadState,
}

impl Workloads<'_> {
    /// Brings back the stored workloads of an earlier run, and on a machine those of the programs that still run. It
    /// deletes what other programs have left. The sidecars in `children` run already.
    pub(crate) fn restore(&self, children: &BTreeMap<String, u32>) -> Result<()> {
        let mut registry = self.added.registry.lock();
        let returns = |workload: &AddedWorkload| {
            workload.kind == WorkloadKind::Stored
                || children.contains_key(&sidecar_name(&workload.name))
                || self.plan.host.is_some() && has_relay(&self.state.application_socket(workload.address))
        };
        let (returning, ended): (Vec<_>, Vec<_>) = self.state.added_workloads()?.into_iter().partition(returns);
        for workload in ended {
            self.delete_files(&workload)?;
            self.report_end(&workload);
        }
        for workload in returning {
            let name = sidecar_name(&workload.name);
            let is_program = workload.kind == WorkloadKind::Program;
            // Writing the files of a program's sidecar empties its directory, which a running sidecar still uses.
            let sidecar = if is_program && children.contains_key(&name) {
                Process { cluster: workload.spec.cluster.clone(), name, role: Role::Proxy, address: workload.address }
            } else {
                files::write_sidecar(self.plan, self.state, &workload)?
            };
            self.supervisor.add_or_adopt(sidecar, children);
            if is_program {
                self.added.leases.unclaimed.lock().push(workload.clone());
            } else {
                self.publish(&workload)?;
            }
            registry.insert(workload);
        }
        self.record(&registry)
    }

    /// Removes the restored workloads whose programs end before they have resumed their leases.
    pub(crate) async fn remove_abandoned(&self, interval: Duration) -> Result<()> {
        let leases = &self.added.leases;
        let watch = async |workload: AddedWorkload| {
            let socket = self.state.application_socket(workload.address);
            while has_relay(&socket) && leases.unclaimed.lock().contains(&workload) {
                sleep(interval).await;
            }
            if leases.claim(&workload) { self.remove(&workload.spec.cluster, &workload.name).await } else { Ok(()) }
        };
        let unclaimed = leases.unclaimed.lock().clone();
        futures_util::future::join_all(unclaimed.into_iter().map(watch)).await.into_iter().collect()
    }

    /// Deletes the files of the programs of a stopped mesh. Their names stay recorded, so that the next start tells control.
    pub(crate) fn delete_ended(&self) -> Result<()> {
        self.added.registry.lock().ending_with_mesh().try_for_each(|workload| self.delete_files(workload))
    }

    /// Returns all added workloads.
    #[must_use]
    pub fn list(&self) -> Vec<AddedWorkload> {
        self.added.registry.lock().active().cloned().collect()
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
        let workload = self.added.registry.lock().allocate(self.plan, spec, kind)?;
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
        let workload = self.added.registry.lock().begin_removal(cluster, name)?;
        // The sidecar ends even if a file cannot be changed, because it holds the identity.
        let withdrawn = match workload.kind {
            WorkloadKind::Stored => self.withdraw(&workload),
            // That tells the sidecar to deliver the program's last bytes. A withdrawn export would cut them off.
            WorkloadKind::Program => files::remove(&self.state.application_socket(workload.address)),
        };
        if workload.kind == WorkloadKind::Program {
            self.supervisor.drain(cluster, &sidecar_name(name)).await;
        }
        self.supervisor.remove(cluster, name).await;
        let deleted = files::remove_sidecar(self.state, &workload);
        self.report_end(&workload);
        self.added.registry.lock().finish_removal(&workload);
        withdrawn.and(deleted).and(self.withdraw(&workload))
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

    /// Deletes the Service, unless another copy serves it or still drains, and records the remaining workloads.
    fn withdraw(&self, workload: &AddedWorkload) -> Result<()> {
        let registry = self.added.registry.lock();
        let mut others = registry.active().chain(registry.ending_with_mesh()).filter(|other| *other != workload);
        if !others.any(|other| other.spec.serves_name_of(&workload.spec)) {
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
        self.record(&self.added.registry.lock())?;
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
