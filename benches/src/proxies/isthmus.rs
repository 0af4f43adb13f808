//! Starts Isthmus for a case: control with its CA, and sidecars with identities from it.
//!
//! A hop is a sidecar that forwards one plain listener; a pair consists of the sidecars of a client and of a server. For
//! calls to another cluster, these two are in different clusters, each with a gateway and a federation member. The CPU
//! time of control and of the members is not counted, because no request passes through them.

mod mesh;
pub(super) mod protocols;
mod remote;
pub mod scripts;
pub mod signals;

use std::{net::SocketAddr, path::PathBuf};

use anyhow::Result;
use isthmus_localmesh::plan::process::APPLICATION_PORT;
use serde_json::json;

use self::mesh::{Mesh, SERVICE, Service, cluster};
use super::{RunningProxy, set};
use crate::{
    case::{Case, Role},
    http::Target,
    rows::Way,
    workspace::{Workspace, address},
};

/// The only cluster of a hop and of a pair.
const CLUSTER: &str = "bench";

/// A build of Isthmus, and its addresses. Two builds can run at the same time.
#[derive(Clone, Debug)]
pub struct Build {
    /// Name of its directory.
    name: &'static str,
    /// Its program.
    binary: PathBuf,
    /// Number of its first cluster in the address plan, next to the addresses of the other proxies.
    first_number: u8,
    /// Where a hop listens.
    hop: SocketAddr,
}

impl Build {
    /// The build under test.
    #[must_use]
    pub fn current(workspace: &Workspace) -> Self {
        let binary = workspace.tools.isthmus.clone();
        Self { name: "isthmus", binary, first_number: 202, hop: (address(4, 1), 8080).into() }
    }

    /// The build that it is compared with.
    #[must_use]
    pub fn baseline(workspace: &Workspace) -> Self {
        let binary = workspace.tools.baseline.clone();
        Self { name: "baseline", binary, first_number: 204, hop: (address(5, 1), 8080).into() }
    }
}

/// Starts Isthmus for a case.
///
/// # Errors
/// Fails if a file cannot be written, a process cannot be started, or control does not respond.
pub fn start(case: Case, workspace: &Workspace, build: &Build) -> Result<RunningProxy> {
    match case {
        Case::Hop => hop(workspace, build),
        Case::Pair => pair(workspace, build),
        Case::Remote => {
            let service = Service { yaml: SERVICE.to_owned(), application: workspace.backend.ip() };
            Ok(remote::deploy(workspace, build, &service, Way::Remote)?.running)
        }
    }
}

/// A mesh of one cluster, which is the same for a hop and a pair.
fn single_cluster<'a>(workspace: &Workspace, build: &'a Build) -> Result<Mesh<'a>> {
    let mesh = Mesh::prepare(workspace, build, vec![cluster(CLUSTER, build.first_number, &["client", "server"])?])?;
    mesh.write_config(CLUSTER, SERVICE)?;
    Ok(mesh)
}

fn hop(workspace: &Workspace, build: &Build) -> Result<RunningProxy> {
    let mesh = single_cluster(workspace, build)?;
    let control = mesh.start(CLUSTER, "control", |_| {})?;
    let listeners = json!([{ "address": build.hop, "upstream": workspace.backend }]);
    let proxy = mesh.start_sidecar(CLUSTER, "client", |config| {
        set(config, "access_log", json!({ "format": "off" }));
        set(config, "listeners", listeners);
    })?;
    Ok(RunningProxy {
        target: Target { address: build.hop, host: "backend".to_owned() },
        measured: vec![(Role::ClientSidecar, proxy)],
        unmeasured: vec![control],
        counters: vec![mesh.sidecar_counter(CLUSTER, "client")?],
        access_logs: Vec::new(),
    })
}

fn pair(workspace: &Workspace, build: &Build) -> Result<RunningProxy> {
    let mesh = single_cluster(workspace, build)?;
    let control = mesh.start(CLUSTER, "control", |_| {})?;
    let server = mesh.start_sidecar(CLUSTER, "server", |config| {
        set(config, "access_log", json!({ "format": "off" }));
        set(config, "application", json!(workspace.backend.ip()));
        set(config, "probe", json!(APPLICATION_PORT));
    })?;
    let client =
        mesh.start_sidecar(CLUSTER, "client", |config| set(config, "access_log", json!({ "format": "off" })))?;
    let mut running = RunningProxy {
        target: Target { address: workspace.backend, host: "backend.bench.svc.cluster.local:9080".to_owned() },
        measured: vec![(Role::ServerSidecar, server), (Role::ClientSidecar, client)],
        unmeasured: vec![control],
        counters: vec![mesh.sidecar_counter(CLUSTER, "server")?, mesh.sidecar_counter(CLUSTER, "client")?],
        access_logs: Vec::new(),
    };
    running.target.address = mesh.wait_for_service_address(CLUSTER, "client", || running.check())?;
    Ok(running)
}
