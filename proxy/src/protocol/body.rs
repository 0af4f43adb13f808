//! Bodies on their way through the sidecar: counted for the record, and kept so that a request can be sent again.

mod budget;
pub(crate) mod buffered;
pub(crate) mod deadline;
pub(crate) mod grpc;
pub(crate) mod held;
pub(crate) mod messages;
pub(crate) mod on_end;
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
    Body, Exchange, Headers,
    body::{Frame, Length, Polled, Stream},
};
use isthmus_mesh::internal::close_reason::CloseReason;

use self::{messages::Messages, on_end::OnEnd};
use crate::telemetry::{Counter, GrpcStatus};

/// What passed of a body.
#[derive(Default)]
pub(crate) struct BodyStats {
    pub(crate) bytes: u64,
    /// True if the body ended without an error.
    pub(crate) is_complete: bool,
    /// True if its source failed, and not by a reset with a reason.
    pub(crate) is_broken: bool,
    /// True if its source failed or was reset, and the client had not caused that.
    pub(crate) is_cut_off: bool,
    /// Set if this proxy has broken it on purpose.
    pub(crate) close_reason: Option<CloseReason>,
    /// `grpc-status` from the trailers.
    pub(crate) grpc_status: Option<GrpcStatus>,
    pub(crate) trailers: Option<Box<Headers>>,
    pub(crate) on_end: OnEnd,
}

/// A counted body with a callback at its end.
pub(crate) struct Watched<F: FnOnce(BodyStats)> {
    stream: Box<dyn Stream>,
    exchange: Exchange,
    stats: BodyStats,
    /// Called once.
    record: Option<F>,
}

impl<F: FnOnce(BodyStats)> Watched<F> {
    pub(crate) fn new(stream: Box<dyn Stream>, exchange: Exchange, on_end: OnEnd, record: F) -> Self {
        Self { stream, exchange, stats: BodyStats { on_end, ..BodyStats::default() }, record: Some(record) }
    }

    fn finish(&mut self, is_complete: bool) {
        if let Some(record) = self.record.take() {
            let mut stats = std::mem::take(&mut self.stats);
            let with_status = stats.trailers.as_ref().filter(|trailers| trailers.contains("grpc-status"));
            stats.grpc_status = with_status.map(|trailers| GrpcStatus::parse(trailers.text_of("grpc-status")));
            stats.is_complete = is_complete;
            record(stats);
        }
    }
}

impl<F: FnOnce(BodyStats)> Stream for Watched<F> {
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Polled {
        let polled = self.stream.poll_frame(context);
        let stats = &mut self.stats;
        match &polled {
            Poll::Ready(Some(Ok(frame))) => {
                match frame {
                    Frame::Data(data) => stats.bytes += data.len() as u64,
                    Frame::Trailers(trailers) => stats.trailers = Some(Box::new(trailers.clone())),
                }
                stats.on_end.receive(stats.bytes);
                if self.stream.is_ended() {
                    self.finish(true);
                }
            }
            Poll::Ready(Some(Err(error))) => {
                stats.is_broken = !error.is_reset();
                stats.is_cut_off = !error.is_caused_by_client();
                stats.close_reason = error.typed_cause().copied();
                self.finish(false);
            }
            Poll::Ready(None) => self.finish(true),
            // The body goes on, because the close of an HTTP/1.1 client may have been a half-close.
            Poll::Pending if self.exchange.has_given_up() => stats.on_end.abandon(),
            Poll::Pending => stats.on_end.wait(),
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
