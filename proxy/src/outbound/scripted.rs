//! Requests of the application at a sidecar with Lua scripts, which run before routing and may name another service.
//!
//! The futures are boxed here, so that they take no room in the requests of a sidecar without scripts.

use std::{rc::Rc, sync::Arc, time::Instant};

use futures_util::future::LocalBoxFuture;
use isthmus_core::request::{filter::Chain, route::split_authority};
use isthmus_http::{Request, RequestHead, Response};

use super::serve_routed;
use crate::{
    filters::chain::{Earlier, Entry, Location, RequestScripts},
    protocol::response::Pending,
    routing::{
        forward::Outcome,
        route::{RequestInfo, Routing, SelectedRoute, destination::Called},
    },
    telemetry::head::{Head, authority},
    worker::Worker,
};

/// What the scripts have left of a request.
pub(super) struct Scripted {
    pub(super) earlier: Earlier,
    pub(super) has_other_host: bool,
}

/// Takes a request through the scripts. If one of them answers it, that answer becomes the denial in `info`.
#[inline(never)]
pub(super) fn run<'a>(
    worker: &'a Rc<Worker>,
    chain: &'a Arc<Chain>,
    routing: Routing<'a>,
    called: Called<'a>,
    info: &'a mut RequestInfo,
    request: &'a mut Request,
) -> LocalBoxFuture<'a, Scripted> {
    Box::pin(async move {
        let original = Rc::clone(&request.head);
        let record = info.record_of_checks(worker);
        let locate = |head: &RequestHead| Location {
            route: SelectedRoute::new(worker, routing, Some(called), head).name(),
            virtual_host: None,
        };
        let entry =
            Entry { chain, arrival: routing.arrival(Some(called)), connection: None, locate: &locate, record: &record };
        let mut scripts = RequestScripts::new(worker, entry, None, request);
        let pending = Pending::new(worker, &record, Instant::now());
        let result = scripts.run(request).await;
        pending.answered();
        info.denial = result.err().map(|denial| Box::new(Outcome::local(denial.response, denial.flag)));
        info.head = Head::new(&request.head);
        Scripted { earlier: scripts.finish(request), has_other_host: authority(&request.head) != authority(&original) }
    })
}

/// Serves a request whose host a script has set. As in Envoy, that host chooses the service. One that is no service changes
/// only the header.
#[inline(never)]
pub(super) fn serve_by_host<'a>(
    worker: &'a Rc<Worker>,
    routing: Routing<'a>,
    called: Called<'a>,
    earlier: Earlier,
    info: RequestInfo,
    request: Request,
) -> LocalBoxFuture<'a, Response> {
    Box::pin(async move {
        let (host, port) = split_authority(authority(&request.head));
        let port = port.unwrap_or(routing.port);
        let named = worker.shared.snapshot.load().callable_host(host, port);
        match named {
            Some((state, scope)) => {
                let routing = Routing { tables: &[&state.routes], port, ..routing };
                serve_routed(worker, routing, Some(Called { state: &state, scope }), earlier, info, request).await
            }
            None => serve_routed(worker, routing, Some(called), earlier, info, request).await,
        }
    })
}
