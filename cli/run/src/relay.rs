//! The process that serves one program. It ends the workload when the program ends, and the program when the mesh stops.

use std::{sync::Arc, time::Duration};

use anyhow::{Context, Result};
use isthmus_localmesh::{lease::Lease, state::StateDir};
use isthmus_output::{stderr, stdout};
use tokio::signal::unix::{SignalKind, signal};

use crate::{
    environment,
    handshake::{Orphan, Reply, Request, Task},
    inbound,
    namespace::{Capture, Namespace, NamespacePaths, ProgramNetwork},
    outbound::Outbound,
    processes::{Descendants, Program},
    watchdog::{self, Watchdog},
};

/// The time in which the last bytes of an ended program must reach their destinations.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs the relay for a request of [`launch`](crate::launch). The process must have only one thread.
///
/// # Errors
/// Fails if the request is invalid. All later errors are sent as the reply.
pub fn relay(request: &str) -> Result<()> {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build();
    let request = match serde_json::from_str::<Task>(request).context("only `isthmus run` starts the relay")? {
        Task::Serve(request) => request,
        Task::End(orphan) => {
            runtime()?.block_on(watchdog::end(&orphan));
            return Ok(());
        }
    };
    // In a session of its own, the relay gets none of the signals of the program's terminal.
    let _ = rustix::process::setsid();
    isthmus_runtime::open_files::raise_limit();
    let namespace = match request.use_namespaces.then(Namespace::create).transpose() {
        Ok(namespace) => namespace,
        Err(error) => return reply(&Reply::NoNamespaces(format!("{error:#}"))),
    };
    runtime()?.block_on(serve(&request, namespace)).or_else(|error| reply(&Reply::Failed(format!("{error:#}"))))
}

fn reply(reply: &Reply) -> Result<()> {
    stdout::write_unescaped(&(serde_json::to_string(reply)? + "\n"));
    Ok(())
}

async fn serve(request: &Request, namespace: Option<(Namespace, Capture)>) -> Result<()> {
    let program = Program::watch(request.pid).context("cannot watch the program, which needs Linux 5.3")?;
    let mut terminate = signal(SignalKind::terminate())?;
    let state = StateDir::new(&request.state_dir)?;
    let mut lease = tokio::select! {
        lease = Lease::acquire(&state, request.lease.clone()) => lease?,
        () = program.exited() => return Ok(()),
    };
    let workload = lease.workload.clone();
    let (namespace, capture) = namespace.unzip();
    let paths = namespace.as_ref().map(|namespace| namespace.paths.clone());
    let network_id = paths.as_ref().map(NamespacePaths::network_id).transpose()?;
    let descendants = Descendants::new(network_id, environment::marker(&workload, request.pid));
    let network = Arc::new(namespace.map_or(ProgramNetwork::Machine, ProgramNetwork::Own));
    inbound::start(&state.application_socket(workload.address), Arc::clone(&network), workload.address)?;
    let outbound = Outbound::new(&workload);
    for forward in &request.forwards {
        outbound.forward(&network, forward).await?;
    }
    if let Some(capture) = capture {
        outbound.capture(capture, Arc::clone(&network), &state, &workload)?;
    }
    let orphan = Orphan { name: workload.name.clone(), pid: request.pid, descendants: descendants.clone() };
    let watchdog = Watchdog::start(orphan, paths.as_ref().map(NamespacePaths::open_network).transpose()?)?;
    reply(&Reply::Ready { workload: Box::new(workload.clone()), namespaces: paths })?;

    let can_publish = async {
        // Other sidecars listen on the port of every Service, and would keep the program from binding 0.0.0.0.
        if let (ProgramNetwork::Machine, Some(port)) = (network.as_ref(), workload.spec.ports.first()) {
            inbound::wait_until_open(&network, workload.address, port.target).await;
        }
    };
    let interruption = tokio::select! {
        biased;
        () = program.exited() => None,
        reason = lease.hold(can_publish) => Some(reason),
        _ = terminate.recv() => Some("the relay was terminated".into()),
    };
    if let Some(reason) = interruption {
        stderr::write_line(format_args!("isthmus: ending {}, because {reason}", workload.name));
        program.end().await;
    }
    descendants.end().await;
    watchdog.cancel();
    let _ = tokio::time::timeout(FLUSH_TIMEOUT, outbound.flushed()).await;
    Ok(())
}
