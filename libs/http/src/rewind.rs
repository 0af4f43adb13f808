//! A stream whose first bytes can be looked at before they are read.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

use crate::Transport;

/// A stream that begins with bytes that were read from it before.
pub struct Rewind<S> {
    buffer: BytesMut,
    /// The error that [`Self::fill`] has met. A socket reports a reset only once, and after that an orderly end.
    failure: Option<io::ErrorKind>,
    stream: S,
}

impl<S> Rewind<S> {
    /// Returns the stream from its beginning.
    pub fn new(stream: S) -> Self {
        Self { buffer: BytesMut::new(), failure: None, stream }
    }

    /// Returns the bytes that were looked at, and the stream behind them.
    pub(crate) fn into_parts(self) -> (BytesMut, S) {
        (self.buffer, self.stream)
    }
}

impl<S: AsyncRead + Unpin> Rewind<S> {
    /// Returns the bytes that the next read begins with.
    pub fn buffer(&self) -> &[u8] {
        &self.buffer
    }

    /// Reads more bytes without taking them from the stream. Returns their number; 0: the stream has ended.
    ///
    /// # Errors
    /// Fails if the stream does.
    pub async fn fill(&mut self) -> io::Result<usize> {
        if let Some(failure) = self.failure {
            return Err(failure.into());
        }
        self.stream.read_buf(&mut self.buffer).await.inspect_err(|error| self.failure = Some(error.kind()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Rewind<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.buffer.is_empty() {
            return match self.failure {
                Some(failure) => Poll::Ready(Err(failure.into())),
                None => Pin::new(&mut self.stream).poll_read(cx, buf),
            };
        }
        let length = self.buffer.len().min(buf.remaining());
        buf.put_slice(self.buffer.get(..length).unwrap_or_default());
        self.buffer.advance(length);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Rewind<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }
    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

impl<S: Transport> Transport for Rewind<S> {
    fn reset(&self) {
        self.stream.reset();
    }

    fn set_reset_on_close(&self, is_on: bool) {
        self.stream.set_reset_on_close(is_on);
    }

    fn take_error(&self) -> Option<io::Error> {
        self.stream.take_error()
    }

    fn is_closed_by_peer(&self) -> bool {
        self.stream.is_closed_by_peer()
    }

    fn expect_more(&self) {
        self.stream.expect_more();
    }

    fn tcp(&self) -> Option<&tokio::net::TcpStream> {
        self.stream.tcp()
    }

    fn tls(&self) -> Option<crate::transport::TlsParameters> {
        self.stream.tls()
    }
}
