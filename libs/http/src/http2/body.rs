//! Bodies as streams of HTTP/2, with their flow control.

use std::{
    cell::RefCell,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use h2::{Reason, RecvStream, SendStream};
use tokio::sync::oneshot;

use super::{field_limit::FieldLimit, flow::Flow, header_map, inbox::Inbox};
use crate::{
    Body, BodyError, Headers,
    body::{Frame, Length, Polled, Stream},
    headers::CLIENT_CERTIFICATE,
    memory,
};

/// A body that a peer sends.
pub(super) struct Received {
    inbox: Rc<RefCell<Inbox>>,
    has_data_ended: bool,
    limit: FieldLimit,
}

impl Received {
    /// Returns the body of a message whose `content-length` is in `headers`.
    pub(super) fn body(stream: RecvStream, headers: &Headers, flow: &Flow, limit: FieldLimit) -> Body {
        if stream.is_end_stream() {
            return Body::empty();
        }
        let length = headers.text_of("content-length").parse().map_or(Length::Unknown, Length::Exact);
        Body::from_stream(length, Box::new(Self { inbox: flow.add(stream), has_data_ended: false, limit }))
    }
}

impl Stream for Received {
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Polled {
        let mut inbox = self.inbox.borrow_mut();
        if !self.has_data_ended {
            match ready!(inbox.poll_data(context))? {
                Some(data) => return Poll::Ready(Some(Ok(Frame::Data(memory::charged(data))))),
                None => self.has_data_ended = true,
            }
        }
        let Some(map) = ready!(inbox.poll_trailers(context))? else { return Poll::Ready(None) };
        self.limit.check(&map, 0).map_err(|size| BodyError::new(format!("its trailers have {size}")))?;
        let mut trailers = header_map::from_map(&map);
        trailers.remove_spellings(CLIENT_CERTIFICATE);
        Poll::Ready(Some(Ok(Frame::Trailers(trailers))))
    }

    fn is_ended(&self) -> bool {
        self.inbox.borrow().is_ended()
    }
}

/// Sends a body to a peer.
pub(super) struct Sender {
    pub(super) stream: SendStream<Bytes>,
    body: Body,
    /// Data that waits for flow control.
    waiting: Bytes,
    /// Completes when `h2` has written the last data. Only a sender whose budget is spent waits for that.
    written: Option<oneshot::Receiver<()>>,
    is_complete: bool,
}

impl Sender {
    pub(super) fn new(stream: SendStream<Bytes>, body: Body) -> Self {
        Self { stream, body, waiting: Bytes::new(), written: None, is_complete: false }
    }

    /// Returns a sender for a message that ended with its head.
    pub(super) fn completed(stream: SendStream<Bytes>) -> Self {
        Self { is_complete: true, ..Self::new(stream, Body::empty()) }
    }

    /// Sends the body as fast as both its source and the peer allow. Completes with an error if the peer takes no more,
    /// or if the source failed; then the peer gets a reset.
    pub(super) fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<Result<(), SendFailure>> {
        while !self.is_complete {
            if !self.waiting.is_empty() {
                ready!(self.poll_waiting(context)?);
                continue;
            }
            let Poll::Ready(frame) = self.poll_source(context) else {
                // The peer may give up while the source is silent.
                return self.stream.poll_reset(context).map(|_| Err(SendFailure::Peer));
            };
            match frame {
                Some(Ok(Frame::Data(data))) => {
                    self.stream.reserve_capacity(data.len());
                    self.waiting = self.follow(data);
                }
                Some(Ok(Frame::Trailers(trailers))) => {
                    self.stream.send_trailers(header_map::to_map(trailers.iter())).map_err(|_| SendFailure::Peer)?;
                    self.is_complete = true;
                }
                Some(Err(error)) => {
                    self.stream.send_reset(error.reason.unwrap_or(Reason::INTERNAL_ERROR));
                    return Poll::Ready(Err(SendFailure::Source));
                }
                None => {
                    self.stream.send_data(Bytes::new(), true).map_err(|_| SendFailure::Peer)?;
                    self.is_complete = true;
                }
            }
        }
        Poll::Ready(Ok(()))
    }

    fn poll_source(&mut self, context: &mut Context<'_>) -> Polled {
        if let Some(written) = &mut self.written {
            let _ = ready!(Pin::new(written).poll(context));
            self.written = None;
        }
        self.body.poll_frame(context)
    }

    /// Lets the next frame wait for this data if the budget is spent. The send buffer of `h2` has a fixed size, which each
    /// stream would fill if the peer gives credit and does not read its socket.
    fn follow(&mut self, data: Bytes) -> Bytes {
        if data.is_empty() || !memory::is_spent() {
            return data;
        }
        let (guard, written) = oneshot::channel();
        self.written = Some(written);
        memory::attach(data, guard)
    }

    fn poll_waiting(&mut self, context: &mut Context<'_>) -> Result<Poll<()>, SendFailure> {
        let mut room = self.stream.capacity();
        if room == 0 {
            match self.stream.poll_capacity(context) {
                Poll::Pending => return Ok(Poll::Pending),
                Poll::Ready(Some(Ok(granted))) => room = granted,
                Poll::Ready(_) => return Err(SendFailure::Peer),
            }
        }
        // An empty rest must not keep the data alive.
        let is_whole = room >= self.waiting.len();
        let data = if is_whole { std::mem::take(&mut self.waiting) } else { self.waiting.split_to(room) };
        let is_last = self.waiting.is_empty() && self.body.is_ended();
        self.stream.send_data(data, is_last).map_err(|_| SendFailure::Peer)?;
        self.is_complete = is_last;
        Ok(Poll::Ready(()))
    }
}

/// Why a body was not sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SendFailure {
    /// The peer takes no more.
    Peer,
    /// The source of the body has failed.
    Source,
}
