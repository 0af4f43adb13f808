//! Carries a new TCP connection over a switchover of its service.

use std::rc::Rc;

use isthmus_mesh::request::response_flag::ResponseFlag;

use super::{
    Target,
    tcp::{self, OpenedStream, Opening},
};
use crate::worker::Worker;

/// Opens a stream. During a switchover the connection waits, and then goes to the cluster that is active.
pub(crate) async fn open(
    worker: &Rc<Worker>,
    target: &Target<'_>,
    opening: Opening<'_>,
) -> Result<OpenedStream, (ResponseFlag, String)> {
    let gates = &worker.shared.gates;
    let service = &target.state.service.name;
    // A connection to one pod has nowhere else to go.
    if target.state.pinned.is_some() || !gates.has(service) {
        return tcp::open(worker, target, opening).await;
    }
    let mut has_waited = false;
    loop {
        has_waited |= gates.hold(service).await;
        let term = gates.term(service);
        let current = if has_waited { worker.shared.snapshot.load().routable(service) } else { None };
        let released = current.as_ref().map(|state| Box::new(target.with_state(state)));
        let opened = Box::pin(tcp::open(worker, released.as_deref().unwrap_or(target), opening)).await;
        // The old cluster closes before this proxy learns why. No byte of the client has been sent yet.
        if opened.is_ok() || !gates.leaves_term(service, term).await {
            return opened;
        }
        has_waited = true;
    }
}
