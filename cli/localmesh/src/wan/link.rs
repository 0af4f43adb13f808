//! One direction of a link: a pure state machine with a seed. It returns when a packet arrives, or why it is dropped.
//!
//! Time is an argument, so tests run in virtual time; the same seed and packets always give the same outcomes. The
//! checks run in this order: cut, blocked protocols, MTU, queue, random loss (a lost packet has used the rate already),
//! delay.

use std::time::Duration;

use fastrand::Rng;

use super::{
    loss_model::LossModel,
    rate_limiter::RateLimiter,
    settings::{LinkSettings, UdpPolicy},
};

/// Throttled UDP may exceed its rate for bursts of this length.
const UDP_BURST_MS: u64 = 50;
/// Minimum additional delay of a reordered packet.
const MIN_REORDER_DELAY: Duration = Duration::from_millis(1);

/// The properties of a packet that matter here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Packet {
    /// Length including the IP header.
    pub bytes: u16,
    /// Its transport protocol.
    pub protocol: Protocol,
}

/// Transport protocol of a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the protocols' names")]
pub enum Protocol {
    Udp,
    Tcp,
    Icmp,
    Other,
}

/// What happens to a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PacketOutcome {
    /// It arrives at this time.
    ArrivesAt(Duration),
    /// It is dropped.
    Dropped(DropReason),
}

/// Reasons to drop a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DropReason {
    /// The link is cut.
    Cut,
    /// UDP is blocked, or exceeds its rate.
    UdpBlocked,
    /// TCP or ICMP is blocked.
    ProtocolBlocked,
    /// It exceeds the MTU, and its sender is told.
    TooLarge,
    /// It exceeds the MTU, and its sender is not told.
    SilentlyTooLarge,
    /// The queue is full.
    QueueFull,
    /// It was lost at random.
    Lost,
    /// Too many packets are in flight on all links together.
    Overrun,
    /// Its destination port is not public.
    ClosedPort,
    /// Its source address belongs to another cluster.
    SpoofedSource,
}

/// One direction of a link.
#[derive(Clone, Debug)]
pub struct Link {
    settings: LinkSettings,
    random: Rng,
    loss_model: LossModel,
    rate_limiter: RateLimiter,
    udp_limiter: RateLimiter,
    last_arrival: Duration,
}

impl Link {
    /// Creates an idle link.
    #[must_use]
    pub fn new(seed: u64, settings: LinkSettings) -> Self {
        let (loss_model, rate_limiter, udp_limiter, last_arrival) = Default::default();
        Self { settings, random: Rng::with_seed(seed), loss_model, rate_limiter, udp_limiter, last_arrival }
    }

    /// Its current settings.
    #[must_use]
    pub fn settings(&self) -> &LinkSettings {
        &self.settings
    }

    /// Changes the settings. Packets in flight keep their arrival time.
    pub fn update_settings(&mut self, now: Duration, settings: LinkSettings) {
        self.rate_limiter.change_rate(now, self.settings.rate, settings.rate);
        // With a shorter delay new packets may overtake those that are still in flight.
        if settings.delay_us != self.settings.delay_us || settings.jitter_us != self.settings.jitter_us {
            self.last_arrival = Duration::ZERO;
        }
        self.settings = settings;
    }

    /// Sends a packet at `now`; calls must be in the order of time.
    pub fn send(&mut self, now: Duration, packet: Packet) -> PacketOutcome {
        let settings = self.settings;
        if settings.cut {
            return PacketOutcome::Dropped(DropReason::Cut);
        }
        if packet.protocol == Protocol::Udp && !self.allows_udp(now, packet.bytes) {
            return PacketOutcome::Dropped(DropReason::UdpBlocked);
        }
        if packet.protocol == Protocol::Tcp && settings.tcp_blocked
            || packet.protocol == Protocol::Icmp && settings.icmp_blocked
        {
            return PacketOutcome::Dropped(DropReason::ProtocolBlocked);
        }
        if packet.bytes > settings.max_packet_bytes() {
            let reason = if settings.icmp_blocked { DropReason::SilentlyTooLarge } else { DropReason::TooLarge };
            return PacketOutcome::Dropped(reason);
        }
        let bytes = u64::from(packet.bytes);
        let Some(left) = self.rate_limiter.enqueue(now, bytes, settings.rate, settings.queue_bytes()) else {
            return PacketOutcome::Dropped(DropReason::QueueFull);
        };
        if self.loss_model.drops_next(&mut self.random, settings.loss, settings.burst) {
            return PacketOutcome::Dropped(DropReason::Lost);
        }
        PacketOutcome::ArrivesAt(self.arrival_time(left))
    }

    fn allows_udp(&mut self, now: Duration, bytes: u16) -> bool {
        match self.settings.udp {
            UdpPolicy::Open => true,
            UdpPolicy::Blocked => false,
            UdpPolicy::Throttled(rate) => {
                let burst = rate / 8 * UDP_BURST_MS / 1000;
                self.udp_limiter.enqueue(now, u64::from(bytes), rate, burst).is_some()
            }
        }
    }

    /// Arrival time of a packet that has left the queue at `sent_at`. Packets stay in order unless one is reordered on
    /// purpose.
    fn arrival_time(&mut self, sent_at: Duration) -> Duration {
        let (delay, jitter) = (self.settings.delay(), self.settings.jitter());
        let mut arrives_at = sent_at.saturating_add(delay);
        if !jitter.is_zero() {
            // Jitter never makes the total delay negative.
            arrives_at =
                arrives_at.saturating_add(jitter.mul_f64(2.0 * self.random.f64())).saturating_sub(jitter).max(sent_at);
        }
        if self.settings.reorder > 0.0 && self.random.f64() < self.settings.reorder {
            return arrives_at.saturating_add(MIN_REORDER_DELAY.max(delay / 4));
        }
        self.last_arrival = self.last_arrival.max(arrives_at);
        self.last_arrival
    }
}

#[cfg(test)]
mod tests;
