//! Opens a TCP stream to a service by priority and endpoint, as requests are forwarded.

use std::{
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use isthmus_http::{Rewind, Transport};
use isthmus_mesh::{
    name::ClusterName,
    request::{
        outlier::RequestResult,
        priority::{FailedParts, Parts, Scope},
        response_flag::ResponseFlag,
    },
};

use crate::{
    protocol::response::Guard,
    routing::forward::{
        ALL_EJECTED, Affinity, Candidates, Connecting, Hop, PriorityOrder, RateLimited, Restrictions, Silence,
        StreamOpener, Target, TriedUpstreams, candidates::choose_part, confirmation, debug_log, no_usable_endpoint,
        server_of,
    },
    snapshot::Priorities,
    upstream::{
        circuit_breaker::CircuitBreaker,
        cluster::{Call, UpstreamCluster},
        connect::ConnectError,
        endpoint_stats::EndpointStats,
        inner_protocol::InnerProtocol,
        lifetime::expiring,
        path::PathState,
        pool::{Peer, remote::Protocol},
    },
    worker::{Worker, routed::RoutedConnection},
};

/// Endpoints of one remote cluster that may refuse a stream before the next priority gets it.
const MAX_REMOTE_ENDPOINTS: usize = 3;

/// What a client asks of its stream.
#[derive(Clone, Copy)]
pub(crate) struct Opening<'a> {
    /// The host that it has called.
    pub(crate) host: &'a str,
    pub(crate) when: OpenWhen,
}

/// When a stream counts as open.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum OpenWhen {
    /// The endpoint's sidecar has accepted it. The first bytes then travel without a further round trip.
    Accepted,
    /// That sidecar has also admitted it and, unless the port is one for HTTP, reached its application.
    Confirmed,
}

/// An open stream to an endpoint.
pub(crate) struct OpenedStream {
    pub(crate) stream: Rewind<Box<dyn Transport>>,
    pub(crate) peer: Peer,
    pub(crate) upstream: Arc<str>,
    pub(crate) stats: Arc<EndpointStats>,
    /// Counts as an open request of the endpoint.
    pub(crate) guard: Guard,
    /// Counts as an open connection of its cluster. It is set once the attempts are over.
    pub(crate) open: Option<RoutedConnection>,
    /// The cluster for which it counts as a success. It is set at the same time.
    pub(crate) cluster: Option<Arc<UpstreamCluster>>,
    /// True if the client has waited for a switchover.
    pub(crate) was_held: bool,
}

impl OpenedStream {
    /// Waits for the answer of the endpoint's sidecar, if `when` asks for it.
    async fn confirmed(mut self, when: OpenWhen) -> Result<Self, String> {
        if when == OpenWhen::Confirmed {
            let waited = confirmation::wait(&mut self.stream, &mut self.peer).await;
            waited.map_err(|reason| format!("{} {reason}", self.upstream))?;
        }
        Ok(self)
    }

    /// Turns a denial into the client's error. Up to here it has counted as an answer, as a response with 403 does.
    pub(crate) fn unless_denied(self) -> Result<Self, String> {
        if self.peer.has_denied {
            return Err(format!("{} refuses the connection: a policy denies the client", self.upstream));
        }
        Ok(self)
    }
}

