//! Turns the options of `isthmus expose` into workloads. Each server gets a sidecar, and so is an endpoint with a health of
//! its own.

use std::net::{IpAddr, SocketAddr};

use anyhow::{Context, Result, ensure};
use isthmus_args::ServerAddress;
use isthmus_localmesh::{plan::workload_spec::WorkloadSpec, state::StateDir};
use isthmus_mesh::family;
use isthmus_output::stderr;
use isthmus_tcp::{probe::is_open, source::machine_address};
use serde_json::json;
use tokio::net::lookup_host;

use super::stored::{self, Side};
use crate::expose_args::ExposeArgs;

const MAX_SERVERS: usize = 16;

/// Makes the servers the only ones of their name.
pub async fn set(state: &StateDir, mut spec: WorkloadSpec, args: &ExposeArgs) -> Result<()> {
    let target = args.port.first().context("name the port of the server with --port")?.target;
    spec.ports.clone_from(&args.port);
    spec.export = args.export;
    spec.sidecar.insert("probe_path".into(), json!(args.health_path));
    if let Some(interval) = args.health_interval {
        spec.sidecar.insert("probe_interval".into(), json!(format!("{}ms", interval.as_millis())));
    }
    let present = stored::find(state, Side::Server, &spec)?;
    let earlier: Vec<_> = present.iter().filter_map(|workload| address_of(&workload.spec)).collect();
    let servers = match args.servers.0.as_slice() {
        [] => {
            let loopback = loopback_of(target, &earlier).await;
            let same = present.iter().find(|workload| address_of(&workload.spec) == Some(loopback.into()));
            choose_source(&mut spec, SocketAddr::new(loopback, target), same.map(|workload| &workload.spec)).await;
            vec![loopback.into()]
        }
        servers => servers.to_vec(),
    };
    ensure!(servers.len() <= MAX_SERVERS, "give --address at most {MAX_SERVERS} times");
    let mut wanted = vec![];
    for server in &servers {
        let copy = with_server(spec.clone(), server)?;
        ensure!(!wanted.contains(&copy), "the server {server} is named more than once");
        wanted.push(copy);
    }
    stored::replace(state, Side::Server, &wanted).await?;
    for server in earlier.iter().filter(|server| !servers.contains(server)) {
        stderr::write_line(format!(
            "{server} no longer serves {}; for several servers, give --address once for each",
            spec.name
        ));
    }
    Ok(())
}

/// Lets a server on loopback see its callers as remote ones, if it serves remote clients at all. One that listens only on
/// loopback usually refuses other addresses, as PostgreSQL does. A repeated command must not change whom a server admits.
async fn choose_source(spec: &mut WorkloadSpec, server: SocketAddr, earlier: Option<&WorkloadSpec>) {
    let loopback = server.ip();
    let calls_as_remote = match (earlier, machine_address(loopback)) {
        (Some(earlier), _) => earlier.calls_as_remote(),
        (None, Ok(machine)) => is_open(SocketAddr::new(machine, server.port())).await,
        (None, Err(_)) => false,
    };
    let name = &spec.name;
    if calls_as_remote {
        spec.sidecar.insert(WorkloadSpec::CALLS_AS_REMOTE.into(), json!(true));
        stderr::write_line(format!(
            "{name} sees its callers at this machine's network address; if it admits only local clients, add \
             --address {loopback}"
        ));
    } else {
        stderr::write_line(format!(
            "{name} sees its callers at {loopback}; if it trusts local clients, let it listen on another address, and \
             give that with --address"
        ));
    }
}

/// A server that binds `localhost`, as Node does, may have only ::1. One that is stopped keeps its earlier address.
async fn loopback_of(port: u16, earlier: &[ServerAddress]) -> IpAddr {
    for address in family::LOOPBACKS {
        if is_open(SocketAddr::new(address, port)).await {
            return address;
        }
    }
    family::LOOPBACKS.into_iter().rfind(|&address| earlier.contains(&address.into())).unwrap_or(family::LOCALHOST)
}

fn with_server(mut spec: WorkloadSpec, server: &ServerAddress) -> Result<WorkloadSpec> {
    let key = if server.ip().is_some() { "application" } else { "application_host" };
    spec.sidecar.insert(key.into(), json!(server.host));
    if let Some(port) = server.port {
        ensure!(
            spec.ports.len() == 1,
            "{server} has one port, but the service has several; write --port PORT:TARGET instead"
        );
        spec.sidecar.insert("application_port".into(), json!(port));
    }
    Ok(spec)
}

/// Returns the server of a stored workload.
pub fn address_of(spec: &WorkloadSpec) -> Option<ServerAddress> {
    let host = spec.sidecar.get("application_host").or_else(|| spec.sidecar.get("application"))?;
    let mut server: ServerAddress = host.as_str()?.parse().ok()?;
    server.port = spec.sidecar.get("application_port").and_then(|port| port.as_u64()?.try_into().ok());
    Some(server)
}

/// Says why a server fails its health check, and what to do. `None`: it seems to have recovered.
pub async fn explain_failure(spec: &WorkloadSpec) -> Option<String> {
    let server = address_of(spec)?;
    let host = server.host.as_str();
    let port = server.port.unwrap_or(spec.ports.first()?.target);
    let addresses = match lookup_host((host, port)).await {
        Ok(addresses) => addresses,
        Err(error) => return Some(format!("{host} has no address ({error}); correct the name or its DNS record")),
    };
    for address in addresses {
        if is_open(address).await {
            let path = spec.sidecar.get("probe_path")?.as_str()?;
            return Some(format!("{address} does not answer {path} with a status from 200 to 399 within a second"));
        }
    }
    if server.ip().is_some_and(|address| address.is_loopback()) {
        for other in family::LOOPBACKS {
            if is_open(SocketAddr::new(other, port)).await {
                return Some(format!(
                    "port {port} is open at {other}, not at {host}; expose it with --address {other}"
                ));
            }
        }
    }
    Some(format!("port {port} of {host} is not open; start the server, or say with --address where it listens"))
}
