//! The steps of a CUSTOM policy that the authorizer of a translated EnvoyFilter needs too.

use std::rc::Rc;

use isthmus_http::{Body, Request};
use isthmus_mesh::ext_authz::Authorizer;

use super::{
    arrival::Arrival,
    client::Call,
    denial::Denial,
    ext_authz::{self, ResponseHeaders},
    trailers,
};
use crate::{protocol::canonical::canonicalize, telemetry::Record, worker::Worker};

/// Normalises a request at a sidecar, so that the authorizer and the application read the same path.
pub(crate) fn normalize(worker: &Worker, arrival: &Arrival, request: &mut Request) -> Result<(), Box<Denial>> {
    let policies = arrival.check_peer(worker).map_err(|reason| Denial::forbidden(&request.head, reason.details()))?;
    let canonical = canonicalize(Rc::make_mut(&mut request.head), policies.settings.normalization);
    canonical.map_err(|reason| Box::new(Denial::malformed(&request.head, reason)))
}

/// Asks an authorizer, and changes the request as it says. Returns the changes for the response.
pub(crate) async fn ask(
    worker: &Rc<Worker>,
    authorizer: &Authorizer,
    arrival: &Arrival,
    request: &mut Request,
    record: &Record,
) -> Result<ResponseHeaders, Box<Denial>> {
    let call = Call { client: &arrival.client, destination: arrival.destination, scheme: arrival.scheme };
    let allowed = ext_authz::check_request(worker, authorizer, call, request, record).await?;
    let body = std::mem::replace(&mut request.body, Body::empty());
    request.body = trailers::without_fields(body, allowed.decided_headers);
    Ok(allowed.response_headers)
}
