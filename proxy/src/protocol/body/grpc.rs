//! Ends the response of a gRPC call with the status UNAVAILABLE if its source breaks, as a broken connection to the server
//! itself would. Clients take a reset of the stream for INTERNAL, and do not call again.

use std::{
    cell::Cell,
    collections::VecDeque,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use isthmus_http::{
    Body, BodyError, Headers,
    body::{Frame, Polled, Stream},
    memory,
};

use super::messages::Framing;
use crate::clock::Expiry;

const DEADLINE_EXCEEDED: &str = "4";
const UNAVAILABLE: &str = "14";
/// The most that is kept back of one message. gRPC clients refuse more than 4 MiB by default.
const MAX_HELD: usize = 5 << 20;
/// The most that is kept back of all messages on a worker. In the node proxy, the memory of each pod limits them instead.
const MAX_HELD_ON_WORKER: usize = 32 << 20;
/// The least that a piece counts as, because it keeps the buffer alive that it was read into.
const MIN_PIECE: usize = 1 << 10;

thread_local! {
    static HELD_ON_WORKER: Cell<usize> = const { Cell::new(0) };
}

/// Returns the status of a call whose response breaks now. `expiry` is that of its route's timeout.
pub(crate) fn status_of_break(expiry: Option<&Expiry>) -> &'static str {
    if expiry.is_some_and(Expiry::is_set) { DEADLINE_EXCEEDED } else { UNAVAILABLE }
}

/// Returns a body that ends with a status instead of breaking. At the hop before the client, a message passes only once it
/// is whole: after a part of one, gRPC for Go reports INTERNAL whatever the status says.
pub(crate) fn end_with_status(body: Body, expiry: Option<Expiry>, is_last_hop: bool) -> Body {
    body.map_stream(|stream| {
        Box::new(Call {
            stream: Some(stream),
            expiry,
            framing: is_last_hop.then(Framing::default),
            frames: VecDeque::new(),
            held_frames: 0,
            held_bytes: 0,
            has_budget: memory::current_id().is_some(),
        })
    })
}

struct Call {
    /// `None` once it has ended.
    stream: Option<Box<dyn Stream>>,
    expiry: Option<Expiry>,
    /// `None`: parts of messages pass too.
    framing: Option<Framing>,
    frames: VecDeque<Frame>,
    /// The number of frames at the end of `frames` that wait for the rest of their message, and their size.
    held_frames: usize,
    held_bytes: usize,
    /// True if the frames count against the memory of a pod, and not against that of the worker.
    has_budget: bool,
}

impl Call {
    fn add_data(&mut self, mut data: Bytes) {
        let whole = self.framing.as_mut().map_or(data.len(), |framing| framing.read_whole(&data));
        if whole > 0 {
            self.release();
            self.frames.push_back(Frame::Data(data.split_to(whole)));
        }
        if data.is_empty() {
            return;
        }
        let size = data.len().max(MIN_PIECE);
        self.frames.push_back(Frame::Data(data));
        self.held_frames += 1;
        self.held_bytes += size;
        let is_short = if self.has_budget {
            memory::is_tight()
        } else {
            HELD_ON_WORKER.set(HELD_ON_WORKER.get() + size);
            HELD_ON_WORKER.get() > MAX_HELD_ON_WORKER
        };
        if self.held_bytes > MAX_HELD || is_short {
            self.release();
        }
    }

    fn add_trailers(&mut self, trailers: Headers) {
        // The server's sidecar sends this status too, wherever in a message the application has broken off.
        if [UNAVAILABLE, DEADLINE_EXCEEDED].contains(&trailers.text_of("grpc-status")) {
            self.frames.truncate(self.frames.len() - self.held_frames);
        }
        self.frames.push_back(Frame::Trailers(trailers));
        self.end();
    }

    fn trailers_of(&self, error: &BodyError) -> Headers {
        let mut trailers = Headers::new();
        trailers.append("grpc-status", status_of_break(self.expiry.as_ref()).as_bytes());
        trailers.append("grpc-message", percent_encode(&format!("the stream broke: {error}")).as_bytes());
        trailers
    }

    /// Lets the frames pass that were held.
    fn release(&mut self) {
        if !self.has_budget {
            HELD_ON_WORKER.set(HELD_ON_WORKER.get() - self.held_bytes);
        }
        self.held_frames = 0;
        self.held_bytes = 0;
    }

    fn end(&mut self) {
        self.release();
        self.stream = None;
    }
}

impl Stream for Call {
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Polled {
        while self.frames.len() == self.held_frames {
            let Some(stream) = &mut self.stream else { return Poll::Ready(None) };
            match ready!(stream.poll_frame(context)) {
                Some(Ok(Frame::Data(data))) => self.add_data(data),
                Some(Ok(Frame::Trailers(trailers))) => self.add_trailers(trailers),
                // The client gets the reason that the server chose.
                Some(Err(error)) if error.is_reset() => return Poll::Ready(Some(Err(error))),
                Some(Err(error)) => self.add_trailers(self.trailers_of(&error)),
                None => self.end(),
            }
        }
        Poll::Ready(self.frames.pop_front().map(Ok))
    }

    fn is_ended(&self) -> bool {
        self.frames.is_empty() && self.stream.as_ref().is_none_or(|stream| stream.is_ended())
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.release();
    }
}

/// Encodes a gRPC message (gRPC over HTTP/2, "Percent-Encoded").
pub(crate) fn percent_encode(text: &str) -> String {
    let mut encoded = String::with_capacity(text.len());
    for byte in text.bytes() {
        match byte {
            b' '..=b'~' if byte != b'%' => encoded.push(char::from(byte)),
            _ => encoded.push_str(&format!("%{byte:02X}")),
        }
    }
    encoded
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use isthmus_http::body::Length;

    use super::*;

    /// Data, and then a break.
    struct Breaking(VecDeque<Bytes>);

    impl Stream for Breaking {
        fn poll_frame(&mut self, _: &mut Context<'_>) -> Polled {
            Poll::Ready(Some(self.0.pop_front().map(Frame::Data).ok_or_else(|| BodyError::new("cut"))))
        }
    }

    fn message(length: u32) -> Vec<u8> {
        [&[0][..], &length.to_be_bytes(), &vec![7; length as usize]].concat()
    }

    /// Returns the data and the status that a client gets.
    fn received(sent: &[u8], size: usize) -> (Vec<u8>, String) {
        let source = Breaking(sent.chunks(size).map(Bytes::copy_from_slice).collect());
        let mut body = end_with_status(Body::from_stream(Length::Unknown, Box::new(source)), None, true);
        let mut all = vec![];
        loop {
            match body.poll_frame(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(Some(Ok(Frame::Data(data)))) => all.extend_from_slice(&data),
                Poll::Ready(Some(Ok(Frame::Trailers(trailers)))) => {
                    return (all, trailers.text_of("grpc-status").into());
                }
                other => panic!("{other:?}"),
            }
        }
    }

    #[test]
    fn a_client_gets_whole_messages_and_then_unavailable() {
        let whole = [message(0), message(30), message(1), message(0)].concat();
        for cut in 0..15 {
            let sent = [&whole, &message(10)[..cut]].concat();
            for size in 1..=sent.len() {
                assert_eq!(received(&sent, size), (whole.clone(), "14".into()), "{cut} more, in pieces of {size}");
            }
        }
        assert_eq!(HELD_ON_WORKER.get(), 0);
    }

    #[test]
    fn a_very_large_message_passes_in_parts() {
        let (data, status) = received(&message(8 << 20)[..7 << 20], 1 << 14);
        assert!(data.len() > MAX_HELD && status == "14");
    }
}
