//! BBR with a bounded congestion window (docs/architecture/decisions.md, 19).
//!
//! quinn's BBR lets its window grow while light traffic never fills it: to 2.2 MB after 50 s of 1,000 small requests a
//! second. A later burst would be sent at once and overload the path. Under load it keeps a queue of a whole round trip.
//! This controller holds the window below a limit that follows what the path carries.

mod delivery_rate;
mod limit;

use std::{
    any::Any,
    sync::{
        Arc, LazyLock,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Instant,
};

use quinn::congestion::{BbrConfig, Controller, ControllerFactory, ControllerMetrics};
use quinn_proto::RttEstimator;

pub use self::limit::MIN_WINDOW_PACKETS;
pub(crate) use self::limit::UNACKNOWLEDGED_PACKETS;
use self::limit::WindowLimit;
use crate::black_hole::FULL_PACKET;

/// The tunnels of a gateway may share a bottleneck, so all of them count their periods from the same moment.
static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);

/// What the controller of a connection and its tunnel tell each other.
#[derive(Debug, Default)]
pub struct Signals {
    delivered: AtomicU64,
    full_packets_delivered: AtomicU64,
    is_limited: AtomicBool,
    allows_probe: AtomicBool,
}

impl Signals {
    /// Returns the bytes that the peer has acknowledged.
    #[must_use]
    pub fn delivered(&self) -> u64 {
        self.delivered.load(Relaxed)
    }

    /// Returns the number of full packets that the peer has acknowledged.
    #[must_use]
    pub fn full_packets_delivered(&self) -> u64 {
        self.full_packets_delivered.load(Relaxed)
    }

    /// Returns true if data waited for the window when the last acknowledgement arrived.
    #[must_use]
    pub fn is_limited(&self) -> bool {
        self.is_limited.load(Relaxed)
    }

    /// Lets the next batch of packets pass a full window. During an outage QUIC doubles the time between its own probes
    /// without a limit, so it would notice the end of a long outage as late as the outage was long.
    pub fn allow_probe(&self) {
        self.allows_probe.store(true, Relaxed);
    }
}

/// Creates the [`BoundedController`] of one connection, and a new one whenever its peer moves.
#[derive(Debug)]
pub struct BoundedBbr {
    /// Shared with the tunnel.
    pub signals: Arc<Signals>,
}

impl ControllerFactory for BoundedBbr {
    fn build(self: Arc<Self>, now: Instant, current_mtu: u16) -> Box<dyn Controller> {
        let bbr = Arc::new(BbrConfig::default()).build(now, current_mtu);
        let limit = WindowLimit::new(*EPOCH, now, current_mtu);
        Box::new(BoundedController {
            inner: bbr,
            max_window: limit.window(),
            limit,
            signals: Arc::clone(&self.signals),
        })
    }
}

/// quinn's BBR controller with a limit on its window.
pub struct BoundedController {
    inner: Box<dyn Controller>,
    limit: WindowLimit,
    /// The last result of `limit`. quinn asks for the window several times for each packet.
    max_window: u64,
    signals: Arc<Signals>,
}

impl Controller for BoundedController {
    fn on_sent(&mut self, now: Instant, bytes: u64, last_packet_number: u64) {
        self.signals.allows_probe.store(false, Relaxed);
        self.limit.delivery_rate.on_sent(now);
        self.inner.on_sent(now, bytes, last_packet_number);
    }

    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, app_limited: bool, rtt: &RttEstimator) {
        self.signals.delivered.fetch_add(bytes, Relaxed);
        self.signals.full_packets_delivered.fetch_add(u64::from(bytes >= FULL_PACKET), Relaxed);
        self.signals.is_limited.store(!app_limited, Relaxed);
        self.limit.on_ack(now, sent, bytes, !app_limited);
        self.inner.on_ack(now, sent, bytes, app_limited, rtt);
    }

    fn on_end_acks(&mut self, now: Instant, in_flight: u64, app_limited: bool, largest: Option<u64>) {
        if in_flight == 0 {
            self.limit.delivery_rate.on_idle();
        }
        self.max_window = self.limit.window();
        self.inner.on_end_acks(now, in_flight, app_limited, largest);
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, persistent: bool, lost_bytes: u64) {
        self.limit.on_loss(lost_bytes);
        self.inner.on_congestion_event(now, sent, persistent, lost_bytes);
    }

    fn on_mtu_update(&mut self, new_mtu: u16) {
        self.limit.mtu = new_mtu;
        self.max_window = self.limit.window();
        self.inner.on_mtu_update(new_mtu);
    }

    fn window(&self) -> u64 {
        if self.signals.allows_probe.load(Relaxed) {
            return u64::MAX;
        }
        self.inner.window().max(self.limit.floor()).min(self.max_window)
    }

    fn metrics(&self) -> ControllerMetrics {
        let mut metrics = self.inner.metrics();
        metrics.congestion_window = self.window();
        metrics
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(Self {
            inner: self.inner.clone_box(),
            limit: self.limit.clone(),
            max_window: self.max_window,
            signals: Arc::clone(&self.signals),
        })
    }

    fn initial_window(&self) -> u64 {
        self.inner.initial_window()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn bbrs_smallest_window_is_raised_and_most_on_a_short_path() {
        for (rtt_ms, packets) in [(1, 32), (50, 5)] {
            let now = Instant::now();
            let mut smallest = BbrConfig::default();
            smallest.initial_window(4 * 1200);
            let inner = Arc::new(smallest).build(now, 1200);
            let mut limit = WindowLimit::new(now, now, 1200);
            limit.on_ack(now + Duration::from_millis(rtt_ms), now, 100, false);
            let controller = BoundedController { inner, max_window: limit.window(), limit, signals: Arc::default() };
            assert_eq!(controller.window(), packets * 1200, "at {rtt_ms} ms");
        }
    }
}
