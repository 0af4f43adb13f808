//! A stream on which each side sends one frame before its first byte.
//!
//! It is used twice: to the local gateway (a signed header, then the answer) and inside an inner connection (metadata
//! both ways). The outgoing frame travels in one write with the bytes that follow it, and the incoming one is removed
//! on the first read. Neither costs a round trip.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::{Arc, OnceLock, Weak},
    task::{Context, Poll, ready},
};

use bytes::{Buf, Bytes, BytesMut};
use isthmus_http::{ReadAhead, TlsParameters, Transport};
use isthmus_runtime::tls::{TrustWatch, explain_alert};
use isthmus_wire::{
    frame::{self, Kind},
    tunnel::{OpenResponse, Reason, Refuse, open_response::Outcome},
};
use prost::Message;
use rustls::CommonState;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf},
    net::TcpStream,
};

use crate::telemetry::tls;

use super::failure::in_own_words;

/// The frame that the other side sent, once it has arrived.
pub(crate) type ReceivedPreface = Arc<OnceLock<Bytes>>;

/// Decides by the received frame whether the stream may be used.
type Validate = fn(&Bytes) -> io::Result<()>;

/// Lets a server send a denial in place of the metadata that would confirm a TCP connection. Clients before 0.4.0 take
/// that frame for a broken connection.
#[derive(Default)]
pub(crate) struct Confirmation(Weak<OnceLock<Bytes>>);

impl Confirmation {
    /// Returns true if a client waits for it.
    pub(crate) fn is_awaited(&self) -> bool {
        self.0.strong_count() > 0
    }

    /// Makes the next flush send the denial. Returns false if no client waits for a confirmation.
    pub(crate) fn deny(&self) -> bool {
        let Some(replacement) = self.0.upgrade() else { return false };
        let refuse = Refuse { reason: Reason::Forbidden.into(), ..Refuse::default() };
        let denial = frame::encode(Kind::OpenResponse, &OpenResponse { outcome: Some(Outcome::Refuse(refuse)) });
        denial.is_ok_and(|denial| replacement.set(denial).is_ok())
    }
}

/// Returns true if the first read of a client has failed because the server has sent a denial.
pub(crate) fn is_denial(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<frame::FrameError>());
    matches!(cause, Some(frame::FrameError::UnexpectedKind { got: Kind::OpenResponse, .. }))
}

/// Reads one frame, and leaves the bytes after it in the stream. A frame that is not valid is `InvalidData`.
pub(crate) async fn read_frame<M: Message + Default>(
    stream: &mut (impl AsyncRead + Unpin),
    kind: Kind,
) -> io::Result<M> {
    let invalid = |error: frame::FrameError| io::Error::new(io::ErrorKind::InvalidData, error);
    let mut head = [0; frame::HEADER_LENGTH];
    stream.read_exact(&mut head).await?;
    let mut buffer = BytesMut::from(head.as_slice());
    loop {
        // The head alone shows another protocol, or a length beyond the limit.
        if let Some(whole) = frame::next_frame(&mut buffer).map_err(invalid)? {
            return frame::decode(kind, whole).map_err(invalid);
        }
        let [_, _, high, low] = head;
        let mut message = vec![0; usize::from(u16::from_be_bytes([high, low]))];
        stream.read_exact(&mut message).await?;
        buffer.extend_from_slice(&message);
    }
}

pub(crate) struct PrefacedStream<S> {
    stream: S,
    /// Bytes to send before any others: the frame, and the caller's first bytes.
    outgoing: BytesMut,
    /// The number of the caller's bytes in `outgoing`.
    accepted: usize,
    expected: Kind,
    validate: Validate,
    received: ReceivedPreface,
    buffer: BytesMut,
    trust: TrustWatch,
    /// True if a read sends the frame too. Otherwise it waits for a write or a flush.
    sends_on_read: bool,
    /// Takes the place of the outgoing frame, if it is set before that frame is sent.
    replacement: Option<Arc<OnceLock<Bytes>>>,
}

