//! The congestion control of QUIC tunnels (docs/architecture/decisions.md, 19).
//!
//! Like BBR, it follows the rate and the round trip of a path, and not its losses. It acts only through the window, from which
//! quinn derives the pace.
//!
//! | module | contents |
//! | --- | --- |
//! | `window` | decides the window |
//! | `round`, `delivery_rate` | what acknowledgements say about the path |
//! | `drain` | measures the round trip without the sender's own queue |

mod delivery_rate;
mod drain;
mod round;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;
mod window;

use std::{
    any::Any,
    sync::{
        Arc, LazyLock,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant, SystemTime},
};

use quinn::congestion::{Controller, ControllerFactory};
use quinn_proto::RttEstimator;

pub use self::window::MIN_WINDOW_PACKETS;
pub(crate) use self::window::UNACKNOWLEDGED_PACKETS;
use self::window::{MAX_PERIOD_SECONDS, Window};
use crate::black_hole::FULL_PACKET;

/// The tunnels of all gateways of a cluster may share a bottleneck. They time their drains by the wall clock, so that none
/// takes the queue of the others for foreign traffic.
static EPOCH: LazyLock<Instant> = LazyLock::new(|| {
    let now = Instant::now();
    let unix = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let into_period = Duration::new(unix.as_secs() % MAX_PERIOD_SECONDS, unix.subsec_nanos());
    now.checked_sub(into_period).unwrap_or(now)
});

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

    /// Returns true if data waited for a full path when the last acknowledgement arrived.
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
        let window = Window::new(*EPOCH, now, current_mtu);
        Box::new(BoundedController { window, signals: Arc::clone(&self.signals) })
    }
}

/// The congestion controller of one connection.
#[derive(Clone)]
pub struct BoundedController {
    window: Window,
    signals: Arc<Signals>,
}

impl Controller for BoundedController {
    fn on_sent(&mut self, now: Instant, _bytes: u64, _last_packet_number: u64) {
        self.signals.allows_probe.store(false, Relaxed);
        self.window.on_sent(now);
    }

    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, app_limited: bool, _rtt: &RttEstimator) {
        self.signals.delivered.fetch_add(bytes, Relaxed);
        self.signals.full_packets_delivered.fetch_add(u64::from(bytes >= FULL_PACKET), Relaxed);
        self.window.on_ack(now, sent, bytes, !app_limited);
    }

    fn on_end_acks(&mut self, now: Instant, in_flight: u64, app_limited: bool, _largest: Option<u64>) {
        self.window.on_end_acks(now, in_flight);
        // While the window still grows, data waits for this controller and not for the network.
        self.signals.is_limited.store(!app_limited && self.window.is_path_full(), Relaxed);
    }

    fn on_congestion_event(&mut self, _now: Instant, _sent: Instant, _is_persistent: bool, lost_bytes: u64) {
        self.window.on_loss(lost_bytes);
    }

    fn on_mtu_update(&mut self, new_mtu: u16) {
        self.window.mtu = new_mtu;
    }

    fn window(&self) -> u64 {
        if self.signals.allows_probe.load(Relaxed) { u64::MAX } else { self.window.size() }
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(self.clone())
    }

    fn initial_window(&self) -> u64 {
        MIN_WINDOW_PACKETS * u64::from(self.window.mtu)
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}
