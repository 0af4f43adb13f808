//! Adds, replaces and removes the workloads of one name.

use anyhow::{Context, Result, ensure};
use isthmus_args::StoredWorkloadArgs;
use isthmus_localmesh::{
    command_socket::{MeshCommand, send_command},
    internal::{ReplaceRequest, check_ports_are_free},
    plan::workload_spec::{AddedWorkload, WorkloadKind, WorkloadSpec},
    state::StateDir,
};
use isthmus_output::stderr;
use isthmus_runtime::users::user_id;
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};

/// Which of the two commands a workload is from. One name can have a workload of each, with the same identity.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Side {
    Server,
    Client,
}

/// Returns what both commands say of a workload, or `None` if they only list.
pub fn base_spec(state: &StateDir, args: &StoredWorkloadArgs) -> Result<Option<WorkloadSpec>> {
    let plan = if state.has_mesh() { state.plan()? } else { state.host_plan()? };
    let Some(name) = &args.name else { return Ok(None) };
    let cluster = match &args.cluster {
        Some(cluster) => plan.find_cluster(cluster.as_str())?,
        None => plan.clusters.first().context("the mesh has no clusters")?,
    };
    // Users are stored by number, because a sidecar would not start after one of them was deleted.
    let number = |user: &String| if user == "*" { Ok(user.clone()) } else { user_id(user).map(|id| id.to_string()) };
    let users = args.allow_user.iter().map(number).collect::<Result<Vec<_>, _>>()?;
    let mut spec = WorkloadSpec::new(cluster.name.clone(), name);
    spec.namespace.clone_from(&args.namespace);
    spec.sidecar.insert("application_users".into(), json!(users));
    // A listener for a service would keep a server of this machine from binding the same port on 0.0.0.0.
    spec.sidecar.insert("service_listeners".into(), json!(false));
    Ok(Some(spec))
}

pub fn list(state: &StateDir, side: Side) -> Result<Vec<AddedWorkload>> {
    let mut workloads = state.added_workloads()?;
    let side_of = |spec: &WorkloadSpec| if spec.ports.is_empty() { Side::Client } else { Side::Server };
    workloads.retain(|workload| workload.kind == WorkloadKind::Stored && side_of(&workload.spec) == side);
    Ok(workloads)
}

/// Returns the items of a list in the configuration of a workload's sidecar.
pub fn items<'a>(spec: &'a WorkloadSpec, key: &str) -> impl Iterator<Item = &'a Value> {
    spec.sidecar.get(key).and_then(Value::as_array).into_iter().flatten()
}

/// Returns the workloads that have the name of `spec`.
pub fn find(state: &StateDir, side: Side, spec: &WorkloadSpec) -> Result<Vec<AddedWorkload>> {
    Ok(list(state, side)?.into_iter().filter(|workload| workload.spec.is_copy_of(spec)).collect())
}

pub async fn remove(state: &StateDir, side: Side, spec: &WorkloadSpec) -> Result<()> {
    let WorkloadSpec { name, namespace, cluster, .. } = spec;
    ensure!(
        !find(state, side, spec)?.is_empty(),
        "this command has added no {name} to namespace {namespace} of {cluster}; without a name it lists all"
    );
    reconcile(state, side, spec, &[]).await
}

/// Puts workloads of one name in place of the earlier ones, which return if a new one fails.
pub async fn replace(state: &StateDir, side: Side, wanted: &[WorkloadSpec]) -> Result<()> {
    let named = wanted.first().context("there is no workload to add")?;
    named.check()?;
    let earlier: Vec<_> = find(state, side, named)?.into_iter().map(|workload| workload.spec).collect();
    if !earlier.is_empty() && !earlier.iter().any(|spec| wanted.contains(spec)) {
        stderr::write_line(format!("restarting the sidecar of {} with the new settings", named.name));
    }
    let Err(error) = reconcile(state, side, named, wanted).await else { return Ok(()) };
    let restored = reconcile(state, side, named, &earlier).await;
    restored.with_context(|| format!("{error:#}; the earlier settings cannot be restored"))?;
    Err(if earlier.is_empty() { error } else { error.context("the earlier settings stay") })
}

/// Leaves the workloads alone that are wanted as they are, so that their connections go on.
async fn reconcile(state: &StateDir, side: Side, named: &WorkloadSpec, wanted: &[WorkloadSpec]) -> Result<()> {
    // The user's ssh session may lead through a sidecar that is replaced, and its end must not end this command.
    let _hangups = signal(SignalKind::hangup())?;
    let present = find(state, side, named)?;
    let outdated = present.iter().filter(|workload| !wanted.contains(&workload.spec));
    let outdated: Vec<_> = outdated.map(|workload| workload.name.clone()).collect();
    let missing = wanted.iter().filter(|spec| present.iter().all(|workload| workload.spec != **spec));
    let missing: Vec<_> = missing.cloned().collect();
    let is_replacement = !outdated.is_empty() && !missing.is_empty();
    if is_replacement
        && ReplaceRequest::new(named.cluster.clone(), outdated.clone(), missing.clone()).send(state).await?
    {
        return Ok(());
    }
    for name in outdated {
        send_command(state, &MeshCommand::Remove { cluster: named.cluster.clone(), name }).await?;
    }
    for spec in missing {
        check_ports_are_free(&spec)?;
        send_command(state, &MeshCommand::Add { spec: Box::new(spec) }).await?;
    }
    Ok(())
}
