//! Waits until this machine's cluster works, or says why it will not.

use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use isthmus_access::json::{list_at, text_at};
use isthmus_client::federation;
use isthmus_localmesh::{
    command_socket::{MeshCommand, send_command},
    mesh::federation_admin_address,
    plan::{ClusterPlan, process::Role},
    state::StateDir,
    status::{ProcessState, ProcessStatus, Status},
};
use isthmus_runtime::disk::internal::lack_of_space;
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};

use super::service::Service;

const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// The time that the member gets to meet another member. The machine may be offline.
const MEET_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A process that has ended this often is not expected to start. It may have found its port still taken at first.
const MAX_EXITS: u32 = 3;

/// Waits until control, the federation member and the gateway are ready, and checks that the member is in a mesh. A full
/// disk may stop the member, and the cluster then serves without it.
pub async fn wait_until_ready(state: &StateDir, service: Service, cluster: &ClusterPlan) -> Result<()> {
    let began = Instant::now();
    let ready = async {
        loop {
            if let Some(mut status) = status(state).await {
                let waits_for_room = lack_of_space(state.path()).is_some() && take_stopped_member(&mut status);
                check_exits(&status, began.elapsed())?;
                if status.first_response_ms.is_some() {
                    if waits_for_room {
                        return Ok(());
                    }
                    if let Ok(member) = federation::status(federation_admin_address(cluster)).await {
                        return check_joined(&member);
                    }
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(READY_TIMEOUT, ready).await.ok().with_context(|| {
        let seconds = READY_TIMEOUT.as_secs();
        let remedy = match lack_of_space(state.path()) {
            // The log is on that disk, and so lacks the reason.
            Some(lack) => format!("its disk is full ({lack}), so free some space and repeat the command"),
            None => format!("see `isthmus status` and {}", service.log(state)),
        };
        format!("the cluster is not ready after {seconds} s; {remedy}")
    })?
}

/// Removes the federation member from a status if it has ended since the start. Returns true if it did.
fn take_stopped_member(status: &mut Status) -> bool {
    let has_stopped = |process: &mut ProcessStatus| process.role == Role::Federation && process.last_exit.is_some();
    status.clusters.iter_mut().any(|cluster| cluster.processes.extract_if(.., has_stopped).count() > 0)
}

/// Waits until a component keeps ending, and returns the reason.
pub async fn crash_loop(state: &StateDir) -> anyhow::Error {
    let began = Instant::now();
    loop {
        if let Some(status) = status(state).await
            && let Err(error) = check_exits(&status, began.elapsed())
        {
            return error;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns true if the mesh says that another machine runs this cluster, as after the cloning of a disk.
pub async fn is_copy(cluster: &ClusterPlan) -> bool {
    let is_own = |row: &Value| text_at(row, "/cluster") == cluster.name.as_str();
    let is_ejected = |row: &Value| row.get("ejected") == Some(&Value::Bool(true));
    let deadline = Instant::now() + MEET_TIMEOUT;
    while let Ok(member) = federation::status(federation_admin_address(cluster)).await {
        if list_at(&member, "/problems").iter().any(|row| text_at(row, "/kind") == "copied" && is_own(row)) {
            return true;
        }
        let is_alone = list_at(&member, "/members").iter().all(|row| is_own(row) || is_ejected(row));
        if is_alone || !list_at(&member, "/sessions").is_empty() || Instant::now() > deadline {
            break;
        }
        sleep(POLL_INTERVAL).await;
    }
    false
}

async fn status(state: &StateDir) -> Option<Status> {
    serde_json::from_value(send_command(state, &MeshCommand::Status).await.ok()?).ok()
}

/// Fails if a component keeps ending. Its last exit has to be within `waited`, because the user may just have mended the cause.
fn check_exits(status: &Status, waited: Duration) -> Result<()> {
    let keeps_ending = |process: &&ProcessStatus| {
        matches!(process.role, Role::Control | Role::Federation | Role::Gateway)
            && process.state == ProcessState::Restarting
            && process.restarts >= MAX_EXITS
            && Duration::from_millis(process.since_ms) <= waited
    };
    match status.clusters.iter().flat_map(|cluster| &cluster.processes).find(keeps_ending) {
        Some(ProcessStatus { name, last_exit: Some(reason), .. }) => Err(anyhow!("{name} does not start: {reason}")),
        _ => Ok(()),
    }
}

/// A machine has a plan only once it has been in a mesh, so a member without a mesh has lost its files.
fn check_joined(member: &Value) -> Result<()> {
    if member.get("joined") != Some(&Value::Bool(true)) {
        bail!(
            "the cluster runs, but is in no mesh, because its federation member has lost its state; run `isthmus host \
             start --join TOKEN` with a token of an administering cluster, and see `isthmus status` if none can issue a \
             token; in a mesh of one cluster, run `isthmus bootstrap`"
        );
    }
    Ok(())
}
