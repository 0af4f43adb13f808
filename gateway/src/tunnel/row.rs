//! A tunnel as `GET /tunnels` on the admin port shows it.

use serde::Serialize;

#[doc(hidden)]
#[allow(deprecated)]
pub use crate::compat::tunnel::TRANSPORT;

/// One row of `GET /tunnels`.
#[derive(Clone, Debug, Serialize)]
pub struct Row {
    /// The id of the tunnel.
    pub tunnel: String,
    /// The remote cluster.
    pub cluster: String,
    /// `out` if this gateway dialled the tunnel, `in` if the peer did.
    pub direction: &'static str,
    /// The name of the remote gateway.
    pub gateway: String,
    /// The address of the remote gateway, or of the one that gives transit.
    pub address: String,
    /// `up`, `draining` or `suspect`.
    pub state: &'static str,
    /// `quic`, `tcp` or `transit`.
    pub transport: &'static str,
    /// The cluster that gives transit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub via: Option<String>,
    /// The protocol version that both gateways speak.
    pub version: u32,
    /// True if this gateway opens its new streams here. The other tunnels stand by.
    pub carries_new_streams: bool,
    /// The congestion control algorithm.
    pub congestion: &'static str,
    /// The median round trip in microseconds.
    pub rtt_us: u64,
    /// The smoothed packet loss in parts per million; 0 unless the transport is QUIC.
    pub loss_ppm: u32,
    /// Milliseconds since the peer answered last.
    pub silent_ms: u64,
    /// Open streams.
    pub streams: usize,
    /// Streams whose local reader has stopped.
    pub stalled_streams: usize,
    /// Bytes of streams that were sent.
    pub bytes_sent: u64,
    /// Bytes of streams that were received.
    pub bytes_received: u64,
    /// The part of the sent and received bytes that its lanes have carried.
    pub bytes_on_lanes: u64,
    /// The congestion window in bytes; 0 unless the transport is QUIC.
    pub window_bytes: u64,
    /// The largest packet in bytes; 0 unless the transport is QUIC.
    pub mtu: u16,
}