impl<S> PrefacedStream<S> {
    pub(crate) fn new(stream: S, outgoing: Bytes, expected: Kind, validate: Validate) -> (Self, ReceivedPreface) {
        let received = ReceivedPreface::default();
        let stream_with_preface = Self {
            stream,
            outgoing: outgoing.into(),
            accepted: 0,
            expected,
            validate,
            received: Arc::clone(&received),
            buffer: BytesMut::new(),
            trust: TrustWatch::default(),
            sends_on_read: expected == Kind::Metadata,
            replacement: None,
        };
        (stream_with_preface, received)
    }

    /// Replaces the outgoing frame of a stream that was not used yet.
    pub(super) fn with_outgoing(self, outgoing: Bytes) -> Self {
        Self { outgoing: outgoing.into(), ..self }
    }

    /// Keeps the outgoing frame back until the first write or flush.
    pub(crate) fn until_flushed(self) -> Self {
        Self { sends_on_read: false, replacement: Some(Arc::default()), ..self }
    }

    /// Returns the handle of a frame that is kept back.
    pub(crate) fn confirmation(&self) -> Confirmation {
        Confirmation(self.replacement.as_ref().map(Arc::downgrade).unwrap_or_default())
    }

    /// Makes the stream fail once its server is no longer trusted.
    pub(super) fn with_trust(self, trust: TrustWatch) -> Self {
        Self { trust, ..self }
    }

    pub(crate) fn stream(&self) -> &S {
        &self.stream
    }

    pub(crate) fn stream_mut(&mut self) -> &mut S {
        &mut self.stream
    }
}

impl<S: AsyncWrite + Unpin> PrefacedStream<S> {
    fn poll_write_preface(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.outgoing.is_empty() {
            if let Some(replacement) = self.replacement.take()
                && let Some(frame) = replacement.get()
            {
                self.outgoing = frame.clone().into();
            }
            let written = ready!(Pin::new(&mut self.stream).poll_write(cx, &self.outgoing))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.outgoing.advance(written);
        }
        self.outgoing = BytesMut::new();
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> PrefacedStream<S> {
    fn free_empty_buffer(&mut self) {
        if self.buffer.is_empty() {
            self.buffer = BytesMut::new();
        }
    }

    /// Reads until the frame is complete.
    fn poll_read_preface(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            let taken = frame::next_frame(&mut self.buffer)
                .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
            if let Some((kind, bytes)) = taken {
                if kind != self.expected {
                    let error = frame::FrameError::UnexpectedKind { expected: self.expected, got: kind };
                    return Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidData, error)));
                }
                let judged = (self.validate)(&bytes);
                // The frame stays as long as the connection, and would keep the buffer of all that was read with it.
                let _ = self.received.set(Bytes::copy_from_slice(&bytes));
                self.free_empty_buffer();
                return Poll::Ready(judged);
            }
            let mut chunk = [0u8; 4096];
            let mut read = ReadBuf::new(&mut chunk);
            ready!(Pin::new(&mut self.stream).poll_read(cx, &mut read))?;
            if read.filled().is_empty() {
                return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
            }
            self.buffer.extend_from_slice(read.filled());
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for PrefacedStream<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        this.trust.check(cx)?;
        if !this.outgoing.is_empty() && this.accepted == 0 && this.sends_on_read {
            // Sends the metadata also if the caller only reads.
            let _ = this.poll_write_preface(cx)?;
        }
        if this.received.get().is_none() {
            ready!(this.poll_read_preface(cx)).map_err(explain_alert).map_err(in_own_words)?;
        }
        if !this.buffer.is_empty() {
            let fits = this.buffer.len().min(buf.remaining());
            buf.put_slice(&this.buffer.split_to(fits));
            this.free_empty_buffer();
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut this.stream).poll_read(cx, buf).map_err(in_own_words)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for PrefacedStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let this = &mut *self;
        this.trust.check(cx)?;
        if this.outgoing.is_empty() {
            return Pin::new(&mut this.stream).poll_write(cx, buf);
        }
        if this.accepted == 0 {
            this.outgoing.extend_from_slice(buf);
            this.accepted = buf.len();
        }
        ready!(this.poll_write_preface(cx))?;
        Poll::Ready(Ok(std::mem::take(&mut this.accepted)))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if !self.outgoing.is_empty() {
            let first = slices.iter().find(|slice| !slice.is_empty());
            return self.poll_write(cx, first.map_or(&[], |slice| slice));
        }
        self.trust.check(cx)?;
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.accepted > 0 || self.expected == Kind::Metadata {
            ready!(self.poll_write_preface(cx))?;
        }
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_write_preface(cx))?;
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// A stream over a TCP connection, such as TLS.
pub(crate) trait Layer: AsyncRead + AsyncWrite + Unpin {
    /// Returns the connection below.
    fn socket(&self) -> &dyn Transport;

