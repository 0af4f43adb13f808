//! Adds workloads to a running mesh, and removes them. Each gets an address, an enrolment and a sidecar. Copies of a
//! workload with ports share a Service, which ends with the last copy.

mod files;
mod leases;
pub(crate) mod readiness;
mod registry;
pub(crate) mod replacement;
#[cfg(test)]
mod tests;
mod unbound_services;

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use isthmus_client::admin;
use isthmus_mesh::{name::ClusterName, ports};
use isthmus_runtime::disk::internal::{Transaction, lack_of_space};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use self::{
    leases::{Leases, has_relay},
    registry::Registry,
};
use crate::{
    config_files, full_disk,
    plan::{
        Plan, sidecar_name,
        workload_spec::{AddedWorkload, WorkloadKind, WorkloadSpec},
    },
    state::{StateDir, unless_disk_is_full},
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
    /// True while a full disk has an older list of workloads than the registry.
    is_unrecorded: AtomicBool,
    /// True while the start of the mesh starts the programs of its file, which cannot wait until a full disk has room.
    is_urgent: AtomicBool,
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
            if !returning.iter().any(|other| other.spec.serves_name_of(&workload.spec)) {
                files::remove_service(self.state, &workload.spec)?;
            }
            files::remove_sidecar(self.state, &workload)?;
            self.report_end(&workload);
        }
        for workload in returning {
            self.renew_files(&workload)?;
            self.supervisor.add_or_adopt(files::sidecar_of(&workload), children);
            if workload.kind == WorkloadKind::Program {
                self.added.leases.unclaimed.lock().push(workload.clone());
            } else {
                unless_disk_is_full(self.publish(&workload))?;
            }
            registry.insert(workload);
        }
        self.record_when_possible(&registry)?;
        self.fill_reserve(&registry);
        Ok(())
    }

    /// Runs the start of a mesh file's programs. The stop has deleted their files, so a full disk takes those from the reserve.
    pub(crate) async fn with_reserve(&self, start: impl Future<Output = Result<()>>) -> Result<()> {
        self.added.is_urgent.store(true, Ordering::Relaxed);
        let started = start.await;
        self.added.is_urgent.store(false, Ordering::Relaxed);
        started?;
        // One list at the end takes fewer spare files than a list for each program.
        let registry = self.added.registry.lock();
        if self.added.is_unrecorded.load(Ordering::Relaxed) && !registry.list().is_empty() {
            let is_recorded = unless_disk_is_full(self.record(self.state.urgent_change(), &registry))?;
            self.added.is_unrecorded.store(!is_recorded, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Writes the files of a returning workload again. If even the reserve has no room, those of its last run stay.
    fn renew_files(&self, workload: &AddedWorkload) -> Result<()> {
        let Self { plan, state, .. } = *self;
        unless_disk_is_full(
            state.urgent_change().apply(|change| files::stage_settings(change, plan, state, workload)),
        )?;
        let renewal = config_files::begin_renewal(state, [files::sidecar_of(workload)]);
        unless_disk_is_full(renewal.apply(|change| files::stage_enrolment(change, plan, state, workload))).map(drop)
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
        self.added.registry.lock().list()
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
        let is_urgent = self.added.is_urgent.load(Ordering::Relaxed);
        let change = if is_urgent { self.state.urgent_change() } else { Transaction::default() };
        change.apply(|change| files::stage_service(change, self.state, &workload.spec))
    }

    /// Removes a workload by its unique name, and returns when its sidecar has drained.
    ///
    /// # Errors
    /// Fails if no such workload was added, or if its files cannot be deleted. A stored workload stays if its removal cannot
    /// be recorded.
    pub async fn remove(&self, cluster: &ClusterName, name: &str) -> Result<()> {
        let workload = {
            let mut registry = self.added.registry.lock();
            let mut next = registry.clone();
            let workload = next.begin_removal(cluster, name)?;
            if workload.kind == WorkloadKind::Stored {
                // The next start would bring the workload back, so this record cannot wait until a full disk has room.
                let recorded = self.record(self.state.urgent_change(), &next);
                recorded.with_context(|| format!("{name} stays, because its removal cannot be stored"))?;
            }
            *registry = next;
            workload
        };
        self.tear_down(workload).await
    }

    /// Ends a workload whose removal has begun.
    async fn tear_down(&self, workload: AddedWorkload) -> Result<()> {
        let AddedWorkload { name, spec: WorkloadSpec { cluster, .. }, .. } = &workload;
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
        let Err(cause) = outcome else { return Ok(workload) };
        // Another command may have removed the workload already.
        let removed = self.added.registry.lock().begin_removal(&workload.spec.cluster, &workload.name);
        if let Ok(workload) = removed
            && let Err(error) = self.tear_down(workload).await
        {
            tracing::warn!(%error, "cannot remove a workload that did not start");
        }
        Err(cause)
    }

    /// Deletes the Service, unless another copy serves it or still drains, and records the remaining workloads.
    fn withdraw(&self, workload: &AddedWorkload) -> Result<()> {
        let registry = self.added.registry.lock();
        let mut others = registry.active().chain(registry.ending_with_mesh()).filter(|other| *other != workload);
        if !others.any(|other| other.spec.serves_name_of(&workload.spec)) {
            files::remove_service(self.state, &workload.spec)?;
        }
        self.record_when_possible(&registry)
    }

    fn record(&self, change: Transaction, registry: &Registry) -> Result<()> {
        change.apply(|change| files::stage_list(change, self.plan, self.state, &registry.list()))
    }

    /// The workloads run without the reserve too, so its failure does not fail them.
    fn fill_reserve(&self, registry: &Registry) {
        if let Err(error) = full_disk::fill_reserve(self.state, self.plan, &registry.list()) {
            tracing::warn!(%error, "no room is set aside, so the mesh may not start on a full disk");
        }
    }

    /// Records what has happened already. On a full disk, [`Self::catch_up_on_disk`] does that later.
    fn record_when_possible(&self, registry: &Registry) -> Result<()> {
        let is_recorded = unless_disk_is_full(self.record(Transaction::default(), registry))?;
        self.added.is_unrecorded.store(!is_recorded, Ordering::Relaxed);
        Ok(())
    }

    /// Records the workloads, if a full disk has refused that before.
    pub(crate) fn catch_up_on_disk(&self) -> Result<()> {
        let registry = self.added.registry.lock();
        if self.added.is_unrecorded.load(Ordering::Relaxed) { self.record_when_possible(&registry) } else { Ok(()) }
    }

    async fn start(&self, workload: &AddedWorkload) -> Result<()> {
        {
            let registry = self.added.registry.lock();
            if self.added.is_urgent.load(Ordering::Relaxed) {
                let sidecar = files::sidecar_of(workload);
                config_files::create_dir(self.state, &self.state.process_dir(&sidecar.cluster, &sidecar.name))?;
                self.record_when_possible(&registry)?;
                let change = self.state.urgent_change();
                change.apply(|change| files::stage_sidecar(change, self.plan, self.state, workload))?;
            } else {
                Transaction::default().apply(|change| {
                    files::stage_list(change, self.plan, self.state, &registry.list())?;
                    files::stage_sidecar(change, self.plan, self.state, workload)
                })?;
            }
            self.fill_reserve(&registry);
        }
        self.start_sidecar(workload).await
    }

    /// Starts the sidecar of a workload whose files are written, and waits until it is ready.
    async fn start_sidecar(&self, workload: &AddedWorkload) -> Result<()> {
        let sidecar = files::sidecar_of(workload);
        // Another workload with this name may have left its certificate and its configuration.
        files::clear_state(self.state, &sidecar)?;
        self.supervisor.add(sidecar, None)?;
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
                // The log is on that disk, and so may lack the reason.
                let full_disk = lack_of_space(self.state.path()).map(|full_disk| format!(", and {full_disk}"));
                bail!("the sidecar of {name} does not start ({exit}){}", full_disk.unwrap_or_default());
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
