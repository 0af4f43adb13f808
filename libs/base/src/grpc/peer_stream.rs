//! A TLS connection for gRPC, which ends when its peer is no longer trusted.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};
use tokio_rustls::TlsStream;
use tonic::transport::server::Connected;

use super::{Caller, ChannelBinding, PeerIdentity, anonymous::AnonymousLimits};
use crate::{
    identity::Identity,
    tls::{self, TrustWatch, VerifiedPeer},
    trust::Lineage,
};

/// A process learns over these connections that its own certificate is revoked, so they last this much longer.
const CLOSE_DELAY: Duration = Duration::from_secs(2);

/// A connection after its handshake.
pub(super) struct PeerStream<S = TcpStream> {
    stream: TlsStream<S>,
    trust: TrustWatch,
    pub(super) identity: PeerIdentity,
    /// The limits of a connection without a certificate.
    pub(super) anonymous_limits: Option<AnonymousLimits>,
}

impl<S> PeerStream<S> {
    /// Follows the trust of `local` in the peer.
    pub(super) fn new(stream: TlsStream<S>, local: Option<&Identity>) -> Self {
        let chain = stream.get_ref().1.peer_certificates();
        let trust = local.zip(chain).map(|(local, chain)| VerifiedPeer::new(local, chain).watch(CLOSE_DELAY));
        let identity = PeerIdentity(tls::peer_spiffe_id(chain));
        Self { stream, trust: trust.unwrap_or_default(), identity, anonymous_limits: None }
    }
}

impl Connected for PeerStream {
    type ConnectInfo = Caller;
    fn connect_info(&self) -> Caller {
        let binding = match &self.stream {
            TlsStream::Client(stream) => ChannelBinding::of(stream.get_ref().1),
            TlsStream::Server(stream) => ChannelBinding::of(stream.get_ref().1),
        };
        let leaf = self.stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        Caller { identity: self.identity.clone(), binding, lineage: leaf.and_then(Lineage::of) }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for PeerStream<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.trust.check(cx)?;
        let Self { stream, anonymous_limits, .. } = &mut *self;
        match anonymous_limits {
            None => Pin::new(stream).poll_read(cx, buf).map_err(tls::explain_alert),
            Some(limits) => limits.poll_read(stream, cx, buf),
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for PeerStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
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
}
