//! `isthmus wait`: the first init container of a pod whose traffic the node agent captures. It ends when that has happened.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use isthmus_args::WaitArgs;
use isthmus_capture::{Options, Settings, gate::Gate};
use isthmus_mesh::{
    model::node_pod::{MAX_OPTION_BYTES, are_within_limit},
    ports::GATE_LISTENER,
};
use isthmus_node::removal::wait_until_agent_is_gone;
use isthmus_output::stdout;
use isthmus_runtime::drain::Drain;
use tokio::time::{Instant, sleep};

/// The time between two attempts.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The time between two lines about the wait.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Waits until the pod's traffic is captured. The agent reads the options from the pod's specification.
///
/// # Errors
/// Fails if the agent would refuse the options, if the gate's port is in use, or after a signal.
pub async fn run(args: &WaitArgs) -> Result<()> {
    check(&args.options)?;
    let gate = Gate::bind().with_context(|| {
        format!(
            "cannot listen on 127.0.0.1:{GATE_LISTENER}; no container that starts before this one may use that port"
        )
    })?;
    // The first process of a container ignores a signal that it does not handle, and the pod would take long to delete.
    let drain = Drain::from_signals(Duration::ZERO)?;
    stdout::write_line(tokio::select! {
        () = wait_until_open(&gate, args.ambient) => "captured by the node agent",
        () = wait_until_agent_is_gone(), if args.ambient => "ambient mode was removed, so the pod starts outside the mesh",
        () = drain.draining() => bail!("stopped before the node agent had captured the pod's traffic"),
    });
    Ok(())
}

/// Fails where the agent would never act, so that the pod shows the reason and does not wait forever.
fn check(options: &Options) -> Result<()> {
    let arguments: Vec<_> = std::env::args_os().skip(2).map(|text| text.to_string_lossy().into_owned()).collect();
    if !are_within_limit(&arguments) {
        bail!("the options have more than {} KiB, which the node agent refuses; shorten them", MAX_OPTION_BYTES >> 10);
    }
    Settings::new(options, vec![])?;
    Ok(())
}

async fn wait_until_open(gate: &Gate, is_ambient: bool) {
    let and_proxy = if is_ambient { " and for the node proxy to serve it" } else { "" };
    let began = Instant::now();
    let mut report_at = began + REPORT_INTERVAL;
    while !gate.is_open() {
        if Instant::now() >= report_at {
            report_at += REPORT_INTERVAL;
            stdout::write_line(format!(
                "waiting for the node agent to capture this pod's traffic{and_proxy}, for {} s; is a pod of the \
                 DaemonSet isthmus-node ready on this node? `isthmus check` and the Events of this pod name the cause. \
                 If the agent was removed, delete this pod",
                began.elapsed().as_secs()
            ));
        }
        sleep(POLL_INTERVAL).await;
    }
}
