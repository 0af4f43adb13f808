//! The protocols that proxies speak inside mTLS, and their names in ALPN.

use rustls::CommonState;

const HTTP1_V3: &[u8] = b"isthmus-http1/3";
const TCP: &[u8] = b"isthmus-tcp/1";
const TCP_TO_POD: &[u8] = b"isthmus-tcp-pod/1";

/// The protocol inside mTLS, negotiated by ALPN. With each, both sides first exchange metadata (docs/architecture/decisions.md, 21).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum InnerProtocol {
    Http1,
    Http2,
    /// Opaque bytes.
    Tcp,
    /// Opaque bytes of an application that has called the pod's address, and not the service in the server name. Such a
    /// call does not pass the waypoint of that service. Servers before release 0.4 select plain TCP.
    TcpToPod,
}

impl InnerProtocol {
    pub(crate) const ALL: [Self; 3] = [Self::Http2, Self::Http1, Self::Tcp];

    /// Returns the names of its versions, the newest first. Version 2 of HTTP has offers, and marks retried errors. For version 3, see
    /// [`is_http1_v3`].
    pub(crate) fn alpn(self) -> &'static [&'static [u8]] {
        match self {
            Self::Http1 => &[HTTP1_V3, b"isthmus-http1/2", b"isthmus-http1/1"],
            Self::Http2 => &[b"isthmus-h2/2", b"isthmus-h2/1"],
            Self::Tcp => &[TCP],
            Self::TcpToPod => &[TCP_TO_POD, TCP],
        }
    }

    /// Returns the names that a server accepts.
    pub(crate) fn all_alpn() -> Vec<&'static [u8]> {
        [Self::Http2, Self::Http1, Self::TcpToPod].map(Self::alpn).concat()
    }

    /// Returns how a server reads a connection.
    pub(crate) fn of_alpn(name: &[u8]) -> Option<Self> {
        if name == TCP_TO_POD {
            return Some(Self::Tcp);
        }
        Self::ALL.into_iter().find(|protocol| protocol.alpn().contains(&name))
    }
}

/// Returns true if both sides of an inner connection know offers. The handshake tells, and not the metadata, because the
/// first request of a connection leaves before the server's metadata has arrived.
pub(crate) fn knows_offers(session: &CommonState) -> bool {
    session.alpn_protocol().is_some_and(|name| !name.ends_with(b"/1"))
}

/// Returns true if both sides of an inner connection make these promises, which releases before 0.6.0 do not:
///
/// - Once the client has sent credentials that log a connection in, it sends only the requests of that user's connection.
/// - The server sends TLS's `close_notify` before a response only if it has read no request.
pub(crate) fn is_http1_v3(session: &CommonState) -> bool {
    session.alpn_protocol() == Some(HTTP1_V3)
}

/// Returns true if an inner connection is one of [`InnerProtocol::TcpToPod`].
pub(crate) fn is_to_pod(session: &CommonState) -> bool {
    session.alpn_protocol() == Some(TCP_TO_POD)
}
