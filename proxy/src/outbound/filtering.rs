//! Tells the filters of the proxy how a request of the application arrived, and follows a host that they have set.
//!
//! The futures are boxed here, so that they take no room in the requests of a sidecar without scripts.

use std::{rc::Rc, sync::Arc, time::Instant};

use futures_util::future::LocalBoxFuture;
use isthmus_http::{Request, RequestHead, Response};
use isthmus_mesh::request::{filter::Chain, route::split_authority};

use super::serve_routed;
use crate::{
    filters::chain::{self, Earlier, Entry, Location},
    protocol::response::Pending,
    routing::{
        forward::Outcome,
        route::{RequestInfo, Routing, SelectedRoute, destination::Called},
    },
    telemetry::head::{Head, authority},
    worker::Worker,
};

/// Takes a request through the steps of the filters, whose answer becomes the denial in `info`. Returns what the later
/// filters need, and whether the request has another host now.
#[inline(never)]
pub(super) fn admit<'a>(
    worker: &'a Rc<Worker>,
    chain: &'a Arc<Chain>,
    routing: Routing<'a>,
    called: Called<'a>,
    info: &'a mut RequestInfo,
    request: &'a mut Request,
) -> LocalBoxFuture<'a, (Earlier, bool)> {
    Box::pin(async move {
        let record = info.record_of_checks(worker);
        let locate = |head: &RequestHead| Location {
            route: SelectedRoute::new(worker, routing, Some(called), head).name(),
            virtual_host: None,
        };
        let entry = Entry {
            chain,
            arrival: routing.arrival(Some(called)),
            connection: None,
            virtual_host: None,
            locate: &locate,
            record: &record,
        };
        let pending = Pending::new(worker, &record, Instant::now());
        let admission = chain::admit(worker, entry, request).await;
        pending.answered();
        info.denial = admission.verdict.err().map(|denial| Box::new(Outcome::local(denial.response, denial.flag)));
        info.head = Head::new(&request.head);
        (admission.earlier, admission.has_other_host)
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
    mut info: RequestInfo,
    request: Request,
) -> LocalBoxFuture<'a, Response> {
    Box::pin(async move {
        // The host of a script also comes before the one that a CONNECT request has named.
        if let Some(client) = info.downstream.as_mut().filter(|client| client.connect_host.is_some()) {
            Rc::make_mut(client).connect_host = None;
        }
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
