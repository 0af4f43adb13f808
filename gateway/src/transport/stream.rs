//! The halves of a stream, whatever the transport is. A stream that is dropped before its end is reset, so that the peer
//! never takes it for complete.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures_util::{FutureExt, future::BoxFuture};
use quinn::VarInt;
use tokio::io::{AsyncRead, ReadBuf};

use super::http2::halves;

/// The QUIC error code of a stream whose other side broke.
pub const RESET_CODE: VarInt = VarInt::from_u32(1);

/// Both halves of a stream.
pub struct Halves {
    /// The sending half.
    pub send: SendHalf,
    /// The receiving half.
    pub receive: ReceiveHalf,
}

impl From<(quinn::SendStream, quinn::RecvStream)> for Halves {
    fn from((stream, receive): (quinn::SendStream, quinn::RecvStream)) -> Self {
        let send = QuicSender { stopped: stream.stopped().boxed(), stream, is_finished: false };
        Self { send: SendHalf::Quic(send), receive: ReceiveHalf::Quic(receive) }
    }
}

impl From<(halves::Sender, halves::Receiver)> for Halves {
    fn from((send, receive): (halves::Sender, halves::Receiver)) -> Self {
        Self { send: SendHalf::Http2(send), receive: ReceiveHalf::Http2(receive) }
    }
}

/// The sending half of a stream.
pub enum SendHalf {
    /// Of a QUIC stream.
    Quic(QuicSender),
    /// Of an HTTP/2 stream.
    Http2(halves::Sender),
}

/// The sending half of a QUIC stream.
pub struct QuicSender {
    stream: quinn::SendStream,
    stopped: BoxFuture<'static, Result<Option<VarInt>, quinn::StoppedError>>,
    is_finished: bool,
}

impl Drop for QuicSender {
    fn drop(&mut self) {
        // quinn would finish the stream.
        if !self.is_finished {
            let _ = self.stream.reset(RESET_CODE);
        }
    }
}

impl SendHalf {
    /// Sends all of `bytes`.
    ///
    /// # Errors
    /// If the peer stopped the stream, or the connection ended.
    pub async fn write(&mut self, bytes: Bytes) -> io::Result<()> {
        match self {
            Self::Quic(send) => Ok(send.stream.write_chunk(bytes).await?),
            Self::Http2(send) => send.write_chunk(bytes).await,
        }
    }

    /// Ends this direction in order.
    ///
    /// # Errors
    /// If the stream was reset.
    pub fn finish(&mut self) -> io::Result<()> {
        match self {
            Self::Quic(send) => {
                send.is_finished = true;
                send.stream.finish().map_err(io::Error::other)
            }
            Self::Http2(send) => send.finish(),
        }
    }

    /// Ends when the peer has reset the stream. With QUIC it also ends when the peer has acknowledged a finished stream. It
    /// must not be called again after it has ended.
    ///
    /// # Errors
    /// If the connection ended.
    pub async fn stopped(&mut self) -> io::Result<()> {
        match self {
            Self::Quic(send) => send.stopped.as_mut().await.map(drop).map_err(io::Error::other),
            Self::Http2(send) => std::future::poll_fn(|cx| send.poll_reset(cx)).await,
        }
    }

    /// Sends the bytes of this stream before those of others. HTTP/2 takes turns among all streams instead.
    pub fn prioritize(&self) {
        if let Self::Quic(send) = self {
            // It fails only if the stream is closed.
            let _ = send.stream.set_priority(1);
        }
    }
}

/// The receiving half of a stream.
pub enum ReceiveHalf {
    /// Of a QUIC stream.
    Quic(quinn::RecvStream),
    /// Of an HTTP/2 stream.
    Http2(halves::Receiver),
}

impl ReceiveHalf {
    /// Fills the first of `chunks` and returns their number, or `None` at the orderly end. A cancelled read loses
    /// nothing.
    ///
    /// # Errors
    /// If the peer reset the stream, or the connection ended.
    pub async fn read_chunks(&mut self, chunks: &mut [Bytes]) -> io::Result<Option<usize>> {
        match self {
            Self::Quic(receive) => Ok(receive.read_chunks(chunks).await?),
            Self::Http2(receive) => std::future::poll_fn(|cx| receive.poll_chunks(cx, chunks)).await,
        }
    }
}

impl AsyncRead for ReceiveHalf {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Quic(receive) => AsyncRead::poll_read(Pin::new(receive), cx, buffer),
            Self::Http2(receive) => Pin::new(receive).poll_read(cx, buffer),
        }
    }
}
