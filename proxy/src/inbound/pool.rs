//! Sends a request to the application within the limits of its inbound connection pool.

use std::{rc::Rc, task::Context};

use isthmus_http::{
    Response, Version,
    body::{Polled, Stream},
};

use super::application::Application;
use crate::{
    routing::forward::{AttemptError, OutgoingRequest, PlainDestination, send_plain},
    telemetry::details::Upstream,
    upstream::circuit_breaker::Admission,
    worker::Worker,
};

/// Returns the application's response, and the connection that has carried it.
pub(super) async fn send(
    worker: &Rc<Worker>,
    application: &Application,
    request: &OutgoingRequest,
    version: Version,
) -> Result<(Response, Option<Rc<Upstream>>), AttemptError> {
    let pool = application.pool.as_deref();
    let admission = match pool {
        // It is boxed, so that other requests reserve no room for it.
        Some(pool) => Some(Box::pin(pool.breaker.admit_request(version == Version::Http2)).await),
        None => None,
    };
    let admission = admission.transpose().map_err(AttemptError::inbound_overflow)?;
    let (mut response, peer) =
        send_plain(worker, PlainDestination::new(application.dial, pool), request, version).await?;
    if admission.is_some() {
        response.body = response.body.map_stream(|stream| Box::new(Counted { stream, admission }));
    }
    Ok((response, peer.upstream.clone()))
}

/// The body of a response, whose request counts against the limits until the body has ended.
struct Counted {
    stream: Box<dyn Stream>,
    admission: Option<Admission>,
}

impl Stream for Counted {
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Polled {
        let polled = self.stream.poll_frame(context);
        // The client may send its next request as soon as it has this frame, and that must find room.
        if self.stream.is_ended() {
            self.admission = None;
        }
        polled
    }

    fn is_ended(&self) -> bool {
        self.stream.is_ended()
    }
}
