//! Chooses the cluster and the endpoint of a flow by the priorities of its service, as for a TCP connection, and tells
//! when that choice no longer holds.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use isthmus_mesh::{
    hash::{fnv1a, mix},
    mcs::PortProtocol,
    model::{Algorithm, HashKey},
    name::{ClusterName, EndpointId, HostScope},
    request::priority::{Priority, Scope},
};
use isthmus_wire::tunnel::{Header, Purpose};

use super::upstream::Upstream;
use crate::{
    routing::forward::{
        Candidates, HopRecorder, MIN_ANSWER_TIMEOUT, PriorityOrder, RemoteHashing, Restrictions, Target, TriedUpstreams,
    },
    snapshot::{Frontend, PodPort, Priorities, ServiceState, Snapshot},
    upstream::{
        cluster::Call,
        connect::ConnectError,
        path::{PathState, PathWatch},
    },
    worker::Worker,
};

/// How long a flow waits for the only cluster that is left. Clients of UDP send again sooner than those of TCP give up.
const LAST_RESORT_TIMEOUT: Duration = Duration::from_secs(2);

/// The UDP port that a client calls.
pub(super) struct Called {
    pub(super) state: Arc<ServiceState>,
    port: u16,
}

impl Called {
    pub(super) fn find(snapshot: &Snapshot, frontend: &Frontend) -> Result<Self, String> {
        let Frontend { service, port, pod } = frontend;
        if let Some(pod) = pod {
            let PodPort { state, port } =
                snapshot.pod_port(service, pod, PortProtocol::Udp, *port).map_err(|(_, why)| why)?;
            return Ok(Self { state, port });
        }
        let state =
            snapshot.callable(service, *port).ok_or_else(|| snapshot.why_unknown(&service.clusterset_host()))?;
        Ok(Self { state, port: *port })
    }

    fn priorities(&self) -> Option<&Priorities> {
        self.state.udp.as_ref()?.priorities(self.port)
    }

    /// Returns the hash of a client, if the service keeps each client with one endpoint.
    fn affinity(&self, client: IpAddr) -> Option<u64> {
        let Algorithm::Hash(hashing) = &self.state.service.policy.load_balancer.algorithm else { return None };
        (hashing.key == HashKey::SourceAddress).then(|| fnv1a(client.to_canonical().to_string().bytes()))
    }

    fn local_address(&self, endpoint: &EndpointId) -> Option<SocketAddr> {
        let target = self.state.udp.as_ref()?.targets.as_ref()?.target(self.port, endpoint)?;
        let endpoint = self.state.endpoints.local.iter().find(|one| one.id == *endpoint)?;
        Some(SocketAddr::new(endpoint.address.ip(), target))
    }
}

/// Where a flow goes.
pub(super) struct Route {
    pub(super) cluster: ClusterName,
    /// The number that chooses among the priorities. It stays the same, so a flow moves only when the shares do.
    draw: u64,
    /// The cluster that the draw gave. It differs from `cluster` if that one did not take the flow.
    preferred: ClusterName,
    /// The state for which the route was last found right.
    checked: Arc<ServiceState>,
    way: Way,
}

enum Way {
    Local(EndpointId, SocketAddr),
    Remote(PathWatch),
}

impl Route {
    /// Sends the first datagram of a flow to the first priority that takes it.
    pub(super) async fn open(
        worker: &Worker,
        called: &Called,
        client: IpAddr,
        first: &[u8],
    ) -> Result<(Self, Upstream), String> {
        let service = &called.state.service.name;
        let priorities = called.priorities().ok_or_else(|| format!("{service} has no UDP port {}", called.port))?;
        let hash = called.affinity(client);
        let draw = hash.map_or_else(|| fastrand::u64(..), |hash| mix(!hash));
        let chosen = priorities.list.choose(draw).zip(drawn_cluster(priorities, draw));
        let Some((chosen, preferred)) = chosen else {
            called.state.record_refusal();
            return Err(format!("no cluster has a usable endpoint for UDP port {} of {service}", called.port));
        };
        let hops = HopRecorder::default();
        let target = Target {
            policy: &called.state.service.policy,
            ..Target::new(&called.state, HostScope::ClusterSet, None, called.port, &hops)
        };
        let mut order = PriorityOrder::new(&worker.shared, &priorities.list, chosen, hash);
        let mut call = Call::connection(worker.number);
        let mut reason = String::new();
        let restrictions = Restrictions::default();
        while let Some(index) = order.advance(&restrictions) {
            let Some((priority, cluster)) = priorities.get(index) else { continue };
            // A flow counts as one request. One that meets a rate limit must not spill into another cluster.
            let limited = |limit| format!("{} takes at most {limit} flows a second from this proxy", cluster.cluster);
            let attempt = cluster.start_attempt(worker.number).map_err(limited)?;
            let candidates = Candidates { target: &target, priority, balancer: priorities.balancers.get(index), hash };
            let opened = match &priority.scope {
                Scope::Remote(remote) => {
                    let opening = open_remote(worker, called, &candidates, remote, order.is_last_resort(remote), first);
                    let opened = tokio::select! {
                        biased;
                        reason = order.wait_to_leave(remote) => Err(reason),
                        opened = opening => opened,
                    };
                    opened.map_err(|error| format!("{remote}: {error}"))
                }
                _ => open_local(called, &candidates, first).await,
            };
            attempt.finish(opened.is_err());
            call.cluster = Some(cluster);
            call.set_failed(opened.is_err());
            match opened {
                Ok((way, upstream)) => {
                    let checked = Arc::clone(&called.state);
                    let route =
                        Self { cluster: cluster.cluster.clone(), draw, preferred: preferred.clone(), checked, way };
                    return Ok((route, upstream));
                }
                Err(why) => reason = why,
            }
        }
        Err(reason)
    }

