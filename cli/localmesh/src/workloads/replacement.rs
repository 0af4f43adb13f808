//! Gives stored workloads new settings, or leaves them as they are.
//!
//! The new files and the way back are on the disk before a sidecar stops. So a full disk refuses the change while the earlier
//! sidecar still serves, and a disk that fills up meanwhile cannot keep that sidecar from returning.

use std::net::TcpListener;

use anyhow::{Context, Result, anyhow};
use isthmus_mesh::name::ClusterName;
use isthmus_runtime::disk::internal::Transaction;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Workloads, files, registry::Exchange};
use crate::{
    channel::{Channel, UnknownCommand},
    plan::workload_spec::{AddedWorkload, WorkloadSpec},
    state::StateDir,
};

/// A request on the command socket.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReplaceRequest {
    cluster: ClusterName,
    /// The unique names of the earlier workloads.
    #[serde(rename = "replace")]
    names: Vec<String>,
    specs: Vec<WorkloadSpec>,
}

impl ReplaceRequest {
    /// Describes the replacement of the workloads with these unique names.
    #[must_use]
    pub fn new(cluster: ClusterName, names: Vec<String>, specs: Vec<WorkloadSpec>) -> Self {
        Self { cluster, names, specs }
    }

    /// Asks the running mesh, and waits for the new sidecars. Returns false if the mesh runs a release before 0.6.0, which
    /// can only remove and add.
    ///
    /// # Errors
    /// Fails with the reason if the mesh has kept the earlier workloads.
    pub async fn send(&self, state: &StateDir) -> Result<bool> {
        let mut mesh = Channel::connect(state).await?;
        mesh.send(self).await?;
        match mesh.read_response().await {
            Err(error) if error.is::<UnknownCommand>() => Ok(false),
            response => response?.map(|_| true).context("the mesh stopped before it had replaced the workload"),
        }
    }
}

impl Workloads<'_> {
    pub(crate) async fn replace(&self, request: ReplaceRequest) -> Result<()> {
        let (exchange, reversal) = self.store_replacement(request)?;
        let Exchange { earlier, new } = &exchange;
        let Err(cause) = self.switch_sidecars(earlier, new, check_ports_are_free).await else {
            earlier.iter().for_each(|workload| self.added.registry.lock().finish_removal(workload));
            return self.delete_leftovers(earlier, new);
        };
        let went_back = async {
            {
                let mut registry = self.added.registry.lock();
                registry.take_back(&exchange);
                reversal.commit()?;
                // Other workloads may have come or gone since the reversal was written.
                self.record_when_possible(&registry)?;
            }
            self.switch_sidecars(new, earlier, |_| Ok(())).await?;
            self.delete_leftovers(new, earlier)
        };
        match went_back.await {
            Ok(()) => Err(cause),
            Err(error) => Err(anyhow!("{cause:#}; after going back, {error:#}")),
        }
    }

    /// Changes the registry and the files, or neither. A sidecar reads its files only when it starts.
    fn store_replacement(&self, request: ReplaceRequest) -> Result<(Exchange, Transaction)> {
        let mut registry = self.added.registry.lock();
        let mut next = registry.clone();
        let exchange = next.exchange(self.plan, &request.cluster, &request.names, request.specs)?;
        let mut change = Transaction::default();
        files::stage_list(&mut change, self.plan, self.state, &next.list())?;
        for workload in &exchange.new {
            files::stage_sidecar(&mut change, self.plan, self.state, workload)?;
            files::stage_service(&mut change, self.state, &workload.spec)?;
        }
        let reversal = change.reversal()?;
        change.commit()?;
        *registry = next;
        Ok((exchange, reversal))
    }

    async fn switch_sidecars(
        &self,
        from: &[AddedWorkload],
        to: &[AddedWorkload],
        check: fn(&WorkloadSpec) -> Result<()>,
    ) -> Result<()> {
        for workload in from {
            self.supervisor.remove(&workload.spec.cluster, &workload.name).await;
            self.report_end(workload);
        }
        for workload in to {
            check(&workload.spec)?;
            self.start_sidecar(workload).await?;
        }
        Ok(())
    }

    /// Deletes the files that the remaining workloads have not taken over.
    fn delete_leftovers(&self, gone: &[AddedWorkload], remaining: &[AddedWorkload]) -> Result<()> {
        for workload in gone {
            if remaining.iter().all(|other| other.name != workload.name) {
                files::remove_sidecar(self.state, workload)?;
            }
            self.withdraw(workload)?;
        }
        Ok(())
    }
}

/// Checks the ports that a workload forwards. Sidecars listen with SO_REUSEPORT, so two would share a port without an error.
///
/// # Errors
/// Names the first address that is taken.
pub fn check_ports_are_free(spec: &WorkloadSpec) -> Result<()> {
    let forwards = spec.sidecar.get("forwards").and_then(Value::as_array).into_iter().flatten();
    let mut held = vec![];
    for address in forwards.filter_map(|forward| forward.get("address")?.as_str()) {
        match TcpListener::bind(address) {
            // Earlier settings may have the address of a bridge that is down at present.
            Err(error) if error.kind() == std::io::ErrorKind::AddrNotAvailable => {}
            bound => held.push(bound.with_context(|| format!("choose another port than {address}"))?),
        }
    }
    Ok(())
}
