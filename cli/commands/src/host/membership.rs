//! Makes a new cluster a member of a mesh. Only control and the federation member run meanwhile, as children of the
//! command. So the token is never stored, and nothing is installed before the mesh has accepted it.

use std::{fs, time::Duration};

use anyhow::{Context, Result, anyhow, ensure};
use isthmus_base::membership::Token;
use isthmus_client::federation;
use isthmus_localmesh::{
    config_files::{self, prometheus},
    mesh::{federation_admin_address, wait_for_free_addresses},
    plan::{ClusterPlan, Plan, process::Role},
    state::StateDir,
    supervisor::{Event, Supervisor},
};
use serde_json::Value;
use tokio::time::{sleep, timeout};

use crate::{join, local::isthmus_binary, shutdown::ShutdownSignal};

const START_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// Creates the cluster's state, and joins the token's mesh or starts a new one. A failure leaves no files.
pub async fn create(state: &StateDir, plan: &Plan, token: Option<&Token>, stop: &mut ShutdownSignal) -> Result<()> {
    // `isthmus host leave` deletes or moves the whole directory, and the lock accepts any directory that has a file of its name.
    let mut entries = fs::read_dir(state.path()).into_iter().flatten().flatten();
    ensure!(
        entries.all(|entry| entry.file_name() == "lock"),
        "{} is not empty and has no cluster; move it away, or name a new directory with --state-dir",
        state.path().display()
    );
    let _lock = state.lock()?;
    // The cleanup below must not take keys or configuration of a start that had the lock just before.
    ensure!(
        !state.path().join("clusters").exists(),
        "{} has the files of an earlier cluster, or of a start that was killed; move that directory away",
        state.path().display()
    );
    let result = create_locked(state, plan, token, stop).await;
    if result.is_err() {
        for directory in ["clusters", "logs"] {
            let _ = fs::remove_dir_all(state.path().join(directory));
        }
        for file in [prometheus::CONFIG_FILE, prometheus::RULES_FILE, "lock"] {
            let _ = fs::remove_file(state.path().join(file));
        }
        let _ = fs::remove_dir(state.path());
    }
    result
}

async fn create_locked(state: &StateDir, plan: &Plan, token: Option<&Token>, stop: &mut ShutdownSignal) -> Result<()> {
    let (cluster, _) = plan.host_cluster()?;
    wait_for_free_addresses(plan)?;
    config_files::internal::write_all(plan, state, None)?;
    let mut processes = plan.processes();
    processes.retain(|process| process.role != Role::Gateway);
    let supervisor = Supervisor::start(isthmus_binary()?, state.clone(), processes);
    let mut events = supervisor.events();
    let result = tokio::select! {
        result = enter(cluster, token) => result,
        // From here on the keys have to stay. The cluster catches up once its gateway runs too.
        () = admitted(cluster), if token.is_some() => Ok(()),
        Ok(Event::Exited { process, reason, .. }) = events.recv() => Err(anyhow!("{} ended: {reason}", process.name)),
        () = stop.received() => Err(anyhow!("interrupted")),
    };
    let result = result.and_then(|()| state.record_plan(plan));
    supervisor.stop().await;
    result.map(drop)
}

async fn admitted(cluster: &ClusterPlan) {
    let is_joined = |status: Value| status.get("joined") == Some(&Value::Bool(true));
    while !federation::status(federation_admin_address(cluster)).await.is_ok_and(is_joined) {
        sleep(POLL_INTERVAL).await;
    }
}

/// Joins the token's mesh, or starts a new one. A cluster that is a member already takes only the token's addresses.
pub async fn enter(cluster: &ClusterPlan, token: Option<&Token>) -> Result<()> {
    let member = federation_admin_address(cluster);
    let started = async {
        while federation::status(member).await.is_err() {
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(START_TIMEOUT, started).await.context("the federation member does not start")?;
    match token {
        Some(token) => join::with_progress(member, token, &[])
            .await
            .map(drop)
            .map_err(|error| anyhow!("{} has not joined mesh {}: {}", cluster.name, token.mesh, error.root_cause())),
        None => federation::bootstrap(member, &[]).await.map(drop),
    }
}
