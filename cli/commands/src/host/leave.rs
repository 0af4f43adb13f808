//! `isthmus host leave`: tells the mesh, and then removes the service and the state.

use std::fs;

use anyhow::{Context, Result, bail};
use isthmus_client::federation;
use isthmus_localmesh::{mesh::federation_admin_address, plan::ClusterPlan, state::StateDir};
use isthmus_output::{stderr, stdout};
use serde_json::Value;

use super::{readiness::wait_until_ready, service::Service};

/// Runs `isthmus host leave`.
pub async fn run(state: &StateDir, force: bool) -> Result<()> {
    let plan = state.host_plan()?;
    let (cluster, _) = plan.host_cluster()?;
    let name = &cluster.name;
    let service = Service::detect(state);
    let eject = format!("run `isthmus cluster eject {name}` in an administering cluster");
    stderr::write_line(format!("leaving mesh {}", plan.mesh));
    let is_confirmed = match tell_mesh(state, service, cluster).await {
        Ok(is_confirmed) => is_confirmed,
        Err(_) if force => false,
        Err(error) => bail!(
            "nothing was removed, because {name} cannot leave: {}. To remove it anyway, add --force, and {eject}",
            error.root_cause()
        ),
    };
    service.stop(state).await?;
    service.uninstall()?;
    remove_state(state).with_context(|| format!("cannot remove {}", state.path().display()))?;
    stdout::write_line(match is_confirmed {
        true => format!("{name} has left mesh {}, and is removed from this machine", plan.mesh),
        false => format!("{name} is removed from this machine, but the mesh may still list it; {eject}"),
    });
    Ok(())
}

/// Returns true if an administering cluster will eject this one by itself.
async fn tell_mesh(state: &StateDir, service: Service, cluster: &ClusterPlan) -> Result<bool> {
    if !state.is_running() {
        service.start(state)?;
        wait_until_ready(state, service, cluster).await?;
    }
    let response = federation::leave(federation_admin_address(cluster)).await?;
    Ok(response.get("confirmed") == Some(&Value::Bool(true)))
}

fn remove_state(state: &StateDir) -> std::io::Result<()> {
    // systemd moves the directory to /var/lib/private, and leaves a link.
    fs::remove_dir_all(fs::canonicalize(state.path())?)?;
    if state.path().is_symlink() { fs::remove_file(state.path()) } else { Ok(()) }
}
