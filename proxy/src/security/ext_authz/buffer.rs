//! Reads the start of a body for an authorizer, and puts it back for the application.

use std::{
    future::poll_fn,
    rc::Rc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use isthmus_core::ext_authz::BodySettings;
use isthmus_http::{
    Body, BodyError, Headers, Request, StatusCode,
    body::{Frame, Length, Polled, Stream},
    memory::{self, Charge},
};

/// How long a client may take for the part of its body that is held in memory.
const READ_TIMEOUT: Duration = Duration::from_secs(300);
/// Bytes of a request that are read even while the memory of its pod is spent. Longer bodies then take turns.
const ALWAYS_READ: usize = 64 << 10;

/// What was read of a body.
#[derive(Default)]
pub(super) struct Start {
    pub(super) bytes: Bytes,
    pub(super) trailers: Option<Headers>,
}

/// Reads a body until it ends or exceeds the limit.
pub(super) async fn read(body: &mut Body, limit: usize) -> Result<Start, BodyError> {
    // The response of an authorizer must not wait for a turn, because its own request may have that.
    read_in_turn(body, limit, usize::MAX).await
}

/// As [`read`], but beyond `always_read` bytes it waits until the memory of the pod has room.
async fn read_in_turn(body: &mut Body, limit: usize, always_read: usize) -> Result<Start, BodyError> {
    let mut bytes = BytesMut::new();
    let mut trailers = None;
    let mut charge = Charge::new(0);
    let mut turn = None;
    while bytes.len() <= limit
        && let Some(frame) = poll_fn(|context| body.poll_frame(context)).await
    {
        match frame? {
            Frame::Data(data) => bytes.extend_from_slice(&data),
            Frame::Trailers(fields) => trailers = Some(fields),
        }
        charge.set(bytes.len());
        if turn.is_none() && bytes.len() > always_read && bytes.len() <= limit && !body.is_ended() {
            // The box keeps this rare wait out of the future of every request.
            turn = Box::pin(memory::wait_for_room()).await;
        }
    }
    let bytes = if charge.has_budget() { memory::attach(bytes.freeze(), (charge, turn)) } else { bytes.freeze() };
    Ok(Start { bytes, trailers })
}

/// What an authorizer gets of a body.
pub(super) struct Excerpt {
    pub(super) bytes: Bytes,
    /// The bytes that have arrived, which are more if the excerpt is partial.
    pub(super) received: usize,
}

/// Returns the excerpt of a request that has a body, if one is wanted. The error has the details for the access log.
pub(super) async fn request_body(
    request: &mut Request,
    settings: Option<BodySettings>,
) -> Result<Option<Excerpt>, (StatusCode, &'static str)> {
    // An upgrade has a stream, but it waits for the response unless a body was announced.
    let has_body = !request.body.is_ended() && request.body.length() != Length::Exact(0);
    let Some(settings) = settings.filter(|_| has_body) else { return Ok(None) };
    // Otherwise an offer that the application ignores would hide the body from the authorizer.
    if request.head.may_switch() {
        return Err((StatusCode::BAD_REQUEST, "http1.body_disallowed"));
    }
    if request.head.headers.text_of("expect").eq_ignore_ascii_case("100-continue") {
        Rc::make_mut(&mut request.head).headers.remove("expect");
        request.exchange.send_continue();
    }
    let limit = settings.max_request_bytes.get() as usize;
    let start = tokio::time::timeout(READ_TIMEOUT, read_in_turn(&mut request.body, limit, ALWAYS_READ))
        .await
        .map_err(|_| (StatusCode::REQUEST_TIMEOUT, "request_overall_timeout"))?
        .map_err(|_| (StatusCode::BAD_REQUEST, "downstream_remote_disconnect"))?;
    let received = start.bytes.len();
    if received > limit && !settings.allow_partial_message {
        return Err((StatusCode::PAYLOAD_TOO_LARGE, "request_payload_too_large"));
    }
    let excerpt = Excerpt { bytes: start.bytes.slice(..received.min(limit)), received };
    let body = std::mem::replace(&mut request.body, Body::empty());
    let (length, rest) = (body.length(), if received > limit { body } else { Body::empty() });
    request.body = Body::from_stream(length, Box::new(Rewound { start, rest }));
    Ok(Some(excerpt))
}

struct Rewound {
    start: Start,
    rest: Body,
}

impl Stream for Rewound {
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Polled {
        let data = Some(std::mem::take(&mut self.start.bytes)).filter(|bytes| !bytes.is_empty());
        match data.map(Frame::Data).or_else(|| self.start.trailers.take().map(Frame::Trailers)) {
            Some(frame) => Poll::Ready(Some(Ok(frame))),
            None => self.rest.poll_frame(context),
        }
    }

    fn is_ended(&self) -> bool {
        self.start.bytes.is_empty() && self.start.trailers.is_none() && self.rest.is_ended()
    }
}
