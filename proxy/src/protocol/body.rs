//! Bodies on their way through the sidecar: counted for the record, and kept so that a request can be sent again.

mod budget;
pub(crate) mod buffered;
pub(crate) mod deadline;
pub(crate) mod grpc;
pub(crate) mod held;
pub(crate) mod messages;
pub(crate) mod replay;
#[cfg(test)]
pub(crate) mod scripted;
pub(crate) mod tee;
pub(crate) mod upload;

use std::{
    cell::Cell,
    rc::Rc,
    task::{Context, Poll},
    time::{Duration, Instant},
};

use isthmus_http::{
    Body, Headers,
    body::{Frame, Length, Polled, Stream},
};

use self::messages::Messages;
use crate::telemetry::{Counter, GrpcStatus};

/// What passed of a body.
pub(crate) struct BodyStats {
    pub(crate) bytes: u64,
    /// True if the body ended without an error.
    pub(crate) is_complete: bool,
    /// True if its source failed, and not by a reset with a reason.
    pub(crate) is_broken: bool,
    /// True if its source failed or was reset, and the client had not caused that.
    pub(crate) is_cut_off: bool,
    /// `grpc-status` from the trailers.
    pub(crate) grpc_status: Option<GrpcStatus>,
    pub(crate) trailers: Option<Box<Headers>>,
}

/// A counted body with a callback at its end.
pub(crate) struct Watched<F: FnOnce(BodyStats)> {
    stream: Box<dyn Stream>,
    bytes: u64,
    trailers: Option<Box<Headers>>,
    is_broken: bool,
    is_cut_off: bool,
    /// Called once.
    on_end: Option<F>,
}

impl<F: FnOnce(BodyStats)> Watched<F> {
    pub(crate) fn new(stream: Box<dyn Stream>, on_end: F) -> Self {
        Self { stream, bytes: 0, trailers: None, is_broken: false, is_cut_off: false, on_end: Some(on_end) }
    }

    fn finish(&mut self, is_complete: bool) {
        if let Some(on_end) = self.on_end.take() {
            let with_status = self.trailers.as_ref().filter(|trailers| trailers.contains("grpc-status"));
            let grpc_status = with_status.map(|trailers| GrpcStatus::parse(trailers.text_of("grpc-status")));
            let trailers = self.trailers.take();
            let Self { bytes, is_broken, is_cut_off, .. } = *self;
            on_end(BodyStats { bytes, is_complete, is_broken, is_cut_off, grpc_status, trailers });
        }
    }
}

impl<F: FnOnce(BodyStats)> Stream for Watched<F> {
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Polled {
        let polled = self.stream.poll_frame(context);
        match &polled {
            Poll::Ready(Some(Ok(frame))) => {
                match frame {
                    Frame::Data(data) => self.bytes += data.len() as u64,
                    Frame::Trailers(trailers) => self.trailers = Some(Box::new(trailers.clone())),
                }
                if self.stream.is_ended() {
                    self.finish(true);
                }
            }
            Poll::Ready(Some(Err(error))) => {
                self.is_broken = !error.is_reset();
                self.is_cut_off = !error.is_caused_by_client();
                self.finish(false);
            }
            Poll::Ready(None) => self.finish(true),
            Poll::Pending => {}
        }
        polled
    }

    fn is_ended(&self) -> bool {
        self.stream.is_ended()
    }
}

impl<F: FnOnce(BodyStats)> Drop for Watched<F> {
    fn drop(&mut self) {
        let is_complete = self.stream.is_ended();
        self.finish(is_complete);
    }
}

/// What has passed of a body so far.
pub(crate) struct Progress {
    bytes: Cell<u64>,
    /// Only gRPC has them.
    messages: Option<Messages>,
    is_timed: bool,
    /// When the last byte passed, if it is timed.
    ended: Cell<Option<Instant>>,
}

impl Progress {
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.get()
    }

    /// Returns the time until its end, if it is timed and has ended.
    pub(crate) fn duration(&self, began: Instant) -> Option<Duration> {
        Some(self.ended.get()?.duration_since(began))
    }

    /// Adds the messages to a counter, those that have passed and those to come.
    pub(crate) fn count_messages_in(&self, counter: Counter) {
        if let Some(messages) = &self.messages {
            messages.count_in(counter);
        }
    }
}

/// A body that is counted while it passes.
struct Counted(Box<dyn Stream>, Rc<Progress>);

impl Stream for Counted {
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Polled {
        let polled = self.0.poll_frame(context);
        if let Poll::Ready(Some(Ok(Frame::Data(data)))) = &polled {
            self.1.bytes.set(self.1.bytes() + data.len() as u64);
            self.1.messages.iter().for_each(|messages| messages.read(data));
        }
        if self.1.is_timed && self.1.ended.get().is_none() && (self.is_ended() || matches!(polled, Poll::Ready(None))) {
            self.1.ended.set(Some(Instant::now()));
        }
        polled
    }

    fn is_ended(&self) -> bool {
        self.0.is_ended()
    }
}

/// Counts a body if it is timed, if it has gRPC messages, or if the head does not tell its length.
pub(crate) fn count_if_unknown(body: Body, protocol: &str, is_timed: bool) -> (Body, Option<Rc<Progress>>) {
    let is_grpc = protocol == "grpc";
    if !is_grpc && !is_timed && matches!(body.length(), Length::Exact(1..)) || !body.is_stream() {
        return (body, None);
    }
    let messages = is_grpc.then(Messages::default);
    let ended = Cell::new((is_timed && body.is_ended()).then(Instant::now));
    let progress = Rc::new(Progress { bytes: Cell::new(0), messages, is_timed, ended });
    (body.map_stream(|stream| Box::new(Counted(stream, Rc::clone(&progress)))), Some(progress))
}
