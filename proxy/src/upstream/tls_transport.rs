//! A TLS connection with a peer outside the mesh, as a transport.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll},
};

use isthmus_http::{TlsParameters, Transport, batching::TLS_SEND_BUFFER};
use isthmus_runtime::tls::TrustWatch;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};
use tokio_rustls::{TlsStream, client, server};

use super::failure::in_own_words;
use crate::telemetry::tls;

/// A TLS connection over another transport.
pub(crate) struct TlsTransport<S> {
    stream: TlsStream<S>,
    /// The trust in a peer that has an identity of the mesh or of Istio.
    trust: TrustWatch,
    /// True if the peer may end its data by closing TCP, without `close_notify`. Many programs do, and Envoy accepts it.
    /// Taken for a break, it would cost them their last bytes.
    may_omit_close_notify: bool,
}

impl<S: Transport> TlsTransport<S> {
    pub(crate) fn of_client(stream: server::TlsStream<S>) -> Self {
        Self::new(stream.into(), TrustWatch::default(), true)
    }

    /// Returns a connection to a server. A response that ends with its connection is complete only with `close_notify`
    /// (RFC 9112, 9.8).
    pub(crate) fn to_server(stream: client::TlsStream<S>, trust: TrustWatch, is_http: bool) -> Self {
        Self::new(stream.into(), trust, !is_http)
    }

    /// Returns a connection with a proxy of Istio's. It ends its data with `close_notify`, so any other end is a break.
    pub(crate) fn with_istio(stream: TlsStream<S>, trust: TrustWatch) -> Self {
        Self::new(stream, trust, false)
    }

    fn new(mut stream: TlsStream<S>, trust: TrustWatch, may_omit_close_notify: bool) -> Self {
        match &mut stream {
            TlsStream::Client(stream) => stream.get_mut().1.set_buffer_limit(Some(TLS_SEND_BUFFER)),
            TlsStream::Server(stream) => stream.get_mut().1.set_buffer_limit(Some(TLS_SEND_BUFFER)),
        }
        // Inside the TLS of two sidecars, the same error says that their connection broke.
        let may_omit_close_notify = may_omit_close_notify && stream.get_ref().0.tls().is_none();
        Self { stream, trust, may_omit_close_notify }
    }
}

impl<S: Transport> AsyncRead for TlsTransport<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.trust.check(cx)?;
        Pin::new(&mut self.stream).poll_read(cx, buf).map(|read| match read {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof && self.may_omit_close_notify => Ok(()),
            read => read.map_err(in_own_words),
        })
    }
}

impl<S: Transport> AsyncWrite for TlsTransport<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.trust.check(cx)?;
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.trust.check(cx)?;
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

impl<S: Transport> Transport for TlsTransport<S> {
    fn reset(&self) {
        self.stream.get_ref().0.reset();
    }

    fn set_reset_on_close(&self, is_on: bool) {
        self.stream.get_ref().0.set_reset_on_close(is_on);
    }

    fn take_error(&self) -> Option<io::Error> {
        self.stream.get_ref().0.take_error()
    }

    fn is_closed_by_peer(&self) -> bool {
        self.stream.get_ref().0.is_closed_by_peer()
    }

    fn tls(&self) -> Option<TlsParameters> {
        tls::parameters(self.stream.get_ref().1)
    }

    fn tcp(&self) -> Option<&TcpStream> {
        self.stream.get_ref().0.tcp()
    }
}