/// Opens a stream to the first endpoint that accepts it, priority by priority.
pub(crate) async fn open(
    worker: &Rc<Worker>,
    target: &Target<'_>,
    opening: Opening<'_>,
) -> Result<OpenedStream, (ResponseFlag, String)> {
    let hash = Affinity::of(worker, target, None).map(|affinity| affinity.hash);
    let choice = target.choose_priority(hash).ok_or_else(|| {
        target.record_refusal();
        (ResponseFlag::NoHealthyUpstream, no_usable_endpoint(target))
    })?;
    let admitted = target.breaker.map(CircuitBreaker::admit_connection).transpose();
    let permit = admitted.map_err(|overflow| {
        target.record_overflow();
        (ResponseFlag::UpstreamOverflow, overflow.to_string())
    })?;
    let newer;
    let mut call = Call::connection(worker.number);
    let mut opened = try_priorities(worker, target, choice, hash, opening, &mut call).await;
    // A rolling update may have replaced the endpoints while they were tried.
    if matches!(opened, Err((ResponseFlag::UpstreamConnectionFailure, _))) {
        newer = worker.shared.snapshot.load().successor(target.state);
        if let Some(target) = newer.as_ref().map(|state| target.with_state(state))
            && let Some(choice) = target.choose_priority(hash)
        {
            opened = Box::pin(try_priorities(worker, &target, choice, hash, opening, &mut call)).await;
        }
    }
    call.is_denied = opened.as_ref().is_ok_and(|opened| opened.peer.has_denied);
    if let Ok(OpenedStream { upstream, peer, .. }) = &opened
        && peer.has_denied
    {
        let endpoint =
            || Hop::new("endpoint", &**upstream, "").with_destination(target.remote_service(), target.remote_port());
        target.hops.record(|| endpoint().with_identity(peer.labels().principal()));
        target.hops.record(|| Hop::new("policy", &**upstream, "").with_error("denied by the mesh"));
    }
    let opened = opened?.unless_denied().map_err(|detail| (ResponseFlag::UpstreamConnectionFailure, detail))?;
    let open = call.cluster.map(|upstream| {
        worker.connections.register_routed(target.placement(&upstream.cluster), Arc::clone(&opened.stats))
    });
    // A success counts once the connection is used, because its client may still turn out to speak HTTP.
    let cluster = call.cluster.take().cloned();
    Ok(OpenedStream { guard: Some(Box::new((opened.guard, permit))), open, cluster, ..opened })
}

async fn try_priorities<'a>(
    worker: &Rc<Worker>,
    target: &Target<'_>,
    (priorities, chosen): (&'a Priorities, usize),
    hash: Option<u64>,
    opening: Opening<'_>,
    call: &mut Call<'a>,
) -> Result<OpenedStream, (ResponseFlag, String)> {
    let mut last_error = None;
    let mut restrictions = Restrictions::default();
    let mut order = PriorityOrder::new(&worker.shared, &priorities.list, chosen, hash).for_connection(target);
    let is_pinned = target.state.decision.is_some_and(|decision| decision.is_pinned);
    loop {
        let Some(index) = order.advance(&restrictions) else {
            if order.restart_with_new_path().await {
                continue;
            }
            break;
        };
        let Some((priority, upstream)) = priorities.get(index) else { continue };
        // A connection counts as one request, which ends when the connection is open.
        let Some(attempt) = restrictions.start_attempt(target, upstream, worker.number) else { continue };
        let candidates = Candidates { target, priority, balancer: priorities.balancers.get(index), hash };
        let mut silence = None;
        let opened = match &priority.scope {
            Scope::Remote(cluster) => {
                let began = Instant::now();
                let opened = tokio::select! {
                    biased;
                    reason = order.wait_to_leave(cluster) => Err(reason),
                    opened = open_part(worker, &candidates, priorities.parts.get(index), cluster, &order, opening) => opened,
                };
                if let Err(error) = &opened {
                    debug_log::attempt_without_stream(target, cluster, error);
                }
                silence = opened.as_ref().err().and_then(|error| Silence::of(error, began.elapsed(), target));
                Some(opened.map_err(|error| format!("{cluster}: {error}")))
            }
            _ => open_local(worker, &candidates, opening).await,
        };
        let Some(opened) = opened else {
            // All endpoints of the priority are ejected, so nothing was attempted.
            continue;
        };
        if matches!(silence, Some(Silence::Overdue | Silence::Brief)) {
            order.postpone(index);
        }
        // Leaving an overdue tunnel is no failure of the cluster.
        if silence != Some(Silence::Overdue) {
            attempt.finish(opened.is_err());
        }
        call.cluster = Some(upstream);
        call.set_failed(opened.is_err());
        match opened {
            Ok(opened) => return Ok(opened),
            Err(detail) => last_error = Some(detail),
        }
        restrictions.has_failed = true;
        restrictions.refused_by = (is_pinned && silence.is_none()).then(|| upstream.cluster.clone());
    }
    Err(failure(target, &restrictions.rate_limited, last_error))
}

