//! `isthmus host serve`: supervises the processes of this machine's cluster until it is stopped.

use std::sync::Arc;

use anyhow::Result;
use isthmus_localmesh::{command_socket, mesh::Mesh, state::StateDir, upkeep};
use isthmus_output::{stderr, stdout};
use tokio::sync::Notify;

use crate::{
    local::{isthmus_binary, up::print_restarts},
    shutdown::ShutdownSignal,
};

/// Runs the cluster. It waits for no other cluster, because the machine may start without a network.
pub async fn run(state: &StateDir) -> Result<()> {
    // A background process leaves the session of its terminal. For a job of a shell this fails, so Ctrl-C still works.
    let _ = rustix::process::setsid();
    let mut stop = ShutdownSignal::listen()?;
    isthmus_runtime::open_files::raise_limit();
    let plan = state.host_plan()?;
    let name = plan.host_cluster()?.0.name.clone();
    let (mesh, _) = Mesh::spawn(plan, state.clone(), isthmus_binary()?)?;
    let down = Arc::new(Notify::new());
    tokio::spawn(command_socket::serve(command_socket::listen(state)?, Arc::clone(&mesh), Arc::clone(&down)));
    tokio::spawn(print_restarts(mesh.supervisor.events(), true));
    stdout::write_line(format_args!("{name} has started; its logs are in {}/logs", state.path().display()));
    let upkeep = upkeep::run(&mesh, |error| stderr::write_line(format!("{error:#}")));
    tokio::select! {
        _ = futures_util::future::join(mesh.wait_for_components(), upkeep) => {}
        () = stop.received() => {}
        () = down.notified() => {}
    }
    mesh.stop().await
}
