//! One attempt at an endpoint of a remote cluster, over an inner connection through the gateways.

use std::{
    pin::{Pin, pin},
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use isthmus_http::{RequestHead, Version};
use isthmus_mesh::{name::ClusterName, request::response_flag::ResponseFlag};
use isthmus_wire::tunnel::{Accept, Reason};

use super::{
    Candidates, Hop, Outcome, OutgoingRequest, PriorityOrder, Silence, Target, TriedUpstreams, acquire,
    attempt_error::{AttemptError, AttemptResult},
    debug_log,
    external::speaks_http2,
    offers::Mark,
};
use crate::{
    protocol::mesh_headers::NOT_OFFERED,
    upstream::{
        connect::ConnectError,
        path::PathState,
        pool::remote::{RemoteConnection, RequestGuard},
    },
    worker::Worker,
};

/// How much later than a broken connection the path update may arrive that names its cause, a dead gateway.
const PATH_UPDATE_DELAY: Duration = Duration::from_millis(50);

/// Returns true if the other sidecar has to send a request that arrives over HTTP/2 to its application over HTTP/1.1: if
/// the client did, or if it has negotiated HTTP/2 with an ingress, which says nothing about the application.
pub(super) fn is_translated(worker: &Worker, target: &Target<'_>, head: &RequestHead) -> bool {
    let is_understood = worker.shared.config.ingress.is_none() || speaks_http2(worker, target, head);
    head.version != Version::Http2 || !is_understood
}

/// An attempt that has its connection.
pub(super) struct RemoteAttempt<'a> {
    pub(super) worker: &'a Worker,
    pub(super) target: &'a Target<'a>,
    pub(super) cluster: &'a ClusterName,
    pub(super) connection: Rc<RemoteConnection>,
    guard: RequestGuard,
    /// When it got the connection, if the request is traced.
    connected_at: Option<Instant>,
}

impl<'a> RemoteAttempt<'a> {
    /// Finds a connection, unless the path is silent and `order` has an alternative.
    pub(super) async fn connect(
        worker: &'a Rc<Worker>,
        candidates: &Candidates<'a>,
        cluster: &'a ClusterName,
        tried: &mut TriedUpstreams,
        order: &PriorityOrder<'_>,
        request: &OutgoingRequest,
    ) -> Result<Self, AttemptError> {
        let head = &*request.head;
        let target = candidates.target;
        let began = Instant::now();
        let acquired = {
            let acquiring = pin!(acquire::connection(worker, candidates, cluster, tried, order, request));
            tokio::select! {
                biased;
                acquired = target.pending(head, acquiring) => acquired?,
                reason = order.wait_to_leave(cluster) => Err(reason),
            }
        };
        let error = match acquired {
            Ok(None) => return Err(AttemptError::no_endpoint()),
            Ok(Some(connection)) => {
                // Nothing was sent yet, so the request can still leave a silent connection for another priority.
                let leaves = connection.is_silent().then(|| order.reason_to_leave(cluster, connection.path.state()));
                let Some(reason) = leaves.flatten() else {
                    target.hops.record(|| present_gateway_hop(cluster, &connection).with_duration_since(began));
                    tried.remote.push(Arc::clone(&connection.endpoint_stats));
                    let guard = connection.start_request();
                    let connected_at = target.hops.is_enabled().then(Instant::now);
                    return Ok(Self { worker, target, cluster, connection, guard, connected_at });
                };
                reason
            }
            Err(error) => error,
        };
        let hop = || Hop::new("gateway", cluster.to_string(), "").with_duration_since(began).with_error(&error);
        target.hops.record(hop);
        debug_log::attempt_without_stream(target, cluster, &error);
        let silence = Silence::of(&error, began.elapsed(), target);
        let is_refused = matches!(error, ConnectError::Refused(_));
        let error = AttemptError {
            silence,
            is_refused,
            ..AttemptError::unsent(connect_flag(&error), format!("{cluster}: {error}"))
        };
        record_load(worker, target, cluster, Some(&error));
        Err(error)
    }

    /// Sends the request and waits for the response, whatever the state of the path.
    pub(super) async fn send(&self, request: &OutgoingRequest, mark: &Mark) -> AttemptResult {
        let Self { worker, target, cluster, connection, .. } = self;
        target.count_attempt(&connection.endpoint_stats.upstream);
        target.set_peer(&connection.peer);
        let traced = target.trace().map(|trace| {
            let rtt = worker.shared.path_updates.rtt(connection.path.gateway(), cluster);
            trace.start_remote_attempt(&request.head, cluster.as_str(), &connection.accept, rtt)
        });
        let head = traced.as_ref().unwrap_or(&request.head);
        let fields = mark.fields(&connection.peer, connection.is_multiplexed() && is_translated(worker, target, head));
        let sending = connection.send(head, fields.as_slice(), fields.body_of(request), &request.exchange);
        match target.within_per_try_timeout(sending).await? {
            Ok(response) => Ok((fields.unless_declined(response)?, Rc::clone(&connection.peer))),
            Err(error) => Err(self.classify_broken(error.into()).await),
        }
    }

    pub(super) fn path_state(&self) -> PathState {
        self.connection.path.state()
    }

    /// Completes when the path of the connection is in this state or a worse one.
    pub(super) async fn path_becomes(&self, state: PathState) {
        self.worker.shared.path_updates.wait_until(|| self.path_state() >= state).await;
    }

