//! What carries a tunnel: QUIC, or HTTP/2 over TLS on a TCP connection or on a stream through a third cluster.
//!
//! All of them give a [`connection::Connection`] on which both sides open streams. Only this module knows their
//! differences.
//!
//! | module | contents |
//! | --- | --- |
//! | [`connection`], [`stream`] | a connection and the halves of its streams, whatever the transport is |
//! | [`quic`], [`udp`] | QUIC endpoints and their settings; their sockets |
//! | [`tcp`], [`tls`] | TCP sockets; mutual TLS between gateways |
//! | [`http2`], [`counted`] | streams in both directions over one TLS session; the counters of its bytes |

pub mod connection;
pub mod counted;
pub mod http2;
pub mod quic;
pub mod stream;
pub mod tcp;
pub mod tls;
pub mod udp;

/// The most streams that a peer may have open on one tunnel.
const MAX_STREAMS: u32 = 8192;
/// The same for a QUIC tunnel that has never been busy. quinn takes about 70 bytes for each stream that it permits.
const INITIAL_STREAMS: u32 = 800;
/// The most bytes that a stream may have in flight: 200 ms at 320 Mbit/s.
const STREAM_WINDOW: u32 = 8 * 1024 * 1024;
/// The most bytes that all streams of a tunnel may have in flight together. Streams with credits are read as their bytes
/// arrive, so slow readers hold nothing of this window.
const TUNNEL_WINDOW: u32 = 64 * 1024 * 1024;
/// The most bytes of QUIC datagrams that wait to be sent on a tunnel.
pub(crate) const DATAGRAM_SEND_BUFFER: usize = 256 * 1024;
/// The most bytes of QUIC datagrams that wait to be dispatched to their flows. It holds what quinn reads in one turn.
const DATAGRAM_RECEIVE_BUFFER: usize = 1024 * 1024;

/// A transport. A smaller value is preferred.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Transport {
    /// QUIC, on which a lost packet delays only its own stream.
    #[default]
    Quic,
    /// TLS over TCP.
    Tcp,
    /// TLS over a stream that a gateway of a third cluster passes on.
    Transit,
}

impl Transport {
    /// All transports, the preferred one first.
    pub const ALL: [Self; 3] = [Self::Quic, Self::Tcp, Self::Transit];

    /// Returns the name that reports, metrics and commands show.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Quic => "quic",
            Self::Tcp => "tcp",
            Self::Transit => "transit",
        }
    }

    /// Returns what a firewall or a person would call it.
    #[must_use]
    pub fn protocol(self) -> &'static str {
        match self {
            Self::Quic => "UDP",
            Self::Tcp => "TCP",
            Self::Transit => "transit",
        }
    }
}
