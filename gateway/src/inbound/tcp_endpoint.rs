//! Selects the endpoint of a TCP stream and connects to it: to its sidecar, or to a replica of the cluster proxy if it
//! has no sidecar.

use std::{collections::BTreeSet, io, net::SocketAddr, time::Duration};

use isthmus_mesh::{
    hash::rendezvous,
    model::{Endpoint, Service},
    name::{EndpointId, ServiceName},
};
use isthmus_runtime::{network::Network, pod_dialer::Winner};
use isthmus_wire::{
    frame::{self, Kind},
    movable::begins_resume,
    tunnel::{Accept, HashMembers, Header, Reason, Refuse, Resume},
};
use tokio::{io::AsyncWriteExt, net::TcpStream, time::Instant};

use super::MAX_ENDPOINTS_TRIED;
use crate::{
    balance::{self, Requirements},
    connection_counts::Guard,
    context::Context,
    refusal::refuse,
    snapshot::Snapshot,
    transport::tcp,
};

/// The longest time to connect to an address before the next one is tried.
pub(crate) const DIAL_TIMEOUT: Duration = Duration::from_millis(250);
/// The most replicas of the cluster proxy that are tried for one stream.
const MAX_REPLICAS_TRIED: usize = 3;

/// An endpoint that accepted the connection.
pub(super) struct ConnectedEndpoint {
    pub(super) tcp: TcpStream,
    pub(super) winner: Winner,
    pub(super) accept: Accept,
    pub(super) guard: Guard,
}

/// What has not answered.
#[derive(Default)]
struct Failed {
    endpoints: BTreeSet<EndpointId>,
    replicas: Vec<SocketAddr>,
}

/// An endpoint, and the address at which it is reached.
struct Selected {
    endpoint: Endpoint,
    address: SocketAddr,
    /// The members of the hash table, if the client has asked for them.
    members: Option<HashMembers>,
}

/// Connects to an endpoint within `deadline_ms`, or without a limit if that is 0.
pub(super) async fn connect(
    context: &Context,
    service: &ServiceName,
    requirements: &Requirements,
    deadline_ms: u32,
) -> Result<ConnectedEndpoint, Refuse> {
    let limit = match deadline_ms {
        0 => Duration::MAX,
        limit => Duration::from_millis(u64::from(limit)),
    };
    let began = Instant::now();
    let mut failed = Failed::default();
    let mut reason = String::new();
    while failed.endpoints.len() < MAX_ENDPOINTS_TRIED && began.elapsed() < limit {
        let Some((Selected { endpoint, address, members }, guard)) = select(context, service, requirements, &failed)
        else {
            break;
        };
        // Half of the remaining time, so that an endpoint that drops packets leaves time for the next one.
        let left = (limit.saturating_sub(began.elapsed()) / 2).min(DIAL_TIMEOUT);
        let dialled = tokio::time::timeout(left, dial(context, &endpoint, address, requirements.port)).await;
        match dialled.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
            Ok((tcp, winner)) => {
                let accept = Accept { members, ..answer(context, &endpoint, address) };
                return Ok(ConnectedEndpoint { tcp, winner, accept, guard });
            }
            Err(error) if endpoint.has_sidecar() => {
                reason = format!("; {} at {address}: {error}", endpoint.id);
                failed.endpoints.insert(endpoint.id);
            }
            // The endpoint is not to blame, so it may be selected again with another replica.
            Err(error) => {
                reason = format!("; the cluster proxy at {address}: {error}");
                failed.replicas.push(address);
            }
        }
    }
    let tried = failed.endpoints.len() + failed.replicas.len();
    let detail =
        format!("no endpoint of {service} in {} accepted the connection ({tried} tried{reason})", context.cluster);
    Err(refuse(Reason::NoEndpoint, &detail))
}

