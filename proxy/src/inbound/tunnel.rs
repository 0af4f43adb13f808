//! The bytes of a client after CONNECT. An application that is a proxy passes them on. One that is not, and yet accepted
//! the request, takes them for its next requests, which must not name a client.

use std::task::{Context, Poll};

use isthmus_http::{
    BodyError,
    body::{Frame, Polled, Stream},
    headers::{CLIENT_CERTIFICATE, is_spelling},
};

use crate::protocol::detect::RequestLine;

/// The start of the HTTP/2 preface. The fields of its requests are compressed.
const HTTP2: &[u8] = b"PRI * HTTP/2";

/// Breaks a tunnel that carries HTTP as soon as a request names a client itself.
pub(super) struct Tunnel {
    stream: Box<dyn Stream>,
    first_line: RequestLine,
    /// The beginning of the current line, as long as the name of the field and one more byte.
    line: Vec<u8>,
    is_refused: bool,
}

impl Tunnel {
    pub(super) fn new(stream: Box<dyn Stream>) -> Self {
        Self { stream, first_line: RequestLine::default(), line: vec![], is_refused: false }
    }

    /// Returns false if the bytes must not pass.
    fn may_pass(&mut self, mut bytes: &[u8]) -> bool {
        if self.first_line.read(bytes) == Some(false) {
            return true;
        }
        while !bytes.is_empty() {
            let end = bytes.iter().position(|byte| *byte == b'\n').map(|end| end + 1);
            let (line, rest) = bytes.split_at(end.unwrap_or(bytes.len()));
            let missing = (CLIENT_CERTIFICATE.len() + 1).saturating_sub(self.line.len());
            self.line.extend(line.iter().take(missing));
            if self.line.starts_with(HTTP2) || names_client(&self.line) {
                return false;
            }
            if end.is_some() {
                self.line.clear();
            }
            bytes = rest;
        }
        true
    }
}

fn names_client(line: &[u8]) -> bool {
    let field = line.split_last().filter(|(end, _)| **end == b':' || end.is_ascii_whitespace());
    field.is_some_and(|(_, name)| is_spelling(name, CLIENT_CERTIFICATE))
}

impl Stream for Tunnel {
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Polled {
        let refusal = || Poll::Ready(Some(Err(BodyError::new("a request in the tunnel names its client by itself"))));
        if self.is_refused {
            return refusal();
        }
        let polled = self.stream.poll_frame(context);
        if let Poll::Ready(Some(Ok(Frame::Data(data)))) = &polled
            && !self.may_pass(data)
        {
            tracing::debug!("a tunnel is closed: a request in it names its client by itself");
            self.is_refused = true;
            return refusal();
        }
        polled
    }

    fn is_ended(&self) -> bool {
        !self.is_refused && self.stream.is_ended()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Nothing;

    impl Stream for Nothing {
        fn poll_frame(&mut self, _: &mut Context<'_>) -> Polled {
            Poll::Ready(None)
        }
    }

    #[test]
    fn requests_in_a_tunnel_pass_unless_they_name_their_client() {
        for (sent, passes) in [
            ("\u{16}\u{3}\u{1}\nx-forwarded-client-cert: URI=a", true),
            ("GET / HTTP/1.1\r\nHost: a\r\n\r\n", true),
            ("GET / HTTP/1.1\r\nHost: a\r\n\r\nx-forwarded-client-certs\n", true),
            ("GET / HTTP/1.1\r\nX_Forwarded-Client-Cert: URI=a\r\n\r\n", false),
            ("\r\nFOO / HTTP/1.1\r\n\r\nGET / HTTP/1.1\r\nx-forwarded-client-cert: URI=a\r\n", false),
            ("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", false),
            ("\r\nPRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", false),
        ] {
            for size in 1..=sent.len() {
                let mut tunnel = Tunnel::new(Box::new(Nothing));
                let passed = sent.as_bytes().chunks(size).all(|piece| tunnel.may_pass(piece));
                assert_eq!(passed, passes, "{sent:?} in pieces of {size}");
            }
        }
    }
}
