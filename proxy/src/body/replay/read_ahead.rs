//! Finds out whether a body can be sent to one endpoint after the other, before it is sent to the first.
//!
//! A gRPC call does not state its length, and a unary call looks like a stream until its body ends. If a stream were an
//! offer, more of it might be on its way than is kept when the decline arrives.

use std::{
    future::poll_fn,
    pin::pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use isthmus_http::{
    Body, BodyError,
    body::{Frame, Length, Polled, Stream},
    memory,
};

use super::{ALWAYS_KEPT, ReplayableBody, State};

/// How long the end of a body is waited for. Clients send a whole request at once, so only a stream waits that long, once.
const MAX_WAIT: Duration = Duration::from_millis(5);

impl ReplayableBody {
    /// Returns true if the whole body will be kept, however many attempts there are.
    pub(crate) async fn is_repeatable(&self) -> bool {
        let length = self.0.borrow().source.length();
        match length {
            Length::Exact(length) => length <= memory::FLOOR as u64 || self.is_short() && !memory::is_spent(),
            Length::Unknown => {
                let mut reading = pin!(poll_fn(|context| self.0.borrow_mut().poll_read_ahead(context)));
                // Most bodies are there already, and need no timer.
                match poll_fn(|context| Poll::Ready(reading.as_mut().poll(context))).await {
                    Poll::Ready(is_complete) => is_complete,
                    Poll::Pending => Box::pin(tokio::time::timeout(MAX_WAIT, reading)).await.unwrap_or(false),
                }
            }
        }
    }
}

impl State {
    /// Reads the source into the kept frames. Completes with true at its end, and with false if it is long or fails.
    fn poll_read_ahead(&mut self, context: &mut Context<'_>) -> Poll<bool> {
        while let Some(kept) = self.kept.as_mut().filter(|_| self.bytes <= ALWAYS_KEPT) {
            if self.source.is_ended() {
                return Poll::Ready(true);
            }
            self.is_read_ahead = true;
            match ready!(self.source.poll_frame(context)) {
                Some(Ok(frame)) => {
                    if let Frame::Data(data) = &frame {
                        self.bytes = self.bytes.saturating_add(data.len());
                    }
                    kept.push(&frame);
                }
                Some(Err(error)) => {
                    self.source = Body::from_stream(Length::Unknown, Box::new(Rest(Some(error))));
                    break;
                }
                None => self.source = Body::from_stream(Length::Unknown, Box::new(Rest(None))),
            }
        }
        Poll::Ready(false)
    }
}

/// What is left of a source that has been read to its end: nothing, or its error.
struct Rest(Option<BodyError>);

impl Stream for Rest {
    fn poll_frame(&mut self, _: &mut Context<'_>) -> Polled {
        Poll::Ready(self.0.clone().map(Err))
    }

    fn is_ended(&self) -> bool {
        self.0.is_none()
    }
}
