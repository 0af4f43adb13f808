//! Packet counters. Each packet is counted once: as delivered, or by the reason why it was dropped.

use serde::{Deserialize, Serialize};

use super::link::DropReason;

/// Packets of one direction since the network was started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PacketCounts {
    /// Handed to the device of the destination.
    #[serde(rename = "passed")]
    pub delivered: u64,
    /// Bytes of the delivered packets.
    #[serde(rename = "passed_bytes")]
    pub delivered_bytes: u64,
    /// Delayed or queued at the moment.
    #[serde(rename = "under_way")]
    pub in_flight: u64,
    /// Lost at random.
    pub lost: u64,
    /// Dropped because the queue was full.
    pub queue_full: u64,
    /// Dropped because the link was cut.
    pub cut: u64,
    /// Dropped because UDP was blocked or throttled.
    #[serde(rename = "udp")]
    pub udp_blocked: u64,
    /// Dropped because TCP or ICMP was blocked.
    #[serde(default)]
    #[serde(rename = "blocked")]
    pub protocol_blocked: u64,
    /// Dropped because they exceeded the MTU.
    pub too_large: u64,
    /// Dropped because the router had too many packets in flight on all links together.
    #[serde(default)]
    pub overrun: u64,
    /// Dropped because their destination port is not public.
    #[serde(default)]
    #[serde(rename = "closed")]
    pub closed_port: u64,
    /// Dropped because their source address belongs to another cluster.
    #[serde(default)]
    #[serde(rename = "foreign")]
    pub spoofed_source: u64,
    /// Dropped because the device of the destination did not accept them.
    #[serde(default)]
    #[serde(rename = "untaken")]
    pub undelivered: u64,
}

impl PacketCounts {
    /// The counter for this reason.
    pub(super) fn drop_counter(&mut self, reason: DropReason) -> &mut u64 {
        match reason {
            DropReason::Lost => &mut self.lost,
            DropReason::QueueFull => &mut self.queue_full,
            DropReason::Cut => &mut self.cut,
            DropReason::UdpBlocked => &mut self.udp_blocked,
            DropReason::ProtocolBlocked => &mut self.protocol_blocked,
            DropReason::TooLarge | DropReason::SilentlyTooLarge => &mut self.too_large,
            DropReason::Overrun => &mut self.overrun,
            DropReason::ClosedPort => &mut self.closed_port,
            DropReason::SpoofedSource => &mut self.spoofed_source,
        }
    }
}
