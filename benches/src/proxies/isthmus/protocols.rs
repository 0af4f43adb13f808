//! Starts Isthmus for `protocols` and `memory`: a service with a port for each protocol, and sidecars with metrics and
//! access logs.

use anyhow::Result;

use super::{
    Build, CLUSTER,
    mesh::{Mesh, Service, cluster},
    remote,
};
use crate::{
    backend::Backend,
    case::Role,
    http::Target,
    proxies::{Deployment, RunningProxy},
    rows::Way,
    traffic::Protocol,
    workspace::Workspace,
};

/// Starts the proxies of a way.
pub(in crate::proxies) fn deploy(
    way: Way,
    workspace: &Workspace,
    backend: &Backend,
    build: &Build,
) -> Result<Deployment> {
    let service = Service { yaml: service_yaml(), application: backend.address.into() };
    match way {
        Way::Pair => pair(workspace, build, &service),
        Way::Remote | Way::TcpTunnel | Way::Lanes => remote::deploy(workspace, build, &service, way),
    }
}

fn pair(workspace: &Workspace, build: &Build, service: &Service) -> Result<Deployment> {
    let mesh = Mesh::prepare(workspace, build, vec![cluster(CLUSTER, build.first_number, &["client", "server"])?])?;
    mesh.write_config(CLUSTER, &service.yaml)?;
    let mut control = mesh.start(CLUSTER, "control", |_| {})?;
    let server = mesh.start_logging_server(CLUSTER, service)?;
    let client = mesh.start_logging_client(CLUSTER)?;
    let address = mesh.wait_for_service_address(CLUSTER, "client", || control.check())?;
    let running = RunningProxy {
        target: Target { address, host: address.to_string() },
        measured: vec![(Role::ClientSidecar, client), (Role::ServerSidecar, server)],
        unmeasured: vec![control],
        counters: vec![mesh.sidecar_counter(CLUSTER, "client")?, mesh.sidecar_counter(CLUSTER, "server")?],
        access_logs: vec![mesh.access_log("client"), mesh.access_log("server")],
    };
    Ok(Deployment { running, tunnels: None, tcp_gateways: Vec::new() })
}

/// The name of each port declares its protocol.
fn service_yaml() -> String {
    let ports = Protocol::ALL.map(|protocol| {
        let name = if protocol == Protocol::Http1 { "http" } else { protocol.name() };
        format!("{{name: {name}, port: {}}}", protocol.port())
    });
    format!(
        "apiVersion: v1
kind: Service
metadata: {{name: backend, namespace: bench}}
spec:
  selector: {{app: server}}
  ports: [{}]
",
        ports.join(", ")
    )
}
