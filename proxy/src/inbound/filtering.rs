//! Tells the filters of the proxy how an inbound request arrived.

use std::rc::Rc;

use isthmus_core::{
    model::filter::Direction,
    request::filter::{Arrival, Chain, RouteId},
};
use isthmus_http::{Request, Response};

use super::{Application, Caller};
use crate::{
    filter_chain::ActiveFilters,
    headers::HeadText,
    response::{Pending, error_response},
    telemetry::Record,
    worker::Worker,
};

/// Takes a request through the filters. Returns them for its response, and their answer if they give one. A request
/// that a policy has denied takes no token of a rate limit.
pub(super) async fn admit<'a>(
    worker: &'a Rc<Worker>,
    chain: &'a Chain,
    caller: &'a Caller,
    application: &'a Application,
    request: &mut Request,
    record: &mut Record,
) -> (Option<Box<ActiveFilters<'a>>>, Option<Response>) {
    let service = application.cluster_host();
    let target_port = application.address.port();
    let snapshot = worker.shared.snapshot.load_full();
    let (state, port) = match &caller.service {
        Some((name, port)) => (snapshot.service(name), *port),
        None => snapshot
            .workload_by_address(application.address)
            .map_or((None, target_port), |(state, _, port)| (Some(state), port)),
    };
    let direction = Direction::Inbound;
    let caller = caller.client.identity.as_ref();
    let arrival =
        Arrival { direction, scheme: "http", service: Some(service), port, target_port, caller, client: None };
    let mut filters = ActiveFilters::begin(worker, chain, arrival, request, record);
    if record.details.denial().is_some() {
        return (Some(filters), None);
    }
    // The client's sidecar is not trusted to name the route, so it is found again.
    let matched =
        state.as_ref().and_then(|state| state.routes.find(&HeadText::new(&request.head).at(worker, "http", port)));
    let (name, origin) = matched.map_or(("default".into(), ""), |matched| (matched.name(), &matched.route.origin));
    let pending = Pending::new(worker, record, std::time::Instant::now());
    let answer = filters.admit(RouteId { name: &name, origin, table: service }, request, record).await;
    pending.answered();
    let answer = answer.map(|outcome| {
        record.flag = outcome.flag;
        outcome.response.unwrap_or_else(|flag| error_response(record, flag, &outcome.detail))
    });
    (Some(filters), answer)
}
