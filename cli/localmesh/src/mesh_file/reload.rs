//! Asks a running mesh to read its file again.

use std::{
    cell::RefCell,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use super::{MeshFile, variables::Environment};
use crate::{channel::Channel, state::StateDir};

/// A request on the command socket.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ReloadRequest {
    #[serde(rename = "reload")]
    pub(super) path: PathBuf,
    /// The caller's values of the variables that the file uses.
    pub(super) variables: Environment,
}

/// Applies an edited file to the mesh that was started from it. Returns a line for each step, once all programs are ready.
///
/// # Errors
/// Fails if the file is invalid or is not that of the mesh, which changes nothing, or if a program does not start.
pub async fn reload(state: &StateDir, path: &Path) -> Result<Vec<String>> {
    let used = RefCell::new(Environment::new());
    let look_up = |name: &str| {
        let value = std::env::var(name).ok()?;
        used.borrow_mut().insert(name.into(), value.clone());
        Some(value)
    };
    let file = MeshFile::read_and_expand(path, &look_up)?;
    let mut mesh = Channel::connect(state).await?;
    mesh.send(&ReloadRequest { path: file.path, variables: used.take() }).await?;
    let steps = mesh.read_response().await?.context("the mesh stopped before it had applied the file")?;
    Ok(serde_json::from_value(steps)?)
}