    /// Returns true if the next datagram may take this route too.
    pub(super) fn holds(&mut self, called: &Called) -> bool {
        if matches!(&self.way, Way::Remote(path) if !matches!(path.state(), PathState::Up | PathState::Overdue)) {
            return false;
        }
        if Arc::ptr_eq(&self.checked, &called.state) {
            return true;
        }
        let is_same_target =
            self.checked.service.name == called.state.service.name && self.checked.pinned == called.state.pinned;
        self.checked = Arc::clone(&called.state);
        let Some(priorities) = called.priorities().filter(|_| is_same_target) else { return false };
        let Some(preferred) = drawn_cluster(priorities, self.draw) else { return false };
        let is_fallback = *preferred != self.cluster;
        let is_still_chosen = !is_fallback || *preferred == self.preferred;
        self.preferred = preferred.clone();
        // A drain of a fallback cluster does not change the draw. It shows only in the share of that cluster.
        let mut eligible = priorities.list.priorities().iter().filter(|priority| !is_fallback || priority.share > 0.0);
        is_still_chosen && eligible.any(|priority| self.is_in(priority, called))
    }

    fn is_in(&self, priority: &Priority, called: &Called) -> bool {
        match (&self.way, &priority.scope) {
            // The remote gateway ends the flow when its endpoint leaves.
            (Way::Remote(_), Scope::Remote(cluster)) => *cluster == self.cluster && priority.usable > 0,
            (Way::Remote(_), _) => false,
            (Way::Local(id, address), _) => {
                let mut usable = priority.endpoints.iter().filter_map(|index| called.state.endpoints.local.get(*index));
                usable.any(|endpoint| endpoint.id == *id) && called.local_address(id) == Some(*address)
            }
        }
    }
}

fn drawn_cluster(priorities: &Priorities, draw: u64) -> Option<&ClusterName> {
    priorities.get(priorities.list.choose(draw)?).map(|(_, upstream)| &upstream.cluster)
}

async fn open_local(called: &Called, candidates: &Candidates<'_>, first: &[u8]) -> Result<(Way, Upstream), String> {
    let mut tried = TriedUpstreams::default();
    let mut reason = format!("no local endpoint has UDP port {}", called.port);
    while let Some(index) = candidates.pick_local(&tried) {
        tried.local.push(index);
        let Some(endpoint) = called.state.endpoints.local.get(index) else { continue };
        let Some(address) = called.local_address(&endpoint.id) else { continue };
        match Upstream::to_endpoint(address, first).await {
            Ok(upstream) => return Ok((Way::Local(endpoint.id.clone(), address), upstream)),
            Err(error) => reason = format!("cannot send to {address}: {error}"),
        }
    }
    Err(reason)
}

async fn open_remote(
    worker: &Worker,
    called: &Called,
    candidates: &Candidates<'_>,
    cluster: &ClusterName,
    is_last_resort: bool,
    first: &[u8],
) -> Result<(Way, Upstream), ConnectError> {
    let shared = &worker.shared;
    let selector = candidates.priority.selector.as_deref().cloned().unwrap_or_default();
    let hashing = candidates.hash.and(RemoteHashing::of(candidates.target, candidates.priority));
    let mut header = Header {
        purpose: Purpose::Udp.into(),
        namespace: called.state.service.name.namespace().to_owned(),
        service: called.state.service.name.name().to_owned(),
        port: called.port.into(),
        labels: selector.labels.into_iter().collect(),
        zone: selector.zone,
        source_zone: shared.snapshot.load().zone().to_owned(),
        endpoint_id: called.state.pinned.as_ref().map(ToString::to_string).unwrap_or_default(),
        cluster: cluster.to_string(),
        affinity: candidates.hash.unwrap_or_default(),
        hash_table: hashing.and_then(|hashing| hashing.for_header(worker, cluster)),
        include_unready: candidates.priority.include_unready,
        last_resort: is_last_resort,
        ..Header::default()
    };
    let worst = if is_last_resort { PathState::Suspect } else { PathState::Overdue };
    let min_timeout = if is_last_resort { LAST_RESORT_TIMEOUT } else { MIN_ANSWER_TIMEOUT };
    let mut failed = None;
    loop {
        let gateway = shared.gateway_to(cluster, failed, worst).ok_or(ConnectError::NoGateway)?;
        let timeout = min_timeout.max(shared.path_updates.rtt(gateway, cluster) * 3);
        header.deadline_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
        // A gateway of an earlier release would take the flow for a TCP connection.
        let opened = if shared.path_updates.carries_udp(gateway) {
            Upstream::via_gateway(&shared.connector, gateway, &header, first).await
        } else {
            Err(ConnectError::NoUdp(gateway))
        };
        match opened {
            Ok((upstream, accept)) => {
                return Ok((Way::Remote(shared.path_updates.watch(gateway, cluster, &accept.tunnel)), upstream));
            }
            Err(error) if error.is_gateway_failure() && failed.is_none() => failed = Some(gateway),
            Err(error) => return Err(error),
        }
    }
}
