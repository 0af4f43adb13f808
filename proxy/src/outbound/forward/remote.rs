//! One attempt at an endpoint of a remote cluster, over an inner connection through the gateways.

use std::{
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use isthmus_core::{
    name::ClusterName,
    request::{priority::Priority, response_flag::ResponseFlag},
};
use isthmus_http::{Version, http2};
use isthmus_wire::tunnel::{Accept, Reason};

use super::{
    Hop, Outcome, OutgoingRequest, StreamOpener, Target,
    attempt_error::{AttemptError, AttemptResult},
    attempts::TriedUpstreams,
};
use crate::{
    response::NOT_OFFERED,
    upstream::{
        connect::ConnectError,
        pool::remote::{MAX_CONNECTIONS, Protocol, RemoteConnection, RemotePoolKey, Selection, SelectionContext},
    },
    worker::Worker,
};

/// Header between sidecars: the client sent the request over HTTP/1.1, though it travels over HTTP/2.
pub(crate) const ORIGINAL_PROTOCOL: &str = "x-isthmus-original-protocol";

/// How much later than a broken connection the path update may arrive that names its cause, a dead gateway.
const PATH_UPDATE_DELAY: Duration = Duration::from_millis(50);

/// Makes one attempt and counts it for the load report. A safe request gives up as soon as its path is lost.
pub(super) async fn attempt(
    worker: &Rc<Worker>,
    target: &Target<'_>,
    priority: &Priority,
    cluster: &ClusterName,
    tried: &mut TriedUpstreams,
    request: &OutgoingRequest,
    is_safe: bool,
) -> Result<Outcome, AttemptError> {
    let result = attempt_via_tunnel(worker, target, priority, cluster, tried, request, is_safe).await;
    worker.shared.record_load(cluster, |stats| match &result {
        Ok(_) => stats.succeeded += 1,
        Err(error) if error.is_client_gone() => {}
        Err(error) if error.flag == ResponseFlag::UpstreamRequestTimeout => stats.unanswered += 1,
        Err(_) => stats.failed += 1,
    });
    result
}

async fn attempt_via_tunnel(
    worker: &Rc<Worker>,
    target: &Target<'_>,
    priority: &Priority,
    cluster: &ClusterName,
    tried: &mut TriedUpstreams,
    request: &OutgoingRequest,
    is_safe: bool,
) -> Result<Outcome, AttemptError> {
    let began = Instant::now();
    let connection = match acquire_connection(worker, target, priority, cluster, tried, request).await {
        Ok(connection) => connection,
        Err(error) => {
            let text = error.to_string();
            target
                .hops
                .record(|| Hop::new("gateway", cluster.to_string(), "").with_duration_since(began).with_error(&text));
            return Err(AttemptError::unsent(connect_flag(&error), format!("{cluster}: {text}")));
        }
    };
    target.hops.record(|| gateway_hop(cluster, &connection).with_duration_since(began));
    tried.remote.push(Arc::clone(&connection.endpoint_stats));
    let guard = connection.start_request();
    let sent_at = target.hops.is_enabled().then(Instant::now);
    let result = send(worker, target, cluster, &connection, request, is_safe).await;
    let is_path_lost = result.as_ref().is_err_and(|error| error.path_lost);
    if is_path_lost {
        tried.lost_gateways.push(connection.accept.gateway.clone());
        worker.remote_pool.refresh();
    }
    target.hops.record(|| {
        let hop = endpoint_hop(&connection).with_duration_since(sent_at.unwrap_or(began));
        hop.with_result(result.as_ref().err().map(|error| error.detail.as_str()))
    });
    if !is_path_lost {
        let ejected = || target.state.remote_endpoints.ejected_count(cluster);
        target.observe_outlier(&connection.endpoint_stats, priority.usable as usize, ejected, &result);
    }
    let (response, peer) = result?;
    if response.headers.contains(NOT_OFFERED) {
        // The service has changed since the connection was opened. The next one leads to an endpoint of today.
        worker.remote_pool.release_endpoint(&target.state.service.name, &connection.endpoint_stats);
    }
    Ok(Outcome::success(response, peer, Arc::clone(&connection.endpoint_stats.upstream), Box::new(guard)))
}

/// Sends a request and waits for the response. A safe request stops waiting when its path is lost.
async fn send(
    worker: &Worker,
    target: &Target<'_>,
    cluster: &ClusterName,
    connection: &Rc<RemoteConnection>,
    request: &OutgoingRequest,
    is_safe: bool,
) -> AttemptResult {
    let mut path = connection.path.clone();
    // The other sidecar sends the request to its application as the client sent it here.
    let was_http1: &[(&str, &[u8])] =
        if request.head.version == Version::Http2 { &[] } else { &[(ORIGINAL_PROTOCOL, b"http/1.1")] };
    target.count_attempt(&connection.endpoint_stats.upstream);
    target.set_peer(&connection.peer);
    let traced = target.trace().map(|trace| {
        let rtt = worker.shared.path_updates.rtt(connection.gateway, cluster);
        trace.start_remote_attempt(&request.head, cluster.as_str(), &connection.accept, rtt)
    });
    let head = traced.as_ref().unwrap_or(&request.head);
    let sending = connection.send(head, was_http1, request.body.attempt(), &request.exchange);
    let result = tokio::select! {
        sent = target.within_per_try_timeout(sending) => match sent {
            Ok(sent) => sent.map(|response| (response, Rc::clone(&connection.peer))).map_err(AttemptError::from),
            Err(error) => Err(error),
        },
        () = path.lost(), if is_safe => Err(path_lost_error(cluster, connection)),
    };
    match result {
        Err(error) if error.is_sent && !error.path_lost => Err(classify_broken(error, cluster, connection).await),
        result => result,
    }
}

fn connect_flag(error: &ConnectError) -> ResponseFlag {
    match error {
        ConnectError::Timeout { .. } => ResponseFlag::UpstreamRequestTimeout,
        ConnectError::Refused(refuse) if refuse.reason() == Reason::Overloaded => ResponseFlag::UpstreamOverflow,
        _ => ResponseFlag::UpstreamConnectionFailure,
    }
}

fn gateway_hop(cluster: &ClusterName, connection: &RemoteConnection) -> Hop {
    let accept = &connection.accept;
    let rtt = Duration::from_micros(accept.rtt_us);
    Hop::new(
        "gateway",
        format!("{} → {}", accept.local_gateway, accept.gateway),
        format!("{cluster} by tunnel {}, round trip {rtt:?}", accept.tunnel),
    )
    .with_identity(&accept.gateway_identity)
    .with_link(cluster, accept.rtt_us)
}

fn endpoint_hop(connection: &RemoteConnection) -> Hop {
    let accept = &connection.accept;
    Hop::new("endpoint", accept.endpoint_id.clone(), format!("in {}", accept.zone))
        .with_identity(connection.peer.labels().principal())
}

/// Tells a connection that broke with its path from one that broke alone. If a gateway died, the path update arrives
/// with the error or within [`PATH_UPDATE_DELAY`].
async fn classify_broken(error: AttemptError, cluster: &ClusterName, connection: &RemoteConnection) -> AttemptError {
    if error.flag != ResponseFlag::UpstreamConnectionTermination {
        return error;
    }
    let mut path = connection.path.clone();
    match tokio::time::timeout(PATH_UPDATE_DELAY, path.lost()).await {
        Ok(()) => path_lost_error(cluster, connection),
        Err(_) => error,
    }
}

fn path_lost_error(cluster: &ClusterName, connection: &RemoteConnection) -> AttemptError {
    let Accept { local_gateway, gateway, .. } = &connection.accept;
    AttemptError::path_lost(format!(
        "the path to {cluster} through {local_gateway} and {gateway} was lost before the response"
    ))
}

/// Returns a pooled connection, or opens one. May also open another one in the background.
async fn acquire_connection(
    worker: &Rc<Worker>,
    target: &Target<'_>,
    priority: &Priority,
    cluster: &ClusterName,
    tried: &TriedUpstreams,
    request: &OutgoingRequest,
) -> Result<Rc<RemoteConnection>, ConnectError> {
    let acquiring = Acquiring { worker, target, priority, tried };
    let shared = target.pool_key(cluster, Protocol::Http2);
    if request.head.version != Version::Http2 {
        let key = target.pool_key(cluster, Protocol::Http1);
        let can_share = worker.remote_pool.has_connection(&shared) && http2::can_carry(&request.head);
        if let Some(connection) = acquiring.own_connection(&key, can_share).await? {
            return Ok(connection);
        }
        if !can_share && !http2::can_carry(&request.head) {
            return StreamOpener::new(target, priority, &key, vec![]).open_once(worker).await;
        }
    }
    acquiring.shared_connection(&shared).await
}

struct Acquiring<'a> {
    worker: &'a Rc<Worker>,
    target: &'a Target<'a>,
    priority: &'a Priority,
    tried: &'a TriedUpstreams,
}

