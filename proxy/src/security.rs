//! Decides at the destination who may call this workload: at a sidecar's inbound side and at an ingress.
//!
//! ```text
//! certificate, PeerAuthentication ─► path ─► CUSTOM ─► JWT ─► DENY ─► ALLOW ─► Permit
//!                 ▲                                                              │
//!                 └───────────── review, when policies or trust change ──────────┘
//! ```
//! Behind a waypoint, the steps from CUSTOM to ALLOW run once for each stage of the port. Scripts may run before and behind
//! JWT, as [`Extensions`].
//!
//! Whatever passes holds a [`Permit`] for as long as it is open, also if no policy selects the workload yet.

mod arrival;
mod checks;
mod client;
mod closing;
mod denial;
mod ext_authz;
mod extensions;
mod fence;
mod filters;
pub(crate) mod jwks;
mod jwt;
mod open_calls;
mod permit;
pub(crate) mod refusal_reason;
mod report;
mod trailers;

use std::rc::Rc;

use isthmus_http::Request;
use isthmus_mesh::single_active::Access;

pub(crate) use self::{
    arrival::Arrival,
    client::{Client, Proof},
    denial::{Denial, Reason},
    ext_authz::ResponseHeaders,
    extensions::Extensions,
    filters::{ask, normalize},
    jwt::denial as jwt_denial,
    permit::Permit,
    trailers::without_fields,
};
use self::{
    checks::{Checks, Passed},
    open_calls::Subject,
    report::Report,
};
use crate::{telemetry::Record, worker::Worker};

/// Reviews the open calls of a worker whenever policies, trust or the gates of single-active services change.
pub(crate) async fn review_on_changes(worker: Rc<Worker>) {
    isthmus_http::task::spawn(closing::follow_gates(Rc::clone(&worker)));
    open_calls::review_on_changes(worker).await;
}

/// Admits a connection that carries requests, by its certificate and the mTLS mode.
pub(crate) fn admit_http_connection(worker: &Rc<Worker>, arrival: Arrival) -> Result<Permit, Reason> {
    let passed = Passed::new(arrival.check_peer(worker)?);
    if fence::pass(worker, &arrival) != Access::Open {
        // The connection is only answered with refusals, and a switchover need not wait for it.
        arrival.client.passes.borrow_mut().clear();
        return Err(Reason::NotActive);
    }
    Ok(Permit::new(worker, arrival, Subject::HttpConnection, passed, Rc::default()))
}

/// Admits a request, and changes it as the policies say. The decisions go into the record.
pub(crate) async fn admit_request(
    worker: &Rc<Worker>,
    arrival: Arrival,
    request: &mut Request,
    record: &Record,
    extensions: Option<&mut dyn Extensions>,
) -> Result<Permit, Box<Denial>> {
    let report = Report::new(worker, &arrival, record);
    let deny = |denial: Box<Denial>| {
        report.denial(&denial.details);
        denial
    };
    let policies = arrival
        .check_peer(worker)
        .map_err(|reason| deny(Box::new(Denial::forbidden(&request.head, reason.details()))))?;
    let (mut passed, mut head) = (Passed::new(policies), Rc::clone(&request.head));
    if !passed.policies.passes_all() {
        let checks = Checks { worker, arrival: &arrival, report: Some(&report) };
        head = Box::pin(checks.request(&mut passed, request, record, extensions)).await.map_err(deny)?;
    }
    let decisions = report.decisions;
    let permit = Permit::new(worker, arrival, Subject::Request(head.into()), passed, decisions);
    permit.guard_request(request);
    Ok(permit)
}

/// Admits a TCP connection. `None`: it is denied, and the record says why.
pub(crate) async fn admit_tcp(worker: &Rc<Worker>, arrival: Arrival, record: &Record) -> Option<Permit> {
    let report = Report::new(worker, &arrival, record);
    let mut passed = Passed::new(arrival.check_peer(worker).map_err(|reason| report.denial(reason.details())).ok()?);
    if passed.policies.engines().any(|engine| !engine.is_empty()) || arrival.refuses_tcp(&passed.policies) {
        let checks = Checks { worker, arrival: &arrival, report: Some(&report) };
        Box::pin(checks.tcp(&mut passed)).await.map_err(|details| report.denial(&details)).ok()?;
    }
    // This comes last, because the gate may close while an authorizer is asked.
    if fence::pass(worker, &arrival) != Access::Open {
        // A denied connection lingers, and a switchover need not wait for it.
        arrival.client.passes.borrow_mut().clear();
        report.denial(Reason::NotActive.details());
        return None;
    }
    let decisions = report.decisions;
    Some(Permit::new(worker, arrival, Subject::Tcp, passed, decisions))
}

/// Returns true if a connection is for a single-active service that this cluster may not serve now.
pub(crate) fn is_fenced(worker: &Worker, arrival: &Arrival) -> bool {
    let access = fence::pass(worker, arrival);
    // It is not admitted yet, so nothing would end it for a switchover that waits.
    arrival.client.passes.borrow_mut().clear();
    access != Access::Open
}

/// Returns true if a request on an admitted connection is for a single-active service whose gate has closed since.
pub(crate) fn has_closed(worker: &Worker, client: &Client) -> bool {
    let passes = client.passes.borrow();
    passes.keys().any(|service| worker.shared.gates.access(service).is_some_and(|(access, _)| access != Access::Open))
}

/// Returns true if the rules would deny a TCP connection, whatever an authorizer says. Nothing is recorded.
pub(crate) fn would_deny_tcp(worker: &Worker, arrival: &Arrival) -> bool {
    let checked = arrival.check_peer(worker);
    checked.is_ok_and(|policies| {
        let attributes = arrival.attributes(worker, &policies);
        arrival.refuses_tcp(&policies)
            || policies.engines().any(|engine| !engine.decide(&attributes).verdict.is_allowed())
    })
}

/// Returns true if a TCP connection would be admitted without asking an authorizer. Nothing is recorded.
pub(crate) fn would_admit_tcp(worker: &Worker, arrival: &Arrival) -> bool {
    arrival.check_peer(worker).is_ok_and(|policies| {
        let attributes = arrival.attributes(worker, &policies);
        !arrival.refuses_tcp(&policies)
            && policies.engines().all(|engine| {
                engine.providers(&attributes).is_empty() && engine.decide(&attributes).verdict.is_allowed()
            })
    })
}
