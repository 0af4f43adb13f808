//! Fills the row of a tunnel from its monitor.

use std::time::Instant;

use isthmus_runtime::wall_clock::millis;

use super::monitor::{Monitor, loss_ppm};
pub use crate::tunnel::Row;
use crate::{path::TunnelHealth, transport::Transport};

impl Monitor {
    /// Returns the row of this tunnel.
    pub(super) fn row(&self, carries_new_streams: bool, now: Instant) -> Row {
        let tunnel = &self.tunnel;
        let bytes = tunnel.traffic.total();
        Row {
            tunnel: tunnel.info.id.clone(),
            cluster: tunnel.info.cluster.to_string(),
            direction: tunnel.info.direction(),
            gateway: tunnel.peer.name.clone(),
            address: tunnel.connection.remote_address().to_string(),
            state: match self.health {
                TunnelHealth::Up | TunnelHealth::Overdue => "up",
                TunnelHealth::Draining => "draining",
                TunnelHealth::Suspect => "suspect",
            },
            transport: tunnel.info.transport.as_str(),
            via: tunnel.info.via().map(ToString::to_string),
            version: tunnel.peer.version,
            carries_new_streams,
            congestion: match tunnel.info.transport {
                Transport::Quic => "bbr, bounded",
                Transport::Tcp if tunnel.info.lacks_bbr => "the kernel's default",
                Transport::Tcp => "bbr",
                Transport::Transit => "of the carrier",
            },
            rtt_us: tunnel.rtt_us(),
            loss_ppm: loss_ppm(std::iter::once(self)),
            silent_ms: millis(now.saturating_duration_since(self.answered_at)),
            streams: tunnel.streams(),
            stalled_streams: tunnel.stalled_streams(),
            bytes_sent: bytes.sent,
            bytes_received: bytes.received,
            bytes_on_lanes: tunnel.traffic.on_lanes(),
            window_bytes: self.stats.window,
            mtu: self.stats.mtu,
        }
    }
}
