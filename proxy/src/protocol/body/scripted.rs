//! Bodies for tests: one that a test feeds frame by frame, and a reader that takes what has arrived.

use std::task::{Context, Poll, Waker};

use isthmus_http::{
    Body, BodyError, Headers,
    body::{Frame, Length, Polled, Stream},
};
use tokio::sync::mpsc;

/// The source of a body. The body ends when this is dropped.
pub(crate) struct Feed(mpsc::UnboundedSender<Frame>);

impl Feed {
    pub(crate) fn data(&self, data: &[u8]) {
        self.0.send(Frame::Data(data.to_vec().into())).unwrap();
    }

    pub(crate) fn trailer(&self, name: &str, value: &str) {
        let mut trailers = Headers::new();
        trailers.append(name, value.as_bytes());
        self.0.send(Frame::Trailers(trailers)).unwrap();
    }

    /// Returns true once the body has been dropped.
    pub(crate) fn is_released(&self) -> bool {
        self.0.is_closed()
    }
}

struct Fed(mpsc::UnboundedReceiver<Frame>);

impl Stream for Fed {
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Polled {
        self.0.poll_recv(context).map(|frame| frame.map(Ok))
    }
}

/// Returns a body of unknown length with its source.
pub(crate) fn fed() -> (Feed, Body) {
    let (sender, receiver) = mpsc::unbounded_channel();
    (Feed(sender), Body::from_stream(Length::Unknown, Box::new(Fed(receiver))))
}

/// Returns a complete body of these bytes, in frames of `size`.
pub(crate) fn in_frames(bytes: &[u8], size: usize) -> Body {
    let (feed, body) = fed();
    bytes.chunks(size).for_each(|data| feed.data(data));
    body
}

/// Returns the data that can be read without waiting.
pub(crate) fn arrived(body: &mut Body) -> Result<Vec<u8>, BodyError> {
    let mut all = vec![];
    while let Poll::Ready(Some(frame)) = body.poll_frame(&mut Context::from_waker(Waker::noop())) {
        if let Frame::Data(data) = frame? {
            all.extend_from_slice(&data);
        }
    }
    Ok(all)
}

/// Returns bytes in which a lost or doubled part shows.
pub(crate) fn pattern(length: usize) -> Vec<u8> {
    let period: Vec<u8> = (0..=250).collect();
    let mut all = period.repeat(length / period.len() + 1);
    all.truncate(length);
    all
}
