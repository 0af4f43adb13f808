//! Restarts the processes of a machine's cluster, and judges whether the cluster works afterwards.

use std::{collections::BTreeSet, fs, time::Duration};

use anyhow::{Result, bail, ensure};
use isthmus_client::federation;
use isthmus_mesh::name::ClusterName;
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};

use crate::{
    mesh::Mesh,
    plan::{Plan, federation_admin_address, process::Process},
    state::StateDir,
    status::ProcessState,
};

/// A process that takes longer to drain is killed.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// A process that has ended this often is not expected to start.
const MAX_EXITS: u32 = 3;
/// The time in which the other clusters have to be reached again.
const REACH_TIMEOUT: Duration = Duration::from_secs(20);
/// Paths count once they have lasted this long, because control may still show those of the earlier gateway.
const STEADY_TIME: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The configuration files of the components at one time.
pub(super) struct Configs(Vec<(Process, Option<Vec<u8>>)>);

impl Configs {
    pub(super) fn read(plan: &Plan, state: &StateDir) -> Self {
        Self(plan.processes().iter().map(|process| (process.clone(), read_config(state, process))).collect())
    }

    /// Returns the components whose files differ now.
    pub(super) fn changed(self, state: &StateDir) -> Vec<Process> {
        let changed = self.0.into_iter().filter(|(process, earlier)| read_config(state, process) != *earlier);
        changed.map(|(process, _)| process).collect()
    }
}

fn read_config(state: &StateDir, process: &Process) -> Option<Vec<u8>> {
    fs::read(state.process_config(&process.cluster, &process.name)).ok()
}

/// Restarts every process, even if one fails, and returns the first error.
pub(super) async fn restart_all(mesh: &Mesh, processes: &[Process]) -> Result<()> {
    let mut outcome = Ok(());
    for process in processes {
        outcome = outcome.and(restart(mesh, process).await);
    }
    outcome
}

/// Restarts a process in any state, and waits until it is ready.
pub(super) async fn restart(mesh: &Mesh, Process { cluster, name, .. }: &Process) -> Result<()> {
    // The supervisor has no process to signal yet.
    while mesh.supervisor.process(cluster, name).is_some_and(|process| process.state == ProcessState::Starting) {
        sleep(POLL_INTERVAL).await;
    }
    match timeout(DRAIN_TIMEOUT, mesh.supervisor.restart(cluster, name)).await {
        Ok(Ok(())) => wait_until_ready(mesh, cluster, name).await,
        // It hangs, or waits for its next start after a failure.
        _ => restart_at_once(mesh, cluster, name).await,
    }
}

/// Restarts a process without a drain, and waits until it is ready.
pub(super) async fn restart_at_once(mesh: &Mesh, cluster: &ClusterName, name: &str) -> Result<()> {
    let names = [name.to_owned()];
    mesh.supervisor.kill(cluster, &names).await?;
    mesh.supervisor.start_killed(cluster, &names)?;
    wait_until_ready(mesh, cluster, name).await
}

async fn wait_until_ready(mesh: &Mesh, cluster: &ClusterName, name: &str) -> Result<()> {
    let deadline = Instant::now() + READY_TIMEOUT;
    let mut earlier_exits = None;
    // The workload of a sidecar may be removed meanwhile.
    while let Some(process) = mesh.supervisor.process(cluster, name) {
        if mesh.is_ready(cluster, name).await {
            break;
        }
        let exits = process.restarts.saturating_sub(*earlier_exits.get_or_insert(process.restarts));
        if let Some(reason) = process.last_exit.filter(|_| exits >= MAX_EXITS) {
            bail!("{name} does not start ({reason})");
        }
        ensure!(
            Instant::now() < deadline,
            "{name} is not ready after {} s; see {}",
            READY_TIMEOUT.as_secs(),
            mesh.state.log_file(cluster, name).display()
        );
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Returns the clusters to which the gateway has a path.
pub(super) async fn reached_clusters(mesh: &Mesh) -> BTreeSet<String> {
    let others = mesh.status().await.clusters.into_iter().flat_map(|own| own.remote_clusters);
    others.filter(|other| other.current_rtt_us > 0).map(|other| other.cluster).collect()
}

/// Waits until the gateway has lasting paths to all `peers`. The administrator may be behind any of them.
pub(super) async fn wait_until_reached(mesh: &Mesh, peers: &BTreeSet<String>) -> Result<()> {
    let began = Instant::now();
    let mut steady_since = began;
    while !peers.is_empty() && steady_since.elapsed() < STEADY_TIME {
        sleep(POLL_INTERVAL).await;
        if let Some(lost) = peers.difference(&reached_clusters(mesh).await).next() {
            ensure!(
                began.elapsed() < REACH_TIMEOUT,
                "it did not reach {lost} again within {} s; check the address and the firewall, or run `isthmus host \
                 stop` first to make the change anyway",
                REACH_TIMEOUT.as_secs()
            );
            steady_since = Instant::now();
        }
    }
    Ok(())
}

/// Gives the peers time to learn a new address. A peer without an open port learns it only through the earlier address.
pub(super) async fn wait_until_address_is_known(mesh: &Mesh, peers: &BTreeSet<String>) {
    let Some(cluster) = mesh.plan.clusters.first().filter(|_| !peers.is_empty()) else { return };
    let has_sessions = |member: Value| {
        let sessions = member.get("sessions").and_then(Value::as_array);
        sessions.is_some_and(|sessions| peers.iter().all(|peer| sessions.iter().any(|session| session == peer)))
    };
    let connected = async {
        while !federation::status(federation_admin_address(cluster)).await.is_ok_and(has_sessions) {
            sleep(POLL_INTERVAL).await;
        }
        sleep(STEADY_TIME).await;
    };
    // The trial goes on either way, and then shows whether the peers have followed.
    let _ = timeout(REACH_TIMEOUT, connected).await;
}
