//! Holds a workload of a running mesh for a program.

use anyhow::{Context, Result};

pub use crate::command_socket::lease::LeaseRequest;
use crate::{
    command_socket::{MeshCommand, channel::Channel},
    plan::workload_spec::AddedWorkload,
    state::StateDir,
};

/// A workload that the mesh keeps until this is dropped, or until the process ends.
pub struct Lease {
    /// The workload.
    pub workload: AddedWorkload,
    mesh: Channel,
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
        Ok(Self { workload: serde_json::from_value(workload)?, mesh })
    }

    /// Asks for the workload's Service when `can_publish` completes. Returns the reason when the mesh ends the lease.
    pub async fn hold(&mut self, can_publish: impl Future<Output = ()>) -> String {
        let end = tokio::select! {
            end = self.mesh.read_response() => end,
            () = can_publish => {
                // If the mesh has stopped, the response says so.
                let _ = self.mesh.send(&"publish").await;
                self.mesh.read_response().await
            }
        };
        end.map_or_else(|error| format!("the mesh reports: {error}"), |_| "the mesh has stopped".into())
    }
}
