//! Answers the requests on a connection whose service has been removed, has lost the port, or is hidden now.

use std::{rc::Rc, sync::Arc};

use isthmus_http::Response;
use isthmus_mesh::{
    name::{HostScope, ServiceName},
    request::response_flag::ResponseFlag,
};

use super::respond;
use crate::{
    routing::{forward::Outcome, route::RequestInfo},
    telemetry::DestinationService,
    worker::Worker,
};

/// Responds with 503 and ends the connection, so that the client looks the name up again.
#[cold]
pub(super) fn refuse(
    worker: &Rc<Worker>,
    info: RequestInfo,
    name: &ServiceName,
    port: u16,
    scope: HostScope,
) -> Response {
    // What is gone no longer tells whether it was a ServiceEntry, so a host with one dot is named like a Service.
    let labels = if name.is_kubernetes() {
        Arc::new(DestinationService::service(name, scope))
    } else {
        worker.external_host(&format!("{}.{}", name.name(), name.namespace()))
    };
    let detail = format!(
        "the connection was opened to {}:{port}, which has been removed or hidden from this workload since; connect again",
        labels.host
    );
    let (record, measurement) = info.record(worker, &labels, &worker.shared.no_upstream);
    let response = respond(worker, measurement, record, Outcome::failed(ResponseFlag::NoClusterFound, detail));
    Response { is_last: true, ..response }
}
