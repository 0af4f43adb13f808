//! Requests of the application: finds the service, selects a route, forwards the request and records it.

pub(crate) mod forward;
mod passthrough;
mod route;
pub(crate) mod stream;

use std::{borrow::Cow, rc::Rc, sync::Arc, time::Instant};

use isthmus_core::{
    name::{HostScope, ServiceName},
    request::response_flag::ResponseFlag,
};
use isthmus_http::{Body, Exchange, Headers, Refusal, Request, RequestHead, Response, Target as RequestTarget};

pub(crate) use self::passthrough::{StaticUpstream, is_mesh_host};
use self::{
    forward::{HopRecorder, ORIGINAL_PROTOCOL, Outcome, Target},
    route::select_route,
};
use crate::{
    body::count_if_unknown,
    clock::now,
    response::{Measurement, Pending, error_response, record_at_end, refuse_request, unknown_peer},
    snapshot::ServiceState,
    telemetry::{
        DestinationService, Record, Reporter,
        details::{Details, Downstream},
        head::{self, Head},
        sampling::Trace,
    },
    worker::Worker,
};

/// How a client reached the sidecar.
pub(crate) enum ClientEntry {
    /// By the explicit proxy: the request names its target.
    ExplicitProxy,
    /// By the address of a service, with port and scope. The request goes there, even if its host is another.
    Service(ServiceName, u16, HostScope),
    /// By a listener with a fixed upstream.
    Static(StaticUpstream),
}

/// What the record needs of a request, taken before the request is forwarded.
struct RequestInfo {
    head: Head,
    protocol: &'static str,
    received: u64,
    measurement: Measurement,
    downstream: Option<Rc<Downstream>>,
    trace: Option<Rc<Trace>>,
}

impl RequestInfo {
    fn new(request: &Request) -> Self {
        let headers = &request.head.headers;
        let (protocol, received) = (head::protocol(headers), head::content_length(headers));
        let measurement = Measurement { began: Instant::now(), received: None };
        Self { head: Head::new(&request.head), protocol, received, measurement, downstream: None, trace: None }
    }

    /// Returns the record of a request that has no response yet.
    fn record(
        self,
        worker: &Worker,
        destination_service: &Arc<DestinationService>,
        upstream: &Arc<str>,
    ) -> (Record, Measurement) {
        let peers = [Arc::clone(&worker.shared.workload_labels), unknown_peer(worker)];
        let mut record = Record::new(Reporter::Source, peers, Arc::clone(destination_service), Arc::clone(upstream));
        (record.details.downstream, record.details.trace) = (self.downstream, self.trace);
        (record.with_request(self.head, self.protocol, self.received), self.measurement)
    }
}

/// Serves one request of the application.
pub(crate) async fn serve(
    worker: Rc<Worker>,
    entry: Rc<ClientEntry>,
    downstream: Rc<Downstream>,
    mut request: Request,
) -> Response {
    if request.head.headers.contains(ORIGINAL_PROTOCOL) {
        // Only sidecars say this.
        Rc::make_mut(&mut request.head).headers.remove(ORIGINAL_PROTOCOL);
    }
    let trace = worker.telemetry.borrow_mut().log.start(Reporter::Source, &mut request.head);
    let mut info = RequestInfo { downstream: Some(downstream), trace, ..RequestInfo::new(&request) };
    (request.body, info.measurement.received) = count_if_unknown(request.body, info.protocol);
    if let ClientEntry::Static(upstream) = &*entry {
        return passthrough::to_address(&worker, info, (upstream, &worker.shared.passthrough), request).await;
    }
    let (host, port) = split_authority(info.head.authority());
    let service = requested_service(&worker, &entry, host, port);
    if matches!(*entry, ClientEntry::ExplicitProxy) {
        to_origin_form(&mut request);
    }
    let Some((state, scope, port)) = service else {
        let host = host.to_owned();
        return passthrough::to_host(&worker, info, host, port, request).await;
    };
    let (mut record, measurement) = info.record(&worker, state.destination_service(scope), &worker.shared.no_upstream);
    let pending = Pending::new(&worker, &record, measurement.began);
    let routed = route_request(&worker, &state, scope, port, request, (&HopRecorder::default(), &record.details)).await;
    pending.answered();
    if let Some(destination) = &routed.destination {
        record.destination_service = Arc::clone(destination.destination_service(scope));
    }
    (record.route, record.upstream) = (routed.route, Arc::clone(&routed.outcome.upstream));
    respond(&worker, measurement, record, routed.outcome)
}

/// Converts the request of a client that uses the explicit proxy: the target becomes a path, and its authority the field
/// `Host` (RFC 9112, 3.2.2). Requests to the address of a service keep their target, because the application may be a proxy
/// itself.
fn to_origin_form(request: &mut Request) {
    let Some(authority) = request.head.target.authority() else { return };
    let mut headers = Headers::new();
    headers.append("Host", authority.as_bytes());
    let others = request.head.headers.iter().filter(|(name, _)| !name.eq_ignore_ascii_case(b"host"));
    others.for_each(|(name, value)| headers.append_bytes(name, value));
    let target = RequestTarget::new(request.head.target.path_and_query());
    request.head =
        Rc::new(RequestHead { target, headers, method: request.head.method.clone(), scheme: None, ..*request.head });
}

