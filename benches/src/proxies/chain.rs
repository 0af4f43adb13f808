//! The arrangement of Envoy and of HAProxy in `protocols`, which is that of Istio: two sidecars with mTLS, and between
//! clusters one gateway that forwards their TCP connections unread. Each process has a listener for each protocol.

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::Result;

use super::{Deployment, RunningProxy};
use crate::{
    access_logs::AccessLog, backend::Backend, case::Role, http::Target, process::Process, rows::Way, traffic::Protocol,
    workspace::address,
};

/// One process of the chain.
#[derive(Clone, Copy, Debug)]
pub(super) struct Hop {
    /// What it does.
    pub role: Role,
    /// Where it listens.
    pub address: Ipv4Addr,
    /// Where it forwards to.
    pub next: Ipv4Addr,
}

impl Hop {
    /// The name of its process and its directory.
    pub(super) fn name(&self, proxy: &str) -> String {
        format!("{proxy}-{}", self.address)
    }

    /// Returns true if it forwards this protocol without parsing it.
    pub(super) fn is_opaque(&self, protocol: Protocol) -> bool {
        self.role.is_gateway() || protocol == Protocol::Tcp
    }
}

/// Starts the chain on the addresses of `group`; `start_hop` starts one process and returns it with its access log.
pub(super) fn start(
    way: Way,
    group: u8,
    backend: &Backend,
    start_hop: impl Fn(&Hop) -> Result<(Process, AccessLog)>,
) -> Result<Deployment> {
    let client = address(group, 1);
    let server = address(group, 2);
    let gateway = (way != Way::Pair).then(|| address(group, 3));
    let mut hops = vec![Hop { role: Role::ServerSidecar, address: server, next: backend.address }];
    hops.extend(gateway.map(|address| Hop { role: Role::ServerGateway, address, next: server }));
    hops.push(Hop { role: Role::ClientSidecar, address: client, next: gateway.unwrap_or(server) });
    let entry = SocketAddr::from((client, Protocol::Http1.port()));
    let mut running = RunningProxy {
        target: Target { address: entry, host: entry.to_string() },
        measured: Vec::new(),
        unmeasured: Vec::new(),
        counters: Vec::new(),
        access_logs: Vec::new(),
    };
    for hop in &hops {
        let (process, log) = start_hop(hop)?;
        running.measured.push((hop.role, process));
        // The gateway logs the connections of the sidecars, which outlive a measurement.
        if !hop.role.is_gateway() {
            running.access_logs.push(log);
        }
    }
    let tcp_gateways = gateway.iter().map(|gateway| SocketAddr::from((*gateway, Protocol::Tcp.port()))).collect();
    Ok(Deployment { running, tunnels: None, tcp_gateways })
}