fn failure(target: &Target<'_>, rate_limited: &RateLimited, last_error: Option<String>) -> (ResponseFlag, String) {
    if last_error.is_none() {
        target.record_refusal();
    }
    match (rate_limited.describe(&target.state.service.name, last_error.as_deref()), last_error) {
        (Some(detail), _) => (ResponseFlag::UpstreamOverflow, detail),
        (None, Some(detail)) => (ResponseFlag::UpstreamConnectionFailure, detail),
        (None, None) => (ResponseFlag::NoHealthyUpstream, ALL_EJECTED.into()),
    }
}

/// Tries the local endpoints of a priority in the order of its algorithm. `None` means that all are ejected.
async fn open_local(
    worker: &Rc<Worker>,
    candidates: &Candidates<'_>,
    opening: Opening<'_>,
) -> Option<Result<OpenedStream, String>> {
    let mut tried = TriedUpstreams::default();
    let mut result = None;
    while !matches!(result, Some(Ok(_)))
        && let Some(index) = candidates.pick_local_for_connection(&tried)
    {
        if result.is_some() {
            count_retried(worker, candidates.target, &worker.shared.config.common.cluster);
        }
        tried.local.push(index);
        result = Some(open_direct(worker, candidates.target, index, opening).await);
    }
    result
}

/// Opens a stream to the local endpoint with this index.
pub(crate) async fn open_direct(
    worker: &Rc<Worker>,
    target: &Target<'_>,
    index: usize,
    opening: Opening<'_>,
) -> Result<OpenedStream, String> {
    let endpoint = target.state.endpoint_stats.get(index).zip(target.state.endpoints.local.get(index));
    let (stats, endpoint) = endpoint.ok_or("the endpoint no longer exists")?;
    let guard = stats.start_request();
    let server = server_of(worker, target, endpoint, None);
    let connected =
        Connecting::new(worker, target, endpoint, opening.host).with_server(server).connect(InnerProtocol::Tcp).await;
    let upstream = super::connect::upstream_name(target, endpoint, stats);
    let opened = match connected {
        Ok((stream, peer)) => {
            let stream = Rewind::new(expiring(stream, target.policy.connection_pool.as_deref()));
            let upstream = Arc::clone(&upstream);
            let opened = OpenedStream {
                stream,
                peer,
                upstream,
                stats: Arc::clone(stats),
                guard: Some(Box::new(guard)),
                open: None,
                cluster: None,
                was_held: false,
            };
            opened.confirmed(opening.when).await
        }
        Err(detail) => Err(detail),
    };
    target.observe(stats, None, if opened.is_ok() { RequestResult::Success } else { RequestResult::NoResponse });
    let result = if opened.is_ok() { "connected" } else { "not connected" };
    debug_log::attempt_with_result(target, &worker.shared.config.common.cluster, &upstream, result);
    opened
}

/// Counts a failed attempt that another attempt in the same priority follows. The priority counts only its last attempt.
fn count_retried(worker: &Worker, target: &Target<'_>, cluster: &ClusterName) {
    if let Some(upstream) = target.state.upstream_clusters.iter().find(|upstream| upstream.cluster == *cluster) {
        upstream.record_attempt(worker.number, true, Duration::ZERO);
    }
}

