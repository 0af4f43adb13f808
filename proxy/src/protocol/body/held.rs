//! The body of an HTTP/1.1 request that waits for a switchover. That its client has left shows only behind the body's end.

use std::{
    cell::Cell,
    collections::VecDeque,
    future::poll_fn,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use isthmus_http::{
    Body, BodyError, Exchange,
    body::{Frame, Polled, Stream},
};
use tokio::time::Sleep;

/// The most bytes that are read of all waiting requests of a worker.
const MAX_READ_AHEAD: usize = 64 << 20;
/// Bytes that are read of a body whatever other requests have taken.
const ALWAYS_READ: usize = 64 << 10;
/// How long the end of a body that was not read ahead is kept back, so that the server can look behind it.
const LAST_LOOK: Duration = Duration::from_millis(20);

thread_local! {
    static READ_AHEAD: Cell<usize> = const { Cell::new(0) };
}

/// The bytes of one waiting request, which count for its worker until it is dropped.
struct Counted(usize);

impl Counted {
    fn may_grow(&self) -> bool {
        self.0 < ALWAYS_READ || READ_AHEAD.get() < MAX_READ_AHEAD
    }

    fn add(&mut self, bytes: usize) {
        self.0 += bytes;
        READ_AHEAD.set(READ_AHEAD.get() + bytes);
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        READ_AHEAD.set(READ_AHEAD.get().saturating_sub(self.0));
    }
}

/// A body that fails instead of ending if its client has closed the connection.
pub(crate) struct HeldBody {
    frames: VecDeque<Result<Frame, BodyError>>,
    rest: Body,
    is_read: bool,
    exchange: Exchange,
    last_look: Option<Pin<Box<Sleep>>>,
}

impl HeldBody {
    /// Reads a body until `hold` ends, and returns it from its beginning. `None`: its client has left before its end.
    pub(crate) async fn read_ahead(body: Body, exchange: &Exchange, mut hold: Pin<&mut impl Future>) -> Option<Body> {
        if !body.is_stream() {
            hold.await;
            return Some(body);
        }
        let length = body.length();
        let mut held =
            Self { frames: VecDeque::new(), rest: body, is_read: false, exchange: exchange.clone(), last_look: None };
        let mut counted = Counted(0);
        poll_fn(|context| {
            while counted.may_grow()
                && !held.is_read
                && let Poll::Ready(read) = held.poll_rest(context)
            {
                counted.add(read);
            }
            hold.as_mut().poll(context)
        })
        .await;
        held.frames.back().is_none_or(Result::is_ok).then(|| Body::from_stream(length, Box::new(held)))
    }

    /// Reads a frame into the queue, and returns its bytes.
    fn poll_rest(&mut self, context: &mut Context<'_>) -> Poll<usize> {
        let frame = ready!(self.rest.poll_frame(context));
        self.is_read = !matches!(frame, Some(Ok(_))) || self.rest.is_ended();
        let bytes = if let Some(Ok(Frame::Data(data))) = &frame { data.len() } else { 0 };
        self.frames.extend(frame);
        Poll::Ready(bytes)
    }
}

impl Stream for HeldBody {
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Polled {
        if self.frames.is_empty() && !self.is_read {
            ready!(self.poll_rest(context));
            if self.is_read {
                self.last_look = Some(Box::pin(tokio::time::sleep(LAST_LOOK)));
            }
        }
        if let Some(last_look) = &mut self.last_look {
            ready!(last_look.as_mut().poll(context));
            self.last_look = None;
            if self.exchange.is_half_closed() {
                self.frames = [Err(BodyError::new("the client has closed its connection during a switchover"))].into();
            }
        }
        Poll::Ready(self.frames.pop_front())
    }

    fn is_ended(&self) -> bool {
        self.is_read && self.frames.is_empty() && self.last_look.is_none()
    }
}
