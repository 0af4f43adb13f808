//! The body of a message: nothing, a few bytes, or a stream of data that may end with trailers.

use std::task::{Context, Poll};

use bytes::Bytes;

use crate::{BodyError, Headers};

/// A part of a body.
#[derive(Clone, Debug)]
pub enum Frame {
    /// Some bytes.
    Data(Bytes),
    /// The fields behind the last byte.
    Trailers(Headers),
}

/// What [`Stream::poll_frame`] returns.
pub type Polled = Poll<Option<Result<Frame, BodyError>>>;

/// A source of frames.
pub trait Stream {
    /// Returns the next frame. `None`: the body is complete.
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Polled;

    /// Returns true if it is known already that nothing follows.
    fn is_ended(&self) -> bool {
        false
    }
}

/// How a body ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Length {
    /// After this many bytes.
    Exact(u64),
    /// When its stream says so.
    Unknown,
}

enum Content {
    Empty,
    Bytes(Bytes),
    Stream(Box<dyn Stream>),
}

/// The body of a message.
pub struct Body {
    length: Length,
    content: Content,
}

impl Body {
    /// Returns a body without bytes.
    #[must_use]
    pub fn empty() -> Self {
        Self { length: Length::Exact(0), content: Content::Empty }
    }

    /// Returns a body of these bytes.
    #[must_use]
    pub fn from_bytes(bytes: Bytes) -> Self {
        if bytes.is_empty() {
            return Self::empty();
        }
        Self { length: Length::Exact(bytes.len() as u64), content: Content::Bytes(bytes) }
    }

    /// Returns a body of the frames of a stream.
    #[must_use]
    pub fn from_stream(length: Length, stream: Box<dyn Stream>) -> Self {
        Self { length, content: Content::Stream(stream) }
    }

    /// Returns how it ends.
    #[must_use]
    pub fn length(&self) -> Length {
        self.length
    }

    /// Returns true if it comes from a peer and is not complete yet.
    #[must_use]
    pub fn is_stream(&self) -> bool {
        matches!(&self.content, Content::Stream(stream) if !stream.is_ended())
    }

    /// Replaces the stream, if it has one, such as by one that counts.
    #[must_use]
    pub fn map_stream(self, wrap: impl FnOnce(Box<dyn Stream>) -> Box<dyn Stream>) -> Self {
        let content = match self.content {
            Content::Stream(stream) => Content::Stream(wrap(stream)),
            content => content,
        };
        Self { content, ..self }
    }

    /// Returns the next frame, as [`Stream::poll_frame`] does.
    pub fn poll_frame(&mut self, context: &mut Context<'_>) -> Polled {
        match &mut self.content {
            Content::Stream(stream) => stream.poll_frame(context),
            Content::Empty => Poll::Ready(None),
            Content::Bytes(bytes) => {
                let bytes = std::mem::take(bytes);
                self.content = Content::Empty;
                Poll::Ready(Some(Ok(Frame::Data(bytes))))
            }
        }
    }

    /// Returns true if it is known already that nothing follows.
    #[must_use]
    pub fn is_ended(&self) -> bool {
        match &self.content {
            Content::Empty => true,
            Content::Bytes(_) => false,
            Content::Stream(stream) => stream.is_ended(),
        }
    }
}
