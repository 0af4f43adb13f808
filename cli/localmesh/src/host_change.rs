//! What `isthmus host start` asks of the running cluster, and what it gets back.

use std::path::PathBuf;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use crate::{
    channel::{Channel, UnknownCommand},
    plan::host::HostPlan,
    state::StateDir,
};

/// The settings and the program with which the cluster is to run. A later release sends it to this release.
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "ask", rename = "change")]
pub struct Change {
    /// The settings that the command has read. Two commands at once must not undo each other's options.
    pub(crate) from: HostPlan,
    pub(crate) to: HostPlan,
    pub(crate) binary: PathBuf,
}

/// The outcome of a change that has worked.
#[derive(Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Changed {
    /// The sidecars that still run an earlier program, because they carry connections.
    pub outdated_sidecars: Vec<String>,
}

/// A change, with the connection of the command that may still wait for it.
pub(crate) struct Request {
    pub(crate) change: Change,
    pub(crate) client: Channel,
}

impl Change {
    /// Describes a change. It changes nothing if the settings are equal and the cluster runs `binary` already.
    #[must_use]
    pub fn new(from: HostPlan, to: HostPlan, binary: PathBuf) -> Self {
        Self { from, to, binary }
    }

    /// Asks the running cluster for the change, and waits for its end. Returns `None` if the cluster runs release 0.4.0,
    /// which cannot change itself.
    ///
    /// # Errors
    /// Fails with the reason if the cluster has taken the change back.
    pub async fn request(self, state: &StateDir) -> Result<Option<Changed>> {
        let mut mesh = Channel::connect(state).await?;
        mesh.send(&self).await?;
        let response = match mesh.read_response().await {
            Err(error) if error.is::<UnknownCommand>() => return Ok(None),
            response => response?.context("the cluster stopped before the change was made; repeat the command")?,
        };
        // The connection closes when the new program has taken over, or brings the reason why it could not.
        mesh.read_response().await?;
        Ok(Some(serde_json::from_value(response)?))
    }
}
