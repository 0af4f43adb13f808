//! Forwards a request to an endpoint of its service: priority by priority, endpoint by endpoint, until one responds or
//! a further attempt is not allowed.
//!
//! | module | purpose |
//! | --- | --- |
//! | `attempts` | the loop over priorities and endpoints, with its retry rules |
//! | `local`, `remote` | one attempt at a local endpoint, or at a remote one through the gateways |
//! | `plain` | sending without mTLS, to the application and to hosts outside the mesh |
//! | `open_stream` | opens inner connections through a local gateway |
//! | `prewarm`, `wait_for_path` | a connection to the fallback cluster; a short wait if no cluster can be reached |
//! | `attempt_error`, `outcome`, `refusal` | what failed, the result, and its text |
//! | `hop` | the steps that `isthmus trace` prints |

mod attempt_error;
mod attempts;
mod hop;
mod local;
mod open_stream;
mod outcome;
mod plain;
mod prewarm;
mod refusal;
mod remote;
mod wait_for_path;

use std::{rc::Rc, sync::Arc, time::Duration};

use isthmus_core::{
    name::{ClusterName, HostScope},
    request::{outlier::RequestResult, response_flag::ResponseFlag},
};
use isthmus_http::{Exchange, Request, RequestHead};

use self::{
    attempt_error::{AttemptError, AttemptResult},
    attempts::Attempts,
};
pub(crate) use self::{
    hop::{Hop, HopRecorder},
    local::connect_to_endpoint,
    open_stream::StreamOpener,
    outcome::Outcome,
    plain::send_plain,
    refusal::{RateLimited, format_rate, is_failed_over, no_usable_endpoint},
    remote::ORIGINAL_PROTOCOL,
};
use crate::{
    body::replay::ReplayableBody,
    clock::now,
    snapshot::{Priorities, ServiceState},
    telemetry::{details::Details, sampling::Trace},
    upstream::{
        cluster::Call,
        endpoint_stats::EndpointStats,
        pool::{
            Peer,
            remote::{Protocol, RemotePoolKey},
        },
    },
    worker::Worker,
};

/// A request on its way to an upstream. Attempts share it.
pub(crate) struct OutgoingRequest {
    pub(crate) head: Rc<RequestHead>,
    pub(crate) body: ReplayableBody,
    pub(crate) exchange: Exchange,
}

impl From<Request> for OutgoingRequest {
    fn from(Request { head, body, exchange }: Request) -> Self {
        Self { head, body: ReplayableBody::new(body), exchange }
    }
}

/// Where a request goes after routing, and with which limits.
pub(crate) struct Target<'a> {
    pub(crate) state: &'a Arc<ServiceState>,
    pub(crate) scope: HostScope,
    pub(crate) subset: Option<&'a str>,
    pub(crate) port: u16,
    /// Retries after the first attempt that sent something.
    pub(crate) retries: u32,
    pub(crate) per_try_timeout: Option<Duration>,
    /// When the route's timeout expires, by [`now`].
    pub(crate) deadline: Option<Duration>,
    /// What the record of a request learns of its attempts.
    pub(crate) details: Option<&'a Details>,
    pub(crate) hops: &'a HopRecorder,
}

impl<'a> Target<'a> {
    /// Returns the target of a connection that carries one stream: without timeouts, and without retries once it is
    /// open.
    pub(super) fn connection(state: &'a Arc<ServiceState>, scope: HostScope, port: u16, hops: &'a HopRecorder) -> Self {
        let (subset, per_try_timeout, deadline) = (None, None, None);
        Self { state, scope, subset, port, retries: 0, per_try_timeout, deadline, details: None, hops }
    }

    /// Returns the priorities of the subset and scope. `None`: the subset does not exist.
    pub(super) fn priorities(&self) -> Option<&'a Priorities> {
        Some(self.state.priorities(self.subset)?.for_scope(self.scope))
    }

    fn count_attempt(&self, upstream: &Arc<str>) {
        self.details.inspect(|details| details.count_attempt(upstream));
    }

    /// Notes the workload that an attempt goes to, so that a request without a response counts for it too.
    fn set_peer(&self, peer: &Peer) {
        if let Some(details) = self.details {
            details.attempted_peer.replace(Some(peer.labels()));
        }
    }

    /// Returns the trace of a sampled request.
    fn trace(&self) -> Option<&'a Trace> {
        self.details?.trace.as_deref()
    }

    /// Returns the key under which its connections to a cluster are pooled.
    fn pool_key(&self, cluster: &ClusterName, protocol: Protocol) -> RemotePoolKey {
        RemotePoolKey {
            service: self.state.service.name.clone(),
            port: self.port,
            subset: self.subset.map(ToOwned::to_owned),
            cluster: cluster.clone(),
            protocol,
        }
    }

    /// Waits for an attempt as long as the route allows for one.
    async fn within_per_try_timeout<F: Future>(&self, attempt: F) -> Result<F::Output, AttemptError> {
        match self.per_try_timeout {
            None => Ok(attempt.await),
            Some(timeout) => tokio::time::timeout(timeout, attempt).await.map_err(|_| AttemptError::timed_out(timeout)),
        }
    }

    /// Feeds the result of an attempt to outlier detection. The endpoint is one of `total`, of which `ejected` returns
    /// the number that is ejected already.
    fn observe_outlier(
        &self,
        stats: &EndpointStats,
        total: usize,
        ejected: impl FnOnce() -> usize,
        result: &AttemptResult,
    ) {
        let result = match result {
            Ok((response, _)) if response.status.is_server_error() => RequestResult::Failure,
            Ok(_) => RequestResult::Success,
            Err(error) if error.is_stale_connection() || error.is_client_gone() => return,
            Err(_) => RequestResult::Failure,
        };
        let service = &self.state.service;
        if stats.observe(result, &service.policy.outlier_detection, total, ejected) {
            tracing::warn!(endpoint = %stats.upstream, service = %service.name, "endpoint ejected after consecutive failures");
        }
    }
}

/// Sends a request to a service.
pub(crate) async fn forward(worker: &Rc<Worker>, target: &Target<'_>, request: Request) -> Outcome {
    let Some(priorities) = target.priorities() else {
        return Outcome::failed(ResponseFlag::NoHealthyUpstream, "no such subset".into());
    };
    let Some(chosen) = priorities.list.choose(fastrand::u64(..)) else {
        target.state.record_refusal();
        return Outcome::failed(ResponseFlag::NoHealthyUpstream, no_usable_endpoint(target, &priorities.list));
    };
    target.state.retry_budget.lock().deposit(now());
    let mut attempts = Attempts::new(request.into(), Call::request(worker.number, target.deadline));
    if let Some(outcome) = attempts.try_priorities(worker, target, priorities, chosen).await {
        prewarm::open_fallback_connection(worker, target, priorities, chosen);
        return outcome;
    }
    if attempts.is_open()
        && wait_for_path::path_recovers(worker, &priorities.list).await
        && let Some(outcome) = attempts.try_priorities(worker, target, priorities, chosen).await
    {
        return outcome;
    }
    attempts.into_failure(target)
}
