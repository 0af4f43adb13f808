//! A client whose bytes go to a server unread, as long as they do not begin a request.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use isthmus_http::Transport;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::RequestLine;

/// Fails once the first line turns out to be that of an HTTP request: after a pause in the middle of it, or after the
/// server has spoken first. The server has no field of the request by then.
pub(crate) struct Opaque<S> {
    stream: S,
    first_line: RequestLine,
}

impl<S> Opaque<S> {
    pub(crate) fn new(stream: S) -> Self {
        Self { stream, first_line: RequestLine::default() }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Opaque<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;
        if self.first_line.read(buf.filled().get(before..).unwrap_or_default()) == Some(true) {
            buf.set_filled(before);
            tracing::debug!("a connection is closed: it began as opaque bytes, and goes on as an HTTP request");
            return Poll::Ready(Err(io::ErrorKind::InvalidData.into()));
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Opaque<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

impl<S: Transport> Transport for Opaque<S> {
    fn reset(&self) {
        self.stream.reset();
    }

    fn set_reset_on_close(&self, is_on: bool) {
        self.stream.set_reset_on_close(is_on);
    }

    fn expect_more(&self) {
        self.stream.expect_more();
    }

    fn take_error(&self) -> Option<io::Error> {
        self.stream.take_error()
    }

    fn is_closed_by_peer(&self) -> bool {
        self.stream.is_closed_by_peer()
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    #[tokio::test]
    async fn bytes_pass_until_they_begin_a_request() {
        for (pieces, expected, passes) in [
            (["\r\n", "FOO / ", "HTTP/1.1\r\nx-forwarded-client-cert: a\r\n\r\n"], "\r\nFOO / ", false),
            (["hello ", "to you\n", "GET / HTTP/1.1\r\n"], "hello to you\nGET / HTTP/1.1\r\n", true),
        ] {
            let [first, second, third] = pieces.map(str::as_bytes);
            let (mut stream, mut passed) = (Opaque::new(first.chain(second).chain(third)), vec![]);
            assert_eq!(stream.read_to_end(&mut passed).await.is_ok(), passes);
            assert_eq!(String::from_utf8_lossy(&passed), expected);
        }
    }
}