/// Connects a further leg to the proxy that has its stream. The endpoint may be unready or terminating by now.
pub(super) async fn resume(
    context: &Context,
    service: &ServiceName,
    requirements: &Requirements,
    replica: u64,
    request: &Resume,
) -> Result<ConnectedEndpoint, Refuse> {
    let frame = frame::encode(Kind::Resume, request).map_err(|error| refuse(Reason::Forbidden, &error.to_string()))?;
    // Any other frame would not be recognised at a port of the application, and would reach the application.
    if !frame.first_chunk().is_some_and(|head| begins_resume(*head)) {
        return Err(refuse(Reason::Forbidden, "the request to continue a stream is malformed"));
    }
    let snapshot = context.snapshots.current();
    let id = requirements.endpoint_id.as_str();
    let found = snapshot.local_endpoints(service).find(|endpoint| endpoint.id.as_str() == id);
    let chosen = context.connection_counts.choose(|_| {
        let endpoint = found?;
        let replica = || snapshot.proxy_replicas.iter().copied().find(|address| replica_id(*address) == replica);
        let address = if endpoint.has_sidecar() { endpoint.address } else { replica()? };
        Some((endpoint.id.clone(), (endpoint, address)))
    });
    let gone = || refuse(Reason::NoEndpoint, &format!("endpoint {id} of {service} in {} is gone", context.cluster));
    let ((endpoint, address), guard) = chosen.ok_or_else(gone)?;
    let dialling = async {
        let (mut tcp, winner) = dial(context, endpoint, address, requirements.port).await?;
        tcp.write_all(&frame).await?;
        io::Result::Ok((tcp, winner))
    };
    match tokio::time::timeout(DIAL_TIMEOUT, dialling).await {
        Ok(Ok((tcp, winner))) => {
            Ok(ConnectedEndpoint { tcp, winner, accept: answer(context, endpoint, address), guard })
        }
        Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => Err(gone()),
        // All streams of a gateway move at once, so the proxy may only be busy. The client tries again.
        _ => Err(refuse(Reason::Timeout, &format!("endpoint {id} of {service} does not answer"))),
    }
}

fn answer(context: &Context, endpoint: &Endpoint, address: SocketAddr) -> Accept {
    Accept {
        endpoint_id: endpoint.id.to_string(),
        zone: endpoint.locality.zone.clone(),
        gateway: context.name.to_string(),
        replica: if endpoint.has_sidecar() { 0 } else { replica_id(address) },
        ..Accept::default()
    }
}

/// Returns the number by which all gateways of the cluster know a replica of the cluster proxy.
fn replica_id(address: SocketAddr) -> u64 {
    rendezvous(0, &address.to_string())
}

fn select(
    context: &Context,
    service: &ServiceName,
    requirements: &Requirements,
    failed: &Failed,
) -> Option<(Selected, Guard)> {
    let snapshot = context.snapshots.current();
    let replica = select_replica(&snapshot, failed);
    let has_port = snapshot.services.get(service).is_some_and(|service| has_tcp_port(service, requirements.port));
    let is_candidate = |endpoint: &&Endpoint| {
        // To the ranking, no targets mean any port. But the endpoints of a service with only UDP ports have none either.
        let is_reachable = if endpoint.has_sidecar() {
            has_port || !endpoint.targets.is_empty()
        } else {
            replica.is_some() && !endpoint.targets.is_empty()
        };
        is_reachable && !failed.endpoints.contains(&endpoint.id)
    };
    let table = context.hash_tables.of(service, snapshot.local_endpoints(service), requirements);
    let owner = table.as_ref().and_then(|table| table.owner(|endpoint| is_candidate(&endpoint)));
    let members = table.and_then(|table| table.listed_members());
    context.connection_counts.choose(|count| {
        let candidates = snapshot.local_endpoints(service).filter(is_candidate);
        let ranked = || balance::rank(candidates, requirements, count, || fastrand::u32(..));
        let best = owner.or_else(|| ranked().first().copied())?;
        let address = if best.has_sidecar() { best.address } else { replica? };
        Some((best.id.clone(), Selected { endpoint: best.clone(), address, members }))
    })
}

/// Selects a replica of the cluster proxy at random.
fn select_replica(snapshot: &Snapshot, failed: &Failed) -> Option<SocketAddr> {
    if failed.replicas.len() >= MAX_REPLICAS_TRIED {
        return None;
    }
    let untried = snapshot.proxy_replicas.iter().filter(|address| !failed.replicas.contains(address));
    untried.min_by_key(|_| fastrand::u32(..)).copied()
}

/// Returns true if a service has this TCP port, or any TCP port if `port` is 0.
fn has_tcp_port(service: &Service, port: u16) -> bool {
    service.all_ports().any(|candidate| port == 0 || candidate.port == port)
}

async fn dial(
    context: &Context,
    endpoint: &Endpoint,
    address: SocketAddr,
    port: u16,
) -> io::Result<(TcpStream, Winner)> {
    let application_port = context.snapshots.current().port_with_mtls(endpoint, port);
    let network = Network::default();
    let (mut socket, winner) = match application_port {
        Some(port) => Box::pin(context.pod_dialer.dial(&network, address, port)).await?,
        None => (network.socket_with_deferred_ack(address).await?.connect(address).await?, Winner::default()),
    };
    tcp::prepare_local(&socket)?;
    if !endpoint.has_sidecar() {
        let header = Header { endpoint_id: endpoint.id.to_string(), ..Header::default() };
        socket.write_all(&frame::encode(Kind::Header, &header).map_err(io::Error::other)?).await?;
    }
    Ok((socket, winner))
}
