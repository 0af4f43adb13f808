//! Lets commands control a running mesh: a Unix socket in its state directory, with one line of JSON for the request
//! and one for the response. Access is limited by the permissions of the directory.

use std::{path::Path, sync::Arc};

use anyhow::{Context, Result, anyhow, bail};
use isthmus_core::name::ClusterName;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{UnixListener, UnixStream},
    sync::Notify,
};

use crate::{
    config_files,
    mesh::Mesh,
    plan::workload_spec::{WorkloadKind, WorkloadSpec},
    state::StateDir,
    wan::{
        links::{LinkSelector, Links},
        settings::LinkChange,
    },
};

/// Longer requests are cut.
const MAX_COMMAND_BYTES: u64 = 64 * 1024;

/// A request to a running mesh.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "ask", rename_all = "lowercase", deny_unknown_fields)]
pub enum MeshCommand {
    /// Return the status of the mesh.
    Status,
    /// Stop the mesh.
    Down,
    /// Kill processes of a cluster.
    Kill {
        /// The cluster.
        cluster: ClusterName,
        /// Their names; empty for all.
        #[serde(rename = "only")]
        processes: Vec<String>,
    },
    /// Start processes that were killed.
    Start {
        /// The cluster.
        cluster: ClusterName,
        /// Their names; empty for all.
        #[serde(rename = "only")]
        processes: Vec<String>,
    },
    /// Restart processes of a cluster one after the other; each one drains first.
    Restart {
        /// The cluster.
        cluster: ClusterName,
        /// Their names; empty for all.
        #[serde(rename = "only")]
        processes: Vec<String>,
    },
    /// Add a stored workload, and return it when its sidecar is ready.
    Add {
        /// The workload.
        spec: Box<WorkloadSpec>,
    },
    /// Remove an added workload.
    Remove {
        /// Its cluster.
        cluster: ClusterName,
        /// Its unique name.
        name: String,
    },
    /// List the links of the emulated network.
    Links,
    /// Change links.
    Link {
        /// Which links to change.
        scope: LinkSelector,
        /// The new settings.
        change: LinkChange,
    },
    /// Reset links to their initial settings.
    Heal {
        /// Which links to reset.
        scope: LinkSelector,
    },
}

/// Creates the socket in the state directory.
///
/// # Errors
/// Fails if the path cannot be written.
pub fn listen(state: &StateDir) -> Result<UnixListener> {
    let path = state.socket();
    // The caller holds the lock of the directory, so an existing socket was left by an earlier run.
    let _ = std::fs::remove_file(&path);
    UnixListener::bind(&path).with_context(|| format!("cannot listen on {}", path.display()))
}

/// Executes commands until the mesh is stopped; `down` is notified by [`MeshCommand::Down`].
pub async fn serve(listener: UnixListener, mesh: Arc<Mesh>, down: Arc<Notify>) {
    while let Ok((stream, _)) = listener.accept().await {
        let (mesh, down) = (Arc::clone(&mesh), Arc::clone(&down));
        tokio::spawn(async move {
            if let Err(reason) = handle_connection(stream, &mesh, &down).await {
                tracing::debug!(%reason, "the connection of a command failed");
            }
        });
    }
}

async fn handle_connection(stream: UnixStream, mesh: &Mesh, down: &Notify) -> Result<()> {
    let (read, mut write) = stream.into_split();
    let mut line = String::new();
    BufReader::new(read.take(MAX_COMMAND_BYTES)).read_line(&mut line).await?;
    let result = match serde_json::from_str::<MeshCommand>(&line) {
        Ok(command) => run_command(&command, mesh, down).await,
        Err(reason) => Err(anyhow!("invalid command: {reason}")),
    };
    let result = match result {
        Ok(result) => json!({ "ok": result }),
        Err(reason) => json!({ "error": format!("{reason:#}") }),
    };
    write.write_all(format!("{result}\n").as_bytes()).await?;
    write.shutdown().await?;
    Ok(())
}

async fn run_command(command: &MeshCommand, mesh: &Mesh, down: &Notify) -> Result<Value> {
    Ok(match command {
        MeshCommand::Status => serde_json::to_value(mesh.status().await)?,
        MeshCommand::Down => {
            down.notify_one();
            json!({ "pid": std::process::id() })
        }
        MeshCommand::Kill { cluster, processes } => {
            json!({ "killed": mesh.supervisor.kill(cluster, processes).await? })
        }
        MeshCommand::Start { cluster, processes } => {
            let plan = mesh.plan.clone().with_added(&mesh.workloads().list());
            if let Some(cluster) = plan.cluster(cluster.as_str()) {
                config_files::renew_enrolments(&plan, cluster, &mesh.state)?;
            }
            json!({ "started": mesh.supervisor.start_killed(cluster, processes)? })
        }
        MeshCommand::Restart { cluster, processes } => {
            json!({ "restarted": mesh.restart(cluster, processes).await? })
        }
        MeshCommand::Add { spec } => {
            serde_json::to_value(mesh.workloads().add(WorkloadSpec::clone(spec), WorkloadKind::Stored).await?)?
        }
        MeshCommand::Remove { cluster, name } => {
            mesh.workloads().remove(cluster, name).await?;
            json!({ "removed": name })
        }
        MeshCommand::Links => serde_json::to_value(links(mesh)?.rows())?,
        MeshCommand::Link { scope, change } => json!({ "changed": links(mesh)?.change(scope, change)? }),
        MeshCommand::Heal { scope } => json!({ "changed": links(mesh)?.heal(scope)? }),
    })
}

fn links(mesh: &Mesh) -> Result<&Links> {
    let network = mesh.network.as_ref().map(|network| network.links.as_ref());
    network.context(
        "the clusters of this mesh are on loopback, without an emulated network between them; start one as root \
         with `isthmus up --emulate-wan`",
    )
}

/// Sends a command to the mesh in this state directory.
///
/// # Errors
/// Fails if no mesh runs there, or with the error of the command.
pub async fn send_command(state: &StateDir, command: &MeshCommand) -> Result<Value> {
    let path = state.socket();
    let stream = connect(&path).await?;
    let (read, mut write) = stream.into_split();
    write.write_all(format!("{}\n", serde_json::to_string(command)?).as_bytes()).await?;
    let mut line = String::new();
    BufReader::new(read).read_line(&mut line).await?;
    let response = serde_json::from_str::<Value>(&line)
        .map_err(|_| anyhow!("the mesh in {} stopped before it responded", state.path().display()))?;
    match (response.get("ok"), response.get("error").and_then(Value::as_str)) {
        (Some(ok), _) => Ok(ok.clone()),
        (None, Some(error)) => bail!("{error}"),
        (None, None) => bail!("the mesh sent an invalid response; it may run another release"),
    }
}

async fn connect(path: &Path) -> Result<UnixStream> {
    let state = StateDir::new(path.parent().unwrap_or(path))?;
    UnixStream::connect(path).await.map_err(|_| state.not_running())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_command_without_a_running_mesh_fails_with_one_line() {
        let dir = tempfile::tempdir().unwrap();
        let state = StateDir::new(dir.path()).unwrap();
        let error = send_command(&state, &MeshCommand::Status).await.unwrap_err().to_string();
        assert!(error.contains("no mesh is running in") && !error.contains('\n'), "{error}");
    }
}