impl Acquiring<'_> {
    fn select(&self, key: &RemotePoolKey, can_share: bool) -> Selection {
        let worker = self.worker;
        worker.remote_pool.select(
            key,
            &SelectionContext {
                usable_endpoints: self.priority.usable,
                identities: &self.priority.identities,
                max_connections: (MAX_CONNECTIONS / worker.shared.config.workers.max(1)).max(1),
                tried: &self.tried.remote,
                lost_gateways: &self.tried.lost_gateways,
                has_path: &|| worker.shared.has_path(&key.cluster),
                can_share,
                random: fastrand::u64(..),
            },
        )
    }

    fn opener(&self, key: &RemotePoolKey, avoid: Vec<String>) -> StreamOpener {
        StreamOpener::new(self.target, self.priority, key, avoid)
    }

    fn open_in_background(&self, key: &RemotePoolKey, avoid: Vec<String>) {
        let (opener, worker) = (self.opener(key, avoid), Rc::clone(self.worker));
        tokio::task::spawn_local(async move {
            let _ = opener.open_pooled(&worker).await;
        });
    }

    /// Returns a connection that no other request uses. `None`: the request shares one.
    async fn own_connection(
        &self,
        key: &RemotePoolKey,
        can_share: bool,
    ) -> Result<Option<Rc<RemoteConnection>>, ConnectError> {
        let selection = self.select(key, can_share);
        match (selection.connection, selection.open_avoiding) {
            (None, Some(avoid)) if !can_share => self.opener(key, avoid).open_pooled(self.worker).await.map(Some),
            (connection, avoid) => {
                avoid.into_iter().for_each(|avoid| self.open_in_background(key, avoid));
                Ok(connection)
            }
        }
    }

    async fn shared_connection(&self, key: &RemotePoolKey) -> Result<Rc<RemoteConnection>, ConnectError> {
        loop {
            let selection = self.select(key, false);
            match (selection.connection, selection.open_avoiding) {
                (Some(connection), avoid) => {
                    avoid.into_iter().for_each(|avoid| self.open_in_background(key, avoid));
                    return Ok(connection);
                }
                (None, Some(avoid)) => return self.opener(key, avoid).open_pooled(self.worker).await,
                (None, None) => {
                    self.worker.remote_pool.wait_for_opening(key).await.map_err(ConnectError::SharedAttempt)?;
                }
            }
        }
    }
}