/// Opens a stream to a part of a remote cluster's split, or to the whole priority if it has no part that accepts it.
async fn open_part(
    worker: &Rc<Worker>,
    candidates: &Candidates<'_>,
    parts: Option<&Parts>,
    cluster: &ClusterName,
    order: &PriorityOrder<'_>,
    opening: Opening<'_>,
) -> Result<OpenedStream, ConnectError> {
    let mut failed = FailedParts::default();
    let mut unconfirmed = None;
    loop {
        let part = choose_part(candidates.target, parts, &failed, candidates.hash);
        // Unlike a request, a connection tries each part only once, because that includes several endpoints.
        if let Some(error) = unconfirmed.take_if(|_| part.is_none_or(|(part, _)| failed.unanswered.contains(&part))) {
            return Err(error);
        }
        let priority = part.map_or(candidates.priority, |(_, narrowed)| narrowed);
        match (open_remote(worker, &Candidates { priority, ..*candidates }, cluster, order, opening).await, part) {
            (Err(ConnectError::Refused(_)), Some((part, _))) => failed.refused.push(part),
            (Err(error @ ConnectError::Unconfirmed(_)), Some((part, _))) => {
                failed.unanswered.push(part);
                unconfirmed = Some(error);
            }
            (opened, _) => return opened,
        }
    }
}

/// Opens a stream to a remote cluster. If an endpoint refuses it, the gateway is asked for another one.
async fn open_remote(
    worker: &Rc<Worker>,
    candidates: &Candidates<'_>,
    cluster: &ClusterName,
    order: &PriorityOrder<'_>,
    opening: Opening<'_>,
) -> Result<OpenedStream, ConnectError> {
    let mut refusing = vec![];
    loop {
        let opened = open_through_gateway(worker, candidates, cluster, order, opening.host, &refusing).await?;
        refusing.push(Arc::clone(&opened.stats));
        let target = candidates.target;
        let stats = Arc::clone(&opened.stats);
        let confirmed = opened.confirmed(opening.when).await;
        // A silent tunnel says nothing about the endpoint.
        if worker.shared.path_state(cluster) < PathState::Overdue {
            let result = if confirmed.is_ok() { RequestResult::Success } else { RequestResult::NoResponse };
            target.observe(&stats, Some(cluster), result);
        }
        match confirmed {
            Err(_) if refusing.len() < MAX_REMOTE_ENDPOINTS.min(candidates.priority.usable as usize) => {
                count_retried(worker, target, cluster);
            }
            confirmed => return confirmed.map_err(ConnectError::Unconfirmed),
        }
    }
}

async fn open_through_gateway(
    worker: &Rc<Worker>,
    candidates: &Candidates<'_>,
    cluster: &ClusterName,
    order: &PriorityOrder<'_>,
    host: &str,
    refusing: &[Arc<EndpointStats>],
) -> Result<OpenedStream, ConnectError> {
    let Candidates { target, priority, hash, .. } = *candidates;
    let key = target.pool_key(priority, cluster, Protocol::Http1);
    let avoid = refusing.iter().map(|stats| stats.upstream.to_string()).collect();
    let opener = StreamOpener::new(target, priority, &key, avoid).with_affinity(hash);
    let opener = opener.with_ejected(candidates.has_only_ejected_left(cluster, refusing));
    let opener = opener.with_last_resort(order.is_last_resort(cluster));
    let began = Instant::now();
    let opened = match opener.open(worker, InnerProtocol::Tcp).await {
        Err(error) if Silence::of(&error, began.elapsed(), target) == Some(Silence::Lasting) => Err(error),
        // Nothing was sent yet. If there are several gateways, the second attempt uses another one.
        Err(_) => opener.open(worker, InnerProtocol::Tcp).await,
        opened => opened,
    };
    let (stream, peer, accept, _) = opened?;
    target.hops.record(|| super::remote::gateway_hop(cluster, &accept).with_duration_since(began));
    debug_log::attempt_with_result(target, cluster, &accept.endpoint_id, "connected");
    let stream = expiring(Box::new(worker.shared.connector.name_host(stream, host)), key.settings.as_deref());
    let stats = target.state.remote_endpoints.stats_of(cluster, &accept.endpoint_id);
    stats.set_zone(&accept.zone);
    Ok(OpenedStream {
        stream: Rewind::new(stream),
        peer,
        stats,
        upstream: accept.endpoint_id.into(),
        guard: None,
        open: None,
        cluster: None,
        was_held: false,
    })
}
