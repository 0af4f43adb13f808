//! Makes the body of a gRPC response one of gRPC-Web while it passes: the trailers become its last message, and for the
//! text format all of it is encoded in base64.

use std::task::{Context, Poll, ready};

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use isthmus_http::{
    Body, Headers,
    body::{Frame, Length, Polled, Stream},
};

use crate::protocol::body::messages::Framing;

/// The first byte of the message that has the trailers.
const TRAILERS_FLAG: u8 = 0x80;
/// The bytes that base64 encodes without padding.
const GROUP: usize = 3;

/// Returns the body for the client. A response without one has its status in the head, in gRPC-Web too.
pub(super) fn encode(source: Body, is_text: bool) -> Body {
    if source.is_ended() {
        return Body::empty();
    }
    Body::from_stream(Length::Unknown, Box::new(Encoded { source: Some(source), text: is_text.then(Text::default) }))
}

struct Encoded {
    /// `None` once it has ended.
    source: Option<Body>,
    text: Option<Text>,
}

impl Stream for Encoded {
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Polled {
        while let Some(source) = &mut self.source {
            let frame = ready!(source.poll_frame(context)).transpose()?;
            let is_last = !matches!(frame, Some(Frame::Data(_))) || source.is_ended();
            let mut data = match frame {
                Some(Frame::Data(data)) => data,
                Some(Frame::Trailers(trailers)) => to_message(&trailers),
                None => Bytes::new(),
            };
            if let Some(text) = &mut self.text {
                data = text.encode(&data, is_last);
            }
            if is_last {
                self.source = None;
            }
            if !data.is_empty() {
                return Poll::Ready(Some(Ok(Frame::Data(data))));
            }
        }
        Poll::Ready(None)
    }

    fn is_ended(&self) -> bool {
        self.source.is_none()
    }
}

/// Returns trailers as a message: lines as in HTTP/1.1, with names in lower case.
fn to_message(trailers: &Headers) -> Bytes {
    let line = |(name, value): (&[u8], &[u8])| [&name.to_ascii_lowercase()[..], b":", value, b"\r\n"].concat();
    let lines: Vec<u8> = trailers.iter().flat_map(line).collect();
    // Trailers have the limit of a head, so their length fits.
    let length = u32::try_from(lines.len()).unwrap_or(u32::MAX);
    [&[TRAILERS_FLAG][..], &length.to_be_bytes(), &lines].concat().into()
}

/// Encodes in base64, with padding only at the end of a message. So a client can decode each message of a stream at
/// once, and one that splits the text at the padding gets whole messages.
#[derive(Default)]
struct Text {
    framing: Framing,
    /// Bytes of an incomplete message that do not fill a group.
    waiting: Vec<u8>,
}

impl Text {
    fn encode(&mut self, data: &[u8], is_last: bool) -> Bytes {
        let whole = if is_last { data.len() } else { self.framing.read_whole(data) };
        let (messages, begun) = data.split_at(whole);
        let mut text = String::new();
        if whole > 0 || is_last {
            self.waiting.extend_from_slice(messages);
            STANDARD.encode_string(std::mem::take(&mut self.waiting), &mut text);
        }
        self.waiting.extend_from_slice(begun);
        let rest = self.waiting.split_off(self.waiting.len() / GROUP * GROUP);
        STANDARD.encode_string(std::mem::replace(&mut self.waiting, rest), &mut text);
        text.into()
    }
}
