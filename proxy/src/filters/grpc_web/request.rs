//! Decodes the body of a request in the text format of gRPC-Web while it passes.

use std::{
    cell::Cell,
    rc::Rc,
    task::{Context, Poll, ready},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use isthmus_http::{
    Body, BodyError,
    body::{Frame, Length, Polled, Stream},
};

/// Why a request is refused.
pub(super) const INVALID: &str = "its body is not in base64 with padding, which application/grpc-web-text requires";
/// The characters that stand for three bytes.
const GROUP: usize = 4;

/// Returns the bytes of a body in base64. If it is not in base64, it fails and sets `is_invalid`.
pub(super) fn decode(text: Body, is_invalid: Rc<Cell<bool>>) -> Body {
    if text.is_ended() {
        return text;
    }
    Body::from_stream(Length::Unknown, Box::new(Decoded { text, waiting: vec![], is_invalid }))
}

struct Decoded {
    text: Body,
    /// The beginning of a group whose rest has not arrived.
    waiting: Vec<u8>,
    is_invalid: Rc<Cell<bool>>,
}

impl Decoded {
    fn decode(&mut self, text: &[u8]) -> Result<Vec<u8>, BodyError> {
        self.waiting.extend_from_slice(text);
        let rest = self.waiting.split_off(self.waiting.len() / GROUP * GROUP);
        let groups = std::mem::replace(&mut self.waiting, rest);
        let mut bytes = Vec::with_capacity(groups.len() / GROUP * 3);
        // A client pads wherever it flushes, so the body is a series of texts in base64.
        for part in groups.as_chunks::<GROUP>().0.split_inclusive(|group| group.ends_with(b"=")) {
            STANDARD.decode_vec(part.as_flattened(), &mut bytes).map_err(|_| self.invalid())?;
        }
        Ok(bytes)
    }

    fn invalid(&self) -> BodyError {
        self.is_invalid.set(true);
        BodyError::new(INVALID)
    }
}

impl Stream for Decoded {
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Polled {
        loop {
            return Poll::Ready(match ready!(self.text.poll_frame(context)).transpose()? {
                Some(Frame::Data(text)) => match self.decode(&text)? {
                    bytes if bytes.is_empty() => continue,
                    bytes => Some(Ok(Frame::Data(bytes.into()))),
                },
                _ if !self.waiting.is_empty() => Some(Err(self.invalid())),
                end => end.map(Ok),
            });
        }
    }

    fn is_ended(&self) -> bool {
        self.waiting.is_empty() && !self.is_invalid.get() && self.text.is_ended()
    }
}
