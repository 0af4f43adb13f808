//! `isthmus expose` and `forward`. Each stores a workload whose application runs by itself: a server, or the clients of
//! some local ports.

mod listing;

use std::net::{Ipv4Addr, SocketAddr, TcpListener};

use anyhow::{Context, Result, ensure};
use isthmus_args::{ExposeArgs, ForwardArgs, StoredWorkloadArgs};
use isthmus_localmesh::{
    command_socket::{MeshCommand, send_command},
    plan::workload_spec::{AddedWorkload, PortForward, WorkloadKind, WorkloadSpec},
    state::StateDir,
};
use isthmus_output::stderr;
use isthmus_runtime::users::user_id;
use serde_json::json;

/// Which of the two commands a workload is from. One name can have a workload of each, with the same identity.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Side {
    Server,
    Client,
}

/// Runs `isthmus expose`.
pub async fn expose(state: &StateDir, args: ExposeArgs) -> Result<()> {
    match base_spec(state, &args.workload)? {
        Some(spec) if args.workload.remove => remove(state, Side::Server, &spec).await?,
        Some(mut spec) => {
            ensure!(!args.port.is_empty(), "name the port of the server with --port");
            spec.ports = args.port;
            spec.export = args.export;
            spec.sidecar.insert("application".into(), json!(args.address));
            spec.sidecar.insert("probe_path".into(), json!(args.health_path));
            replace(state, Side::Server, spec, &[]).await?;
        }
        None => {}
    }
    listing::servers(state, &stored(state, Side::Server)?, args.workload.output).await
}

/// Runs `isthmus forward`.
pub async fn forward(state: &StateDir, args: ForwardArgs) -> Result<()> {
    match base_spec(state, &args.workload)? {
        Some(spec) if args.workload.remove => remove(state, Side::Client, &spec).await?,
        Some(mut spec) => {
            ensure!(!args.ports.is_empty(), "name a local port and its service, such as 8080:reviews.bookinfo:9080");
            let config = |to: &PortForward| json!({ "address": local_address(to), "host": to.host, "port": to.port });
            spec.sidecar.insert("forwards".into(), args.ports.iter().map(config).collect());
            replace(state, Side::Client, spec, &args.ports).await?;
        }
        None => {}
    }
    listing::forwards(state, &stored(state, Side::Client)?, args.workload.output).await
}

fn local_address(forward: &PortForward) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, forward.local_port).into()
}

/// Returns what both commands say of a workload, or `None` if they only list.
fn base_spec(state: &StateDir, args: &StoredWorkloadArgs) -> Result<Option<WorkloadSpec>> {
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

fn stored(state: &StateDir, side: Side) -> Result<Vec<AddedWorkload>> {
    let mut workloads = state.added_workloads()?;
    let side_of = |spec: &WorkloadSpec| if spec.ports.is_empty() { Side::Client } else { Side::Server };
    workloads.retain(|workload| workload.kind == WorkloadKind::Stored && side_of(&workload.spec) == side);
    Ok(workloads)
}

fn find(state: &StateDir, side: Side, spec: &WorkloadSpec) -> Result<Option<AddedWorkload>> {
    Ok(stored(state, side)?.into_iter().find(|workload| workload.spec.is_copy_of(spec)))
}

async fn remove(state: &StateDir, side: Side, spec: &WorkloadSpec) -> Result<()> {
    let WorkloadSpec { name, namespace, cluster, .. } = spec;
    let workload = find(state, side, spec)?.with_context(|| {
        format!("this command has added no {name} to namespace {namespace} of {cluster}; without a name it lists all")
    })?;
    send_command(state, &MeshCommand::Remove { cluster: cluster.clone(), name: workload.name }).await.map(drop)
}

/// Adds a workload in place of an earlier one of its name, which returns if the new one fails.
async fn replace(state: &StateDir, side: Side, spec: WorkloadSpec, forwards: &[PortForward]) -> Result<()> {
    spec.check()?;
    let Some(earlier) = find(state, side, &spec)? else { return add(state, spec, forwards).await };
    if earlier.spec == spec {
        return Ok(());
    }
    stderr::write_line(format!("restarting the sidecar of {} with the new settings", spec.name));
    remove(state, side, &spec).await?;
    let added = add(state, spec, forwards).await;
    if added.is_err() {
        add(state, earlier.spec, &[]).await?;
    }
    added.context("the earlier settings stay")
}

async fn add(state: &StateDir, spec: WorkloadSpec, forwards: &[PortForward]) -> Result<()> {
    // Sidecars listen with SO_REUSEPORT, so two of them would share a port without an error.
    let bind = |address| TcpListener::bind(address).with_context(|| format!("choose another port than {address}"));
    drop(forwards.iter().map(local_address).map(bind).collect::<Result<Vec<_>>>()?);
    send_command(state, &MeshCommand::Add { spec: Box::new(spec) }).await.map(drop)
}
