//! Holds a workload of a running mesh for a program.

use std::{pin::pin, time::Duration};

use anyhow::{Context, Result};
use tokio::time::sleep;

pub use crate::command_socket::lease::LeaseRequest;
use crate::{
    channel::Channel,
    command_socket::{MeshCommand, lease::ResumeRequest},
    plan::{sidecar_name, workload_spec::AddedWorkload},
    state::StateDir,
};

/// The time between two attempts to reach a machine's cluster that has stopped.
const RESUME_INTERVAL: Duration = Duration::from_millis(250);

/// A workload that the mesh keeps until this is dropped, or until the process ends.
pub struct Lease {
    /// The workload.
    pub workload: AddedWorkload,
    mesh: Channel,
    state: StateDir,
}

impl Lease {
    /// Asks the mesh for a workload, and returns when its sidecar is ready.
    ///
    /// # Errors
    /// Fails if no mesh runs, or if it cannot add the workload.
    pub async fn acquire(state: &StateDir, request: LeaseRequest) -> Result<Self> {
        let mut mesh = Channel::connect(state).await?;
        mesh.send(&MeshCommand::Lease { request }).await?;
        let workload = mesh.read_response().await?.context("the mesh stopped before the sidecar was ready")?;
        Ok(Self { workload: serde_json::from_value(workload)?, mesh, state: state.clone() })
    }

    /// Asks for the workload's Service when `can_publish` completes. Returns the reason when the mesh ends the lease.
    /// A lease outlasts the restarts and upgrades of a machine's cluster, and keeps its name and its address.
    pub async fn hold(&mut self, can_publish: impl Future<Output = ()>) -> String {
        match self.hold_until_stopped(can_publish).await {
            Ok(()) => "the mesh has stopped".into(),
            Err(error) => format!("the mesh reports: {error}"),
        }
    }

    async fn hold_until_stopped(&mut self, can_publish: impl Future<Output = ()>) -> Result<()> {
        let mut can_publish = pin!(can_publish);
        let mut is_published = false;
        loop {
            tokio::select! {
                response = self.mesh.read_response() => {
                    if response?.is_some() {
                        // The mesh then keeps the sidecar until the lease is dropped.
                        let _ = self.mesh.send(&"ending").await;
                        return Ok(());
                    }
                    if !self.resume().await? {
                        return Ok(());
                    }
                }
                () = &mut can_publish, if !is_published => is_published = true,
            }
            if is_published {
                // If the mesh has stopped, the next read says so.
                let _ = self.mesh.send(&"publish").await;
            }
        }
    }

    /// Waits for the next start of a machine's cluster. Returns false if the workload will not return.
    async fn resume(&mut self) -> Result<bool> {
        let request = ResumeRequest { workload: self.workload.clone() };
        // `isthmus down` and `isthmus host leave` delete this file.
        let config = self.state.process_config(&self.workload.spec.cluster, &sidecar_name(&self.workload.name));
        while self.state.has_host() && config.exists() {
            if let Ok(mut mesh) = Channel::connect(&self.state).await
                && mesh.send(&request).await.is_ok()
                && mesh.read_response().await?.is_some()
            {
                self.mesh = mesh;
                return Ok(true);
            }
            sleep(RESUME_INTERVAL).await;
        }
        Ok(false)
    }
}
