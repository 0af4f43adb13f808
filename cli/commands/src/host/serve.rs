//! `isthmus host serve`: supervises the processes of this machine's cluster until it is stopped.

use std::sync::Arc;

use anyhow::Result;
use isthmus_localmesh::{command_socket, host::Host, program_report, state::StateDir, upkeep};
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
    let host = Host::start(state, isthmus_binary()?)?;
    let mesh = host.mesh();
    let name = &mesh.plan.host_cluster()?.0.name;
    let down = Arc::new(Notify::new());
    tokio::spawn(command_socket::serve(command_socket::listen(state)?, Arc::clone(&mesh), Arc::clone(&down)));
    tokio::spawn(print_restarts(mesh.supervisor.events(), true));
    stdout::write_line(format_args!("{name} has started; its logs are in {}/logs", state.path().display()));
    let upkeep = upkeep::run(&mesh, |error| stderr::write_line(format!("{error:#}")));
    let is_final = tokio::select! {
        _ = futures_util::future::join3(host.run(stdout::write_line), upkeep, program_report::run(&mesh)) => false,
        () = stop.received() => false,
        () = down.notified() => true,
    };
    if is_final {
        return mesh.stop().await;
    }
    // A service manager sends the same signal for a restart, so the programs of `isthmus run` go on.
    mesh.suspend().await;
    Ok(())
}