    /// Returns the innermost TLS session.
    fn session(&self) -> Option<&CommonState> {
        None
    }
}

impl Layer for ReadAhead<TcpStream> {
    fn socket(&self) -> &dyn Transport {
        self.get_ref()
    }
}

impl<S: Layer> Layer for tokio_rustls::server::TlsStream<S> {
    fn socket(&self) -> &dyn Transport {
        self.get_ref().0.socket()
    }

    fn session(&self) -> Option<&CommonState> {
        Some(self.get_ref().1)
    }
}

impl<S: Layer> Layer for tokio_rustls::client::TlsStream<S> {
    fn socket(&self) -> &dyn Transport {
        self.get_ref().0.socket()
    }

    fn session(&self) -> Option<&CommonState> {
        Some(self.get_ref().1)
    }
}

impl<S: Layer> Layer for PrefacedStream<S> {
    fn socket(&self) -> &dyn Transport {
        self.stream.socket()
    }

    fn session(&self) -> Option<&CommonState> {
        self.stream.session()
    }
}

impl<S: Layer> Transport for PrefacedStream<S> {
    fn reset(&self) {
        self.socket().reset();
    }

    /// A sidecar sees a break by the missing end of TLS. That arrives behind the last bytes, which a reset may overtake.
    fn set_reset_on_close(&self, _: bool) {}

    fn expect_more(&self) {
        self.socket().expect_more();
    }

    fn take_error(&self) -> Option<io::Error> {
        self.socket().take_error()
    }

    fn is_closed_by_peer(&self) -> bool {
        self.socket().is_closed_by_peer()
    }

    fn tcp(&self) -> Option<&TcpStream> {
        self.socket().tcp()
    }

    fn tls(&self) -> Option<TlsParameters> {
        self.session().and_then(tls::parameters)
    }
}

#[cfg(test)]
mod tests {
    use isthmus_wire::tunnel::Probe;
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[tokio::test]
    async fn a_client_tells_a_denial_from_a_connection_that_only_ends() {
        for is_denied in [true, false] {
            let (client, server) = tokio::io::duplex(64);
            let metadata = frame::encode(Kind::Metadata, &Probe { sequence: 1 }).unwrap();
            let (mut client, _) = PrefacedStream::new(client, Bytes::new(), Kind::Metadata, |_| Ok(()));
            let mut server = PrefacedStream::new(server, metadata, Kind::Metadata, |_| Ok(())).0.until_flushed();
            if is_denied {
                assert!(server.confirmation().deny());
                server.flush().await.unwrap();
            }
            drop(server);
            assert_eq!(is_denial(&client.read_u8().await.unwrap_err()), is_denied);
        }
    }

    #[tokio::test]
    async fn prefaces_are_exchanged_and_not_seen_by_readers() {
        let (local, remote) = tokio::io::duplex(64);
        let frame = |n| frame::encode(Kind::Metadata, &Probe { sequence: n }).unwrap();
        let (mut local, _) = PrefacedStream::new(local, frame(1), Kind::Metadata, |_| Ok(()));
        let (mut remote, received) = PrefacedStream::new(remote, frame(2), Kind::Metadata, |_| Ok(()));
        local.write_all(b"hello").await.unwrap();
        let mut got = [0; 5];
        remote.read_exact(&mut got).await.unwrap();
        assert_eq!(&got, b"hello");
        assert!(received.get().is_some());
        remote.write_all(b"there").await.unwrap();
        local.read_exact(&mut got).await.unwrap();
        assert_eq!(&got, b"there");
    }

    #[tokio::test]
    async fn a_peer_without_a_preface_is_detected_at_its_first_byte() {
        let (local, mut remote) = tokio::io::duplex(64);
        let (mut local, _) = PrefacedStream::new(local, Bytes::new(), Kind::OpenResponse, |_| Ok(()));
        remote.write_all(b"HTTP/1.1 200 OK").await.unwrap();
        let error = local.read(&mut [0; 8]).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }
}
