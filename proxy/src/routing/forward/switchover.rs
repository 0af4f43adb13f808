//! Carries a new TCP connection or a request over a switchover of its service.

use std::{
    pin::pin,
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use isthmus_http::{Request, Version};
use isthmus_mesh::{name::ServiceName, request::response_flag::ResponseFlag};

use super::{
    Outcome, OutgoingRequest, Target, send,
    tcp::{self, OpenedStream, Opening},
};
use crate::{
    protocol::body::held::HeldBody,
    snapshot::ServiceState,
    worker::{
        Worker,
        gates::{Gates, MAX_OPENING},
    },
};

/// The time between the attempts of a released request while its server is still closed.
const OPENING_PAUSE: Duration = Duration::from_millis(200);

/// Returns true if calls to the target wait during a switchover.
pub(super) fn is_held(worker: &Worker, target: &Target<'_>) -> bool {
    // A call to one pod has nowhere else to go, and nobody waits for a mirrored copy.
    worker.shared.gates.has(&target.state.service.name) && target.state.pinned.is_none() && !target.is_mirror
}

/// Opens a stream. During a switchover the connection waits, and then goes to the cluster that is active.
pub(crate) async fn open(
    worker: &Rc<Worker>,
    target: &Target<'_>,
    opening: Opening<'_>,
) -> Result<OpenedStream, (ResponseFlag, String)> {
    if !is_held(worker, target) {
        return tcp::open(worker, target, opening).await;
    }
    let gates = &worker.shared.gates;
    let service = &target.state.service.name;
    let mut has_waited = false;
    loop {
        has_waited |= gates.hold(service).await;
        let term = gates.term(service);
        let current = current_state(worker, target, has_waited);
        let released = current.as_ref().map(|state| Box::new(target.with_state(state)));
        let opened = Box::pin(tcp::open(worker, released.as_deref().unwrap_or(target), opening)).await;
        // The old cluster closes before this proxy learns why. No byte of the client has been sent yet.
        if opened.is_ok() || !gates.leaves_term(service, term).await {
            // The serving side lets a connection wait too, if a switchover is taken back.
            let was_held = has_waited || gates.term(service) != term;
            return opened.map(|opened| OpenedStream { was_held, ..opened });
        }
        has_waited = true;
    }
}

/// Sends a request. During a switchover it waits, and then goes to the cluster that is active.
pub(super) async fn forward(worker: &Rc<Worker>, target: &Target<'_>, mut request: Request) -> Outcome {
    let gates = &worker.shared.gates;
    let service = &target.state.service.name;
    // A client of HTTP/2 cancels a request by a frame, which arrives without its body being read.
    let is_http1 = request.head.version != Version::Http2 && !request.head.may_switch();
    let mut released_at = None;
    if gates.is_switching(service) {
        let hold = pin!(gates.hold(service));
        if is_http1 {
            let Some(body) = HeldBody::read_ahead(request.body, &request.exchange, hold).await else {
                return Outcome::failed(ResponseFlag::NoHealthyUpstream, abandoned(service));
            };
            request.body = body;
        } else {
            hold.await;
        }
        released_at = Some(Instant::now());
    }
    let request = OutgoingRequest::from(request);
    loop {
        if let Some(reason) = released_at.and_then(|_| obstacle(gates, service, &request)) {
            return Outcome::failed(ResponseFlag::NoHealthyUpstream, reason);
        }
        let term = gates.term(service);
        let current = current_state(worker, target, released_at.is_some());
        let released = current.as_ref().map(|state| target.with_state(state));
        let outcome = send(worker, released.as_ref().unwrap_or(target), &request).await;
        if !outcome.is_undelivered {
            return outcome;
        }
        if released_at.is_some_and(|at| at.elapsed() < MAX_OPENING) && !gates.is_switching(service) {
            // This proxy may have learnt of the release before the proxies of the server.
            tokio::time::sleep(OPENING_PAUSE).await;
        } else if gates.is_switching(service) || gates.leaves_term(service, term).await {
            // The old cluster closes before this proxy learns why.
            gates.hold(service).await;
            released_at = Some(Instant::now());
        } else {
            return outcome;
        }
    }
}

/// Returns why a request that has waited is not sent.
fn obstacle(gates: &Gates, service: &ServiceName, request: &OutgoingRequest) -> Option<String> {
    if gates.is_switching(service) {
        return Some(format!("the switchover of {service} is unfinished; `isthmus status` says what it waits for"));
    }
    // A client that has given up repeats its write on another connection. A client that still reads gets this error.
    request.exchange.is_half_closed().then(|| abandoned(service))
}

fn abandoned(service: &ServiceName) -> String {
    format!("the request is not delivered, because its client closed during a switchover of {service}")
}

/// Returns the state of the service after a wait, in which its active cluster may have changed.
fn current_state(worker: &Worker, target: &Target<'_>, has_waited: bool) -> Option<Arc<ServiceState>> {
    has_waited.then(|| worker.shared.snapshot.load().routable(&target.state.service.name)).flatten()
}
