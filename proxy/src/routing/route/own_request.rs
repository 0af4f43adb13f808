//! Routes the requests that the proxy makes itself, such as those to a collector or for `isthmus trace`.

use std::{borrow::Cow, rc::Rc, sync::Arc};

use isthmus_http::Request;
use isthmus_mesh::name::HostScope;

use super::{RequestInfo, Routing, SelectedRoute, destination::Called};
use crate::{
    routing::forward::{HopRecorder, Outcome},
    snapshot::ServiceState,
    worker::Worker,
};

/// The result of routing and forwarding a request.
pub(crate) struct RouteOutcome {
    pub(crate) outcome: Outcome,
    /// The route's name in the access log.
    pub(crate) route: Cow<'static, str>,
}

/// Routes and forwards a request of the proxy itself, without recording it.
pub(crate) async fn route_request(
    worker: &Rc<Worker>,
    state: &Arc<ServiceState>,
    scope: HostScope,
    port: u16,
    request: Request,
    hops: &HopRecorder,
) -> RouteOutcome {
    let info = RequestInfo::new(&request);
    let (mut record, _) = info.record(worker, state.destination_service(scope), &worker.shared.no_upstream);
    let routing = Routing { tables: &[&state.routes], port, scheme: "http", client: None, claims: None, gateway: None };
    let route = SelectedRoute::new(worker, routing, Some(Called { state, scope }), &request.head);
    route.describe(&mut record);
    RouteOutcome { outcome: route.serve(request, &record, hops).await, route: record.route }
}