    /// Waits for the response until the tunnel is closed.
    pub(super) async fn unless_lost(&self, sending: Pin<&mut dyn Future<Output = AttemptResult>>) -> AttemptResult {
        tokio::select! {
            biased;
            result = sending => result,
            () = self.path_becomes(PathState::Lost) => Err(self.path_lost_error()),
        }
    }

    /// Counts the result for the health of the path.
    pub(super) fn finish(self, result: AttemptResult, tried: &mut TriedUpstreams) -> Result<Outcome, AttemptError> {
        let error = result.as_ref().err();
        self.record_hop(error.map(|error| error.detail.as_str()));
        let is_path_lost = error.is_some_and(|error| error.path_lost);
        let is_path_silent = error.is_some() && self.path_state() >= PathState::Overdue;
        let Self { worker, target, cluster, connection, guard, .. } = self;
        debug_log::attempt(target, cluster, &connection.endpoint_stats.upstream, &result);
        record_load(worker, target, cluster, error);
        if is_path_lost {
            tried.lost_gateways.push(connection.accept.gateway.clone());
            worker.remote_pool.refresh();
        }
        let (response, peer) = result.map_err(|error| AttemptError { is_path_silent, ..error })?;
        if response.headers.contains(NOT_OFFERED) {
            // The service has changed since the connection was opened. The next one leads to an endpoint of today.
            worker.remote_pool.release_endpoint(target.remote_service(), &connection.endpoint_stats);
        }
        Ok(Outcome::success(response, peer, Arc::clone(&connection.endpoint_stats.upstream), Box::new(guard)))
    }

    /// Logs that a hedge was answered first.
    pub(super) fn log_cancelled(&self) {
        debug_log::attempt_with_result(
            self.target,
            self.cluster,
            &self.connection.endpoint_stats.upstream,
            "cancelled",
        );
    }

    fn record_hop(&self, error: Option<&str>) {
        if let Some(connected_at) = self.connected_at {
            self.target.hops.record(|| {
                endpoint_hop(&self.connection)
                    .with_destination(self.target.remote_service(), self.target.remote_port())
                    .with_duration_since(connected_at)
                    .with_result(error)
            });
        }
    }

    /// Tells a connection that broke with its path from one that broke alone. If a gateway died, the path update
    /// arrives with the error or within [`PATH_UPDATE_DELAY`].
    async fn classify_broken(&self, error: AttemptError) -> AttemptError {
        if !error.is_sent || error.flag != ResponseFlag::UpstreamConnectionTermination {
            return error;
        }
        match tokio::time::timeout(PATH_UPDATE_DELAY, self.path_becomes(PathState::Suspect)).await {
            Ok(()) => self.path_lost_error(),
            Err(_) => error,
        }
    }

    fn path_lost_error(&self) -> AttemptError {
        let Accept { local_gateway, gateway, .. } = &self.connection.accept;
        let cluster = self.cluster;
        AttemptError::path_lost(format!(
            "the path to {cluster} through {local_gateway} and {gateway} was lost before the response"
        ))
    }
}

/// Counts an attempt for the load report.
fn record_load(worker: &Worker, target: &Target<'_>, cluster: &ClusterName, error: Option<&AttemptError>) {
    worker.shared.record_load(cluster, |stats| match error {
        _ if target.is_mirror => {}
        None => stats.succeeded += 1,
        // A decline has crossed the path both ways.
        Some(error) if error.declined.is_some() => stats.succeeded += 1,
        Some(error) if error.is_client_gone() || error.is_diverted() => {}
        Some(error) if error.flag == ResponseFlag::UpstreamRequestTimeout => stats.unanswered += 1,
        Some(_) => stats.failed += 1,
    });
}

fn connect_flag(error: &ConnectError) -> ResponseFlag {
    match error {
        ConnectError::Timeout { .. } | ConnectError::HandshakeTimeout { .. } => ResponseFlag::UpstreamRequestTimeout,
        ConnectError::Refused(refuse) if refuse.reason() == Reason::Overloaded => ResponseFlag::UpstreamOverflow,
        _ => ResponseFlag::UpstreamConnectionFailure,
    }
}

/// Describes the leg that a pooled connection has now.
fn present_gateway_hop(cluster: &ClusterName, connection: &RemoteConnection) -> Hop {
    let Some(moved) = connection.path.last_move() else { return gateway_hop(cluster, &connection.accept) };
    let carrier = if moved.is_lane { "a lane of tunnel" } else { "tunnel" };
    hop_by(cluster, &moved.accept, &format!("{carrier} {} (moved: {})", moved.accept.tunnel, moved.reason))
}

pub(super) fn gateway_hop(cluster: &ClusterName, accept: &Accept) -> Hop {
    hop_by(cluster, accept, &format!("tunnel {}", accept.tunnel))
}

fn hop_by(cluster: &ClusterName, accept: &Accept, way: &str) -> Hop {
    let rtt = Duration::from_micros(accept.rtt_us);
    Hop::new(
        "gateway",
        format!("{} → {}", accept.local_gateway, accept.gateway),
        format!("{cluster} by {way}, round trip {rtt:?}"),
    )
    .with_identity(&accept.gateway_identity)
    .with_link(cluster, accept.rtt_us)
}

fn endpoint_hop(connection: &RemoteConnection) -> Hop {
    let accept = &connection.accept;
    Hop::new("endpoint", accept.endpoint_id.clone(), format!("in {}", accept.zone))
        .with_identity(connection.peer.labels().principal())
}
