//! Turns the options of `isthmus forward` into a workload.

use std::net::{IpAddr, SocketAddr, UdpSocket};

use anyhow::{Context, Result, ensure};
use isthmus_localmesh::{plan::workload_spec::WorkloadSpec, state::StateDir};
use isthmus_mesh::family;
use isthmus_output::stderr;
use isthmus_tcp::peer::is_machine_prepared;
use serde_json::json;

use super::stored::{self, Side};
use crate::expose_args::ForwardArgs;

const MAX_ADDRESSES: usize = 8;
const MAX_NETWORKS: usize = 32;

/// Makes the ports the only ones of their workload.
pub async fn set(state: &StateDir, mut spec: WorkloadSpec, args: &ForwardArgs) -> Result<()> {
    ensure!(!args.ports.is_empty(), "name a local port and its service, such as 8080:reviews.bookinfo:9080");
    let mut forwards = vec![];
    for address in addresses(args)? {
        for to in &args.ports {
            forwards
                .push(json!({ "address": SocketAddr::new(address, to.local_port), "host": to.host, "port": to.port }));
        }
    }
    spec.sidecar.insert("forwards".into(), forwards.into());
    if !args.allow_from.is_empty() {
        spec.sidecar.insert("application_networks".into(), json!(args.allow_from));
    }
    stored::replace(state, Side::Client, &[spec]).await?;
    let checks_users = args.workload.allow_user.iter().all(|user| user != "*");
    if checks_users && matches!(is_machine_prepared(), Ok(false)) {
        stderr::write_line(
            "warning: a client that writes and closes at once, as logger does, may be refused because its user is \
             unknown; run `sudo isthmus host prepare`, or allow all users with --allow-user '*'",
        );
    }
    Ok(())
}

fn addresses(args: &ForwardArgs) -> Result<Vec<IpAddr>> {
    ensure!(args.address.len() <= MAX_ADDRESSES, "give --address at most {MAX_ADDRESSES} times");
    ensure!(args.allow_from.len() <= MAX_NETWORKS, "give --allow-from at most {MAX_NETWORKS} times");
    ensure!(
        args.allow_from.is_empty() || !args.address.iter().all(IpAddr::is_loopback),
        "no other network reaches a loopback address; give the --address that the clients of --allow-from call"
    );
    for address in &args.address {
        // Even the address of a bridge for containers can be reached by every neighbour that adds a route to it.
        ensure!(
            address.is_loopback() || !args.allow_from.is_empty(),
            "whoever reaches {address} would call with the workload's identity; name the network of the clients, such \
             as --allow-from 172.17.0.0/16 for Docker's default bridge"
        );
        let bound = UdpSocket::bind((*address, 0)).ok().filter(|_| !address.is_multicast());
        bound.with_context(|| format!("{address} is not an address of this machine; `ip address` lists them"))?;
    }
    Ok(if args.address.is_empty() { vec![family::LOCALHOST] } else { args.address.clone() })
}
