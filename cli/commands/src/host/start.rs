//! `isthmus host start`: creates this machine's cluster or changes it, and makes sure that it runs.

use std::os::unix::fs::MetadataExt;

use anyhow::{Context, Result, bail};
use isthmus_args::HostStartArgs;
use isthmus_localmesh::{mesh::wait_for_free_addresses, plan::Plan, state::StateDir};
use isthmus_output::{OutputArgs, stderr, stdout};
use serde_json::json;

use super::{membership, readiness, service::Service, settings};
use crate::{shutdown::ShutdownSignal, tokens};

/// Runs `isthmus host start`.
pub async fn run(state: &StateDir, args: &HostStartArgs) -> Result<()> {
    let token = args.join.as_deref().map(tokens::read).transpose()?;
    let token = token.as_ref();
    let service = Service::detect(state);
    service.check()?;
    let mut stop = ShutdownSignal::listen()?;
    if state.has_mesh() {
        let plan = settings::changed_plan(&state.host_plan()?, args, token)?;
        change(state, service, &plan).await?;
    } else {
        let plan = settings::new_plan(args, token)?;
        stderr::write_line(match token {
            Some(token) => format!("joining mesh {} through {}", plan.mesh, token.issuer),
            None => format!("starting mesh {}", plan.mesh),
        });
        membership::create(state, &plan, token, &mut stop).await?;
    }
    let plan = state.host_plan()?;
    let (cluster, _) = plan.host_cluster()?;
    service.start(state).context("the cluster is a member, but does not run; repeat `isthmus host start`")?;
    let ready = async {
        if token.is_some() {
            tokio::select! {
                entered = membership::enter(cluster, token) => entered?,
                error = readiness::crash_loop(state) => return Err(error),
            }
        }
        readiness::wait_until_ready(state, service, cluster).await
    };
    tokio::select! {
        ready = ready => ready?,
        () = stop.received() => bail!("interrupted; the cluster keeps starting, as `isthmus status` shows"),
    }
    print(state, &plan, service, args.output)
}

/// Stops the cluster and stores the plan, if that differs from the stored one.
async fn change(state: &StateDir, service: Service, plan: &Plan) -> Result<()> {
    if state.host_plan()?.host == plan.host {
        return Ok(());
    }
    stderr::write_line("restarting the cluster with the new settings");
    service.stop(state).await?;
    if let Err(error) = wait_for_free_addresses(plan) {
        service.start(state)?;
        return Err(error.context("the cluster keeps its earlier settings"));
    }
    state.record_plan(plan)?;
    // The service has a user of its own, which has to read what root has written.
    let directory = std::fs::metadata(state.path())?;
    Ok(std::os::unix::fs::lchown(state.path().join("mesh.json"), Some(directory.uid()), None)?)
}

fn print(state: &StateDir, plan: &Plan, service: Service, output: OutputArgs) -> Result<()> {
    let (cluster, host) = plan.host_cluster()?;
    let config_dir = state.config_dir(&cluster.name);
    if let Service::Background { missing } = service {
        stderr::write_line(format!(
            "no service is installed, because that needs {missing}; after a reboot, run `isthmus host start` again"
        ));
    }
    if !output.is_table() {
        stdout::write_line(output.document(&json!({
            "cluster": cluster.name, "mesh": plan.mesh, "vote": host.vote, "transit": host.transit,
            "advertise": host.advertise.as_ref().map(ToString::to_string),
            "state_dir": state.path(), "config_dir": config_dir, "systemd": service == Service::Systemd,
        }))?);
        return Ok(());
    }
    stdout::write_line(format_args!("this machine is cluster {} of mesh {}", cluster.name, plan.mesh));
    stdout::write_line(match (&host.advertise, &host.token_id) {
        (Some(address), _) => format!("  other clusters reach it at {address}, by UDP and TCP"),
        (None, Some(_)) => "  it has no open port; other clusters use the tunnels that it dials".into(),
        (None, None) => "  before others can join, open a port with `isthmus host start --advertise HOST`".into(),
    });
    stdout::write_line(format_args!("  put policies and routes into {}", config_dir.display()));
    stdout::write_line("  add a server with `isthmus expose NAME --port PORT --export`");
    Ok(())
}
