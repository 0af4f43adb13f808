//! Replaces the program of this process. The process keeps its id and its children, so neither they nor the service
//! manager notice.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    env, fs,
    os::unix::{fs::MetadataExt, process::CommandExt},
    path::Path,
    process::Command,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::sidecars::Outdated;
use crate::mesh::Mesh;

/// It leads to the program of this process, even after a package has replaced the file.
pub(super) const OWN_PROGRAM: &str = "/proc/self/exe";
const VARIABLE: &str = "ISTHMUS_HOST_HANDOVER";
const VERSION_TIMEOUT: Duration = Duration::from_secs(30);

/// What the next program has to know. Later releases read it.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Handover {
    /// The process id of each child, by its name.
    pub(super) children: BTreeMap<String, u32>,
    pub(super) outdated: Outdated,
}

impl Handover {
    pub(super) fn new(mesh: &Mesh, outdated: Outdated) -> Self {
        let processes = mesh.supervisor.processes().into_iter();
        Self { children: processes.filter_map(|process| Some((process.name, process.pid?))).collect(), outdated }
    }

    /// Returns what the program before has left, which is nothing after an ordinary start.
    pub(super) fn from_env() -> Result<Self> {
        let Ok(text) = env::var(VARIABLE) else { return Ok(Self::default()) };
        serde_json::from_str(&text).with_context(|| format!("{VARIABLE} is invalid; only an upgrade sets it"))
    }

    pub(super) fn execute(&self, binary: &Path) -> Result<Infallible> {
        let error =
            Command::new(binary).args(env::args_os().skip(1)).env(VARIABLE, serde_json::to_string(self)?).exec();
        Err(error).with_context(|| format!("cannot hand the cluster over to {}", binary.display()))
    }
}

/// Returns true if `binary` is not the file that this process runs. Fails if this process could not run it.
pub(super) async fn is_other_program(binary: &Path) -> Result<bool> {
    let refusal = || format!("nothing was changed, because the cluster cannot run {}", binary.display());
    let own = fs::metadata(OWN_PROGRAM).with_context(|| format!("cannot read {OWN_PROGRAM}"))?;
    let other = fs::metadata(binary).with_context(refusal)?;
    if own.dev() == other.dev() && own.ino() == other.ino() {
        return Ok(false);
    }
    let version = tokio::process::Command::new(binary).arg("--version").kill_on_drop(true).output();
    let output = timeout(VERSION_TIMEOUT, version).await.with_context(refusal)?.with_context(refusal)?;
    ensure!(output.status.success(), "{} ({})", refusal(), output.status);
    Ok(true)
}
