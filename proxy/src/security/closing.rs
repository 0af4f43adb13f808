//! Terminates the calls to single-active services that this cluster may not serve any more.
//!
//! In a planned switchover, HTTP connections get a moment. Open requests can finish, and new requests get a refusal on
//! which their sidecar holds them. After a reset, no client could know whether its request had been executed.

use std::{collections::BTreeMap, rc::Rc, time::Duration};

use isthmus_mesh::{internal::close_reason::CloseReason, name::ServiceName, single_active::Access};
use tokio::time::Instant;

use super::{
    fence,
    open_calls::{OpenCall, Subject, open_calls},
};
use crate::worker::Worker;

/// How long an idle HTTP connection stays. Within this time, the sidecars of other clusters learn of the switchover.
const IDLE_GRACE: Duration = Duration::from_secs(1);
/// How long an open request may go on.
const REQUEST_GRACE: Duration = Duration::from_secs(3);
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

pub(super) async fn follow_gates(worker: Rc<Worker>) {
    let mut changes = worker.shared.gates.changes();
    let mut closing_since = BTreeMap::new();
    loop {
        closing_since = close_calls(&worker, &closing_since);
        tokio::select! {
            Ok(()) = changes.changed() => {}
            () = tokio::time::sleep(CHECK_INTERVAL), if !closing_since.is_empty() => {}
            () = worker.shared.drain.closed() => return,
        }
    }
}

/// Terminates the calls whose time is over. Returns the services whose calls go on, with the start of their grace.
fn close_calls(worker: &Worker, earlier: &BTreeMap<ServiceName, Instant>) -> BTreeMap<ServiceName, Instant> {
    let closed: Vec<_> =
        open_calls(worker).filter(|call| fence::pass(worker, &call.arrival) == Access::Closed).collect();
    let has_requests = closed.iter().any(|call| matches!(call.subject, Subject::Request(_)));
    let grace = if has_requests { REQUEST_GRACE } else { IDLE_GRACE };
    let now = Instant::now();
    let mut closing_since = BTreeMap::new();
    for call in closed {
        let since = |service: ServiceName| (earlier.get(&service).copied().unwrap_or(now), service);
        match planned_service(worker, &call).map(since) {
            Some((since, service)) if now < since + grace => drop(closing_since.insert(service, since)),
            _ => call.terminate(CloseReason::NotActive),
        }
    }
    closing_since
}

/// Returns the service of an HTTP call that only a planned switchover closes.
fn planned_service(worker: &Worker, call: &OpenCall) -> Option<ServiceName> {
    if matches!(call.subject, Subject::Tcp) {
        return None;
    }
    let gates = &worker.shared.gates;
    let passes = call.arrival.client.passes.borrow();
    let mut closed =
        passes.keys().filter(|service| gates.access(service).is_some_and(|(access, _)| access == Access::Closed));
    let first = closed.next().filter(|service| gates.is_handing_over(service))?;
    closed.all(|service| gates.is_handing_over(service)).then(|| first.clone())
}
