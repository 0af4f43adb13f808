//! One attempt at a local endpoint, over a direct mTLS connection.

use std::{
    borrow::Cow,
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use isthmus_core::{
    model::Endpoint,
    name::ServiceName,
    request::{
        balance::{self, Load},
        priority::Priority,
        response_flag::{ResponseFlag, is_safe},
    },
};
use isthmus_http::{Version, http2};

use super::{
    Hop, Outcome, OutgoingRequest, Target,
    attempt_error::{AttemptError, AttemptResult},
    attempts::TriedUpstreams,
};
use crate::{
    snapshot::ServiceState,
    telemetry::metadata,
    upstream::{
        connect::{DirectStream, InnerProtocol},
        pool::{Http2Connection, MAX_IDLE, Opening, Peer, PoolKey},
    },
    worker::Worker,
};

/// Makes one attempt at an endpoint of the priority that was not tried yet.
pub(super) async fn attempt(
    worker: &Rc<Worker>,
    target: &Target<'_>,
    priority: &Priority,
    tried: &mut TriedUpstreams,
    request: &OutgoingRequest,
) -> Result<Outcome, AttemptError> {
    let state = target.state;
    let picked = pick_endpoint(state, priority, &tried.local);
    let Some((index, endpoint, stats)) =
        picked.and_then(|index| Some((index, state.endpoints.local.get(index)?, state.endpoint_stats.get(index)?)))
    else {
        let detail = format!("no endpoint left in {}", priority.scope);
        return Err(AttemptError::unsent(ResponseFlag::NoHealthyUpstream, detail));
    };
    tried.local.push(index);
    target.count_attempt(&stats.upstream);
    let guard = stats.start_request();
    let began = Instant::now();
    let result = send(worker, target, endpoint, request).await;
    target.hops.record(|| {
        let detail = format!("{} in {}", endpoint.address, priority.scope);
        Hop::new("endpoint", endpoint.id.to_string(), detail)
            .with_identity(&endpoint.identity)
            .with_duration_since(began)
            .with_result(result.as_ref().err().map(|error| error.detail.as_str()))
    });
    let ejected = || state.endpoint_stats.iter().filter(|stats| stats.is_ejected()).count();
    target.observe_outlier(stats, state.endpoint_stats.len(), ejected, &result);
    let (response, peer) = result?;
    Ok(Outcome::success(response, peer, Arc::clone(&stats.upstream), Box::new(guard)))
}

/// Sends a request by the version that its client spoke: gRPC needs the streams of HTTP/2, and HTTP/1.1 passes on more of
/// an HTTP/1.1 message.
async fn send(
    worker: &Rc<Worker>,
    target: &Target<'_>,
    endpoint: &Endpoint,
    request: &OutgoingRequest,
) -> AttemptResult {
    let service = &target.state.service;
    let key = PoolKey::for_service(endpoint.address, service.name.clone(), target.port, endpoint.identity.clone());
    let connecting = || Connecting {
        worker: Rc::clone(worker),
        endpoint: endpoint.clone(),
        service: service.name.clone(),
        port: target.port,
        timeout: service.policy.connect_timeout,
    };
    if request.head.version == Version::Http2 {
        let open = || -> Opening { Box::pin(connecting().open_http2()) };
        let connection = worker.pools.http2(key, open).await.map_err(AttemptError::not_connected)?;
        target.set_peer(&connection.peer);
        let sending = connection.send(&request.head, &[], request.body.attempt(), &request.exchange);
        return Ok((target.within_per_try_timeout(sending).await??, Rc::clone(&connection.peer)));
    }
    let pool = worker.pools.http1(key);
    let connection = match pool.take(MAX_IDLE, is_safe(request.head.method.as_str())) {
        Some(connection) => connection,
        None => {
            let (stream, peer) =
                connecting().connect(InnerProtocol::Http1).await.map_err(AttemptError::not_connected)?;
            pool.connection(Box::new(stream), peer)
        }
    };
    let peer = Rc::clone(&connection.peer);
    target.set_peer(&peer);
    let sending = connection.send(&request.head, &[], request.body.attempt(), &request.exchange);
    Ok((target.within_per_try_timeout(sending).await??, peer))
}

/// What opening a connection to an endpoint needs. It does not borrow from the request, so it can outlive it.
struct Connecting {
    worker: Rc<Worker>,
    endpoint: Endpoint,
    service: ServiceName,
    port: u16,
    timeout: Duration,
}

impl Connecting {
    async fn connect(self, protocol: InnerProtocol) -> Result<(DirectStream, Rc<Peer>), Rc<str>> {
        let service = (&self.service, self.timeout);
        let (stream, peer) = connect_to_endpoint(&self.worker, service, &self.endpoint, self.port, protocol).await?;
        Ok((stream, Rc::new(peer)))
    }

    async fn open_http2(self) -> Result<Rc<Http2Connection>, Rc<str>> {
        let (stream, peer) = self.connect(InnerProtocol::Http2).await?;
        Ok(Rc::new(Http2Connection::new(Box::new(stream), peer, http2::Settings::Generous).await?))
    }
}

/// Opens a connection to an endpoint of a service, within the service's timeout.
pub(crate) async fn connect_to_endpoint(
    worker: &Worker,
    (service, timeout): (&ServiceName, Duration),
    endpoint: &Endpoint,
    port: u16,
    protocol: InnerProtocol,
) -> Result<(DirectStream, Peer), String> {
    let connected = worker.shared.connector.connect_direct(endpoint, service, port, protocol, timeout).await;
    let (stream, preface) = connected.map_err(|error| error.to_string())?;
    let cluster = worker.shared.config.common.cluster.to_string();
    let assumed = metadata::assumed(endpoint.id.as_str(), endpoint.identity.namespace(), cluster, String::new());
    let peer = Peer::new(Some(preface), Some(endpoint.identity.clone()), assumed).reached_by(&stream, String::new());
    Ok((stream, peer))
}

/// Picks the less loaded of two random endpoints (power of two choices) among those that were not tried and are not
/// ejected. If all others were tried, picks among the ejected ones.
fn pick_endpoint(state: &ServiceState, priority: &Priority, tried: &[usize]) -> Option<usize> {
    let is_untried = |index: &usize| !tried.contains(index);
    let is_healthy =
        |index: &usize| is_untried(index) && state.endpoint_stats.get(*index).is_some_and(|stats| !stats.is_ejected());
    let candidates: Cow<'_, [usize]> = if tried.is_empty() && priority.endpoints.iter().all(is_healthy) {
        priority.endpoints.as_slice().into()
    } else {
        let healthy: Vec<_> = priority.endpoints.iter().copied().filter(is_healthy).collect();
        if healthy.is_empty() {
            priority.endpoints.iter().copied().filter(is_untried).collect::<Vec<_>>().into()
        } else {
            healthy.into()
        }
    };
    let load = |position: usize| {
        let index = candidates.get(position).copied().unwrap_or_default();
        let weight = state.endpoints.local.get(index).map_or(0, |endpoint| endpoint.weight);
        Load { weight, active_requests: state.endpoint_stats.get(index).map_or(0, |stats| stats.active_requests()) }
    };
    balance::pick(candidates.len(), load, fastrand::u64(..)).and_then(|position| candidates.get(position).copied())
}