/// Returns the service that a client requests, with scope and port.
fn requested_service(
    worker: &Worker,
    entry: &ClientEntry,
    host: &str,
    port: Option<u16>,
) -> Option<(Arc<ServiceState>, HostScope, u16)> {
    let snapshot = worker.shared.snapshot.load();
    match entry {
        ClientEntry::Service(name, port, scope) => Some((snapshot.service(name)?, *scope, *port)),
        _ => snapshot.service_by_host(host).map(|(state, scope)| (state, scope, port.unwrap_or(80))),
    }
}

/// The result of routing and forwarding a request.
pub(crate) struct RouteOutcome {
    pub(crate) outcome: Outcome,
    /// The route's name in the access log.
    pub(crate) route: Cow<'static, str>,
    /// The service that the route led to, if it is another one.
    destination: Option<Arc<ServiceState>>,
}

impl RouteOutcome {
    fn failed(flag: ResponseFlag, detail: String) -> Self {
        Self { outcome: Outcome::failed(flag, detail), route: Cow::Borrowed(""), destination: None }
    }
}

/// Routes a request by the service's rules and forwards it.
pub(crate) async fn route_request(
    worker: &Rc<Worker>,
    state: &Arc<ServiceState>,
    requested_scope: HostScope,
    port: u16,
    request: Request,
    (hops, details): (&HopRecorder, &Details),
) -> RouteOutcome {
    let selected = match select_route(worker, state, port, &request.head) {
        Ok(selected) => selected,
        Err((flag, detail)) => return RouteOutcome::failed(flag, detail),
    };
    details.port.set(selected.port);
    if let Some(subset) = selected.subset {
        details.subset.get_or_init(|| subset.into());
    }
    let target = Target {
        state: selected.destination.as_ref().unwrap_or(state),
        scope: state.effective_scope(requested_scope),
        subset: selected.subset,
        port: selected.port,
        retries: selected.retries,
        per_try_timeout: selected.per_try_timeout,
        deadline: selected.timeout.map(|timeout| now() + timeout),
        details: Some(details),
        hops,
    };
    let forwarding = forward::forward(worker, &target, request);
    let outcome = match selected.timeout {
        None => forwarding.await,
        Some(timeout) => match tokio::time::timeout(timeout, forwarding).await {
            Ok(outcome) => outcome,
            Err(_) => {
                let detail = format!("route {} has a timeout of {timeout:?}", selected.name);
                let failed = RouteOutcome::failed(ResponseFlag::UpstreamRequestTimeout, detail);
                return RouteOutcome { route: selected.name, ..failed };
            }
        },
    };
    RouteOutcome { outcome, route: selected.name, destination: selected.destination }
}

/// Returns the response to a CONNECT request that cannot be served, and records it.
pub(crate) fn refuse_connect(
    worker: &Rc<Worker>,
    head: &Rc<RequestHead>,
    flag: ResponseFlag,
    detail: &str,
) -> Response {
    let request = Request { head: Rc::clone(head), body: Body::empty(), exchange: Exchange::default() };
    let info = RequestInfo::new(&request);
    let (record, measurement) = info.record(worker, &worker.shared.passthrough, &worker.shared.no_upstream);
    respond(worker, measurement, record, Outcome::failed(flag, detail.to_owned()))
}

/// Returns the response to a request that cannot be read, and records it.
pub(crate) fn refuse(worker: &Worker, downstream: &Rc<Downstream>, refusal: &Refusal) -> Response {
    let peers = [Arc::clone(&worker.shared.workload_labels), unknown_peer(worker)];
    let (service, upstream) = (Arc::clone(&worker.shared.passthrough), Arc::clone(&worker.shared.no_upstream));
    let mut record = Record::new(Reporter::Source, peers, service, upstream);
    record.details.downstream = Some(Rc::clone(downstream));
    refuse_request(worker, record, refusal)
}

/// Returns the upstream's response, or an error response of the sidecar if there is none.
fn respond(worker: &Rc<Worker>, measurement: Measurement, mut record: Record, outcome: Outcome) -> Response {
    let Outcome { response, detail, reset, peer, guard, pending_status, .. } = outcome;
    if let Some(peer) = &peer {
        record.destination = peer.labels();
        record.details.upstream.clone_from(&peer.upstream);
    } else if let Some(attempted) = record.details.attempted_peer.take() {
        record.destination = attempted;
    }
    let response = match response {
        Ok(response) => {
            record.code = response.status.as_u16();
            response
        }
        Err(flag) => Response { reset, ..error_response(&mut record, flag, &detail) },
    };
    record_at_end(worker, measurement, record, response, (guard, pending_status))
}

/// Splits `host[:port]`. An IPv6 host stands in brackets.
pub(crate) fn split_authority(text: &str) -> (&str, Option<u16>) {
    match text.rsplit_once(':') {
        Some((host, port)) if !host.ends_with(':') && port.bytes().all(|byte| byte.is_ascii_digit()) => {
            (host, port.parse().ok())
        }
        _ => (text, None),
    }
}
