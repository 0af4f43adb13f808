//! Two clusters that have joined one mesh, as `isthmus up` and users start them: the client in one, the server in the
//! other. Requests go through sidecar, gateway, gateway and sidecar.

use std::{
    net::SocketAddr,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use isthmus_client::federation;
use serde_json::json;

use super::{
    Build,
    mesh::{Mesh, Service, cluster},
};
use crate::{
    case::Role,
    counters::Counter,
    http::{self, Target},
    link::{Transport, Tunnels},
    process::Process,
    proxies::{Deployment, RunningProxy, set},
    rows::Way,
    workspace::Workspace,
};

/// The clusters of the client and of the server.
const CLUSTERS: [&str; 2] = ["east", "west"];

/// Makes the service available in other clusters.
const SERVICE_EXPORT: &str = "---
apiVersion: multicluster.x-k8s.io/v1alpha1
kind: ServiceExport
metadata: {name: backend, namespace: bench}
";

/// Timeout until a federation member responds.
const START_TIMEOUT: Duration = Duration::from_secs(20);

/// Validity of the token with which the second cluster joins.
const TOKEN_TTL: Duration = Duration::from_secs(600);

/// Starts both clusters and joins them, and waits until their tunnels use the transport of `way`.
pub(super) fn deploy(workspace: &Workspace, build: &Build, service: &Service, way: Way) -> Result<Deployment> {
    let transport = if way == Way::TcpTunnel { Transport::Tcp } else { Transport::Quic };
    let has_lanes = way == Way::Lanes;
    let [east, west] = CLUSTERS;
    let number = build.first_number;
    let mesh = Mesh::prepare(
        workspace,
        build,
        vec![cluster(east, number, &["client"])?, cluster(west, number + 1, &["server"])?],
    )?;
    mesh.write_config(west, &format!("{}{SERVICE_EXPORT}", service.yaml))?;

    let mut control_planes = Vec::new();
    let mut tcp_gateways = Vec::new();
    for cluster in CLUSTERS {
        let tcp_only = (transport == Transport::Tcp).then_some(mesh.gateway_address(cluster)?);
        if way != Way::Remote {
            tcp_gateways.push(mesh.gateway_address(cluster)?);
        }
        control_planes.push(mesh.start(cluster, "control", |config| {
            if let Some(gateway) = tcp_only {
                set(config, "advertise_gateways", json!({ "udp": [], "tcp": [gateway] }));
            }
        })?);
        control_planes.push(mesh.start(cluster, "federation", |_| {})?);
    }
    let start_gateway = |cluster| {
        mesh.start(cluster, "gateway", |config| {
            if has_lanes {
                set(config, "lanes", json!(true));
            }
        })
    };
    let gateways = [start_gateway(east)?, start_gateway(west)?];
    let server = mesh.start_logging_server(west, service)?;
    let client = mesh.start_logging_client(east)?;
    let members = [mesh.admin(east, "federation")?.address, mesh.admin(west, "federation")?.address];
    join(members, &mut control_planes)?;

    let [client_gateway, server_gateway] = gateways;
    let mut running = RunningProxy {
        target: Target { address: workspace.backend, host: "backend.bench.svc.clusterset.local:9080".to_owned() },
        measured: vec![
            (Role::ClientSidecar, client),
            (Role::ClientGateway, client_gateway),
            (Role::ServerGateway, server_gateway),
            (Role::ServerSidecar, server),
        ],
        unmeasured: control_planes,
        counters: vec![
            mesh.sidecar_counter(east, "client")?,
            Counter::isthmus_gateway(mesh.admin(east, "gateway")?),
            Counter::isthmus_gateway(mesh.admin(west, "gateway")?),
            mesh.sidecar_counter(west, "server")?,
        ],
        access_logs: vec![mesh.access_log("client"), mesh.access_log("server")],
    };
    running.target.address = mesh.wait_for_service_address(east, "client", || running.check())?;
    // A pooled connection stays on the tunnel that it began on, so no request is sent before the right tunnel is up.
    let tunnels = Tunnels { admin: mesh.admin(east, "gateway")?, transport, has_lanes };
    http::wait_for(|| tunnels.check_ready(), || running.check())?;
    Ok(Deployment { running, tunnels: Some(tunnels), tcp_gateways })
}

/// Starts a mesh with the first member, and joins the second with a token.
fn join([first, second]: [SocketAddr; 2], processes: &mut [Process]) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let deadline = Instant::now() + START_TIMEOUT;
    for member in [first, second] {
        while let Err(error) = runtime.block_on(federation::status(member)) {
            processes.iter_mut().try_for_each(Process::check)?;
            if Instant::now() > deadline {
                return Err(error);
            }
            thread::sleep(Duration::from_millis(50));
        }
    }
    runtime.block_on(async {
        federation::bootstrap(first, &[]).await?;
        let [_, joining] = CLUSTERS;
        let token = federation::create_token(first, joining, TOKEN_TTL).await?;
        federation::join(second, &token, &[]).await.context("the second cluster cannot join")?;
        Ok(())
    })
}
