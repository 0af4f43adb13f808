//! Reads the start of a body into memory for an authorizer or a script, and puts it back before the rest.

use std::{
    future::poll_fn,
    task::{Context, Poll},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use isthmus_http::{
    Body, BodyError, Headers,
    body::{Frame, Length, Polled, Stream},
    memory::{self, Charge},
};

/// How long a client may take for the part of its body that is held in memory.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(300);
/// Bytes of a request that are read even while the memory of its pod is spent. Longer bodies then take turns.
const ALWAYS_READ: usize = 64 << 10;

/// What was read of a body.
#[derive(Default)]
pub(crate) struct Start {
    pub(crate) bytes: Bytes,
    pub(crate) trailers: Option<Headers>,
}

/// Reads a body until it ends or exceeds the limit.
pub(crate) async fn read(body: &mut Body, limit: usize) -> Result<Start, BodyError> {
    // The response of an authorizer must not wait for a turn, because its own request may have that.
    read_in_turn(body, limit, usize::MAX).await
}

/// As [`read`], for the body of a client or of the application. Long bodies take turns while the memory of the pod is spent.
pub(crate) async fn read_fairly(body: &mut Body, limit: usize) -> Result<Start, BodyError> {
    read_in_turn(body, limit, ALWAYS_READ).await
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

/// Returns a body that has what was read, and then the rest.
pub(crate) fn rewound(length: Length, start: Start, rest: Body) -> Body {
    Body::from_stream(length, Box::new(Rewound { start, rest }))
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
