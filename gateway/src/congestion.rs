//! BBR with a bounded congestion window (docs/decisions.md, 19).
//!
//! quinn's BBR lets its window grow while light traffic never fills it: to 2.2 MB after 50 s of 1,000 small requests a
//! second. A later burst would be sent at once and overload the path. This controller holds the window at twice the
//! best recent delivery rate times the smallest recent round trip, and at [`MIN_WINDOW_PACKETS`] at least.

use std::{
    any::Any,
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use quinn::congestion::{BbrConfig, Controller, ControllerFactory, ControllerMetrics};
use quinn_proto::RttEstimator;

/// The smallest limit of the window, so that the first burst on a quiet tunnel is sent at once.
pub const MIN_WINDOW_PACKETS: u64 = 32;
/// One delivery rate is kept for each round trip, and for each interval of this length at least.
const MIN_RATE_INTERVAL: Duration = Duration::from_millis(10);
/// The number of recent intervals whose best rate counts.
const RATE_SAMPLES: usize = 10;
/// The most send times that are remembered.
const MAX_SENT_SAMPLES: usize = 4096;
/// The smallest round trip is taken from the current window of this length and the one before it.
const RTT_WINDOW: Duration = Duration::from_secs(10);

/// What the controller of a connection and its tunnel tell each other.
#[derive(Debug, Default)]
pub struct Signals {
    delivered: AtomicU64,
    is_limited: AtomicBool,
    allows_probe: AtomicBool,
}

impl Signals {
    /// Returns the bytes that the peer has acknowledged.
    #[must_use]
    pub fn delivered(&self) -> u64 {
        self.delivered.load(Relaxed)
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
        Box::new(BoundedController {
            inner: bbr,
            limit: WindowLimit::new(now, current_mtu),
            signals: Arc::clone(&self.signals),
        })
    }
}

/// quinn's BBR controller with a limit on its window.
pub struct BoundedController {
    inner: Box<dyn Controller>,
    limit: WindowLimit,
    signals: Arc<Signals>,
}

/// Computes the limit of the window from acknowledgements.
#[derive(Clone, Debug)]
struct WindowLimit {
    mtu: u64,
    interval_start: Instant,
    /// Bytes acknowledged since the connection was opened.
    delivered: u64,
    /// The times at which packets were sent, oldest first, each with the value of `delivered` at that time.
    sent_samples: VecDeque<(Instant, u64)>,
    /// The best delivery rate of each recent interval in bytes a second, newest last.
    rates: VecDeque<f64>,
    current_min_rtt: Option<Duration>,
    previous_min_rtt: Option<Duration>,
    rtt_window_start: Instant,
}

impl WindowLimit {
    fn new(now: Instant, mtu: u16) -> Self {
        let (sent_samples, rates) = (VecDeque::new(), VecDeque::from([0.0]));
        let mtu = u64::from(mtu);
        Self {
            mtu,
            interval_start: now,
            delivered: 0,
            sent_samples,
            rates,
            current_min_rtt: None,
            previous_min_rtt: None,
            rtt_window_start: now,
        }
    }

    fn sent(&mut self, now: Instant) {
        if self.sent_samples.back().is_none_or(|(at, _)| *at < now) {
            if self.sent_samples.len() == MAX_SENT_SAMPLES {
                self.sent_samples.pop_front();
            }
            self.sent_samples.push_back((now, self.delivered));
        }
    }

    /// Returns the bytes delivered a second between the sending of a packet and its acknowledgement (BBR's delivery
    /// rate).
    fn delivery_rate(&mut self, now: Instant, sent: Instant) -> f64 {
        // Acknowledgements of even older packets may still arrive. They are measured from the oldest time that is left.
        while self.sent_samples.front().is_some_and(|(at, _)| *at < sent) && self.sent_samples.len() > 1 {
            self.sent_samples.pop_front();
        }
        let Some((at, before)) = self.sent_samples.front() else { return 0.0 };
        let elapsed = now.saturating_duration_since(*at);
        if elapsed.is_zero() { 0.0 } else { self.delivered.saturating_sub(*before) as f64 / elapsed.as_secs_f64() }
    }

    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64) {
        let rtt = now.saturating_duration_since(sent);
        if now.saturating_duration_since(self.rtt_window_start) >= RTT_WINDOW {
            (self.previous_min_rtt, self.current_min_rtt, self.rtt_window_start) = (self.current_min_rtt, None, now);
        }
        self.current_min_rtt = Some(self.current_min_rtt.map_or(rtt, |least| least.min(rtt)));
        self.delivered = self.delivered.saturating_add(bytes);
        if now.saturating_duration_since(self.interval_start) >= MIN_RATE_INTERVAL.max(self.min_rtt()) {
            if self.rates.len() == RATE_SAMPLES {
                self.rates.pop_front();
            }
            self.rates.push_back(0.0);
            self.interval_start = now;
        }
        let rate = self.delivery_rate(now, sent);
        if let Some(best) = self.rates.back_mut() {
            *best = best.max(rate);
        }
    }

    fn min_rtt(&self) -> Duration {
        self.current_min_rtt.into_iter().chain(self.previous_min_rtt).min().unwrap_or_default()
    }

    fn min_window(&self) -> u64 {
        MIN_WINDOW_PACKETS * self.mtu
    }

    fn window(&self) -> u64 {
        let best = self.rates.iter().copied().fold(0.0, f64::max);
        // Below the interval that a rate is measured over, the round trip is too short to use: the bytes of a whole
        // interval may be in flight.
        let rtt = self.min_rtt().max(MIN_RATE_INTERVAL).as_secs_f64();
        ((2.0 * best * rtt) as u64).max(self.min_window())
    }
}

impl Controller for BoundedController {
    fn on_sent(&mut self, now: Instant, bytes: u64, last_packet_number: u64) {
        self.signals.allows_probe.store(false, Relaxed);
        self.limit.sent(now);
        self.inner.on_sent(now, bytes, last_packet_number);
    }

    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, app_limited: bool, rtt: &RttEstimator) {
        self.signals.delivered.fetch_add(bytes, Relaxed);
        self.signals.is_limited.store(!app_limited, Relaxed);
        self.limit.on_ack(now, sent, bytes);
        self.inner.on_ack(now, sent, bytes, app_limited, rtt);
    }

    fn on_end_acks(&mut self, now: Instant, in_flight: u64, app_limited: bool, largest: Option<u64>) {
        self.inner.on_end_acks(now, in_flight, app_limited, largest);
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, persistent: bool, lost_bytes: u64) {
        self.inner.on_congestion_event(now, sent, persistent, lost_bytes);
    }

    fn on_mtu_update(&mut self, new_mtu: u16) {
        self.limit.mtu = u64::from(new_mtu);
        self.inner.on_mtu_update(new_mtu);
    }

    fn window(&self) -> u64 {
        if self.signals.allows_probe.load(Relaxed) {
            return u64::MAX;
        }
        self.inner.window().min(self.limit.window())
    }

    fn metrics(&self) -> ControllerMetrics {
        let mut metrics = self.inner.metrics();
        metrics.congestion_window = self.window();
        metrics
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(Self { inner: self.inner.clone_box(), limit: self.limit.clone(), signals: Arc::clone(&self.signals) })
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
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Acknowledges `bytes` every `every` for `seconds`, each time one round trip after they were sent.
    fn simulate(
        bound: &mut WindowLimit,
        from: Instant,
        bytes: u64,
        every: Duration,
        rtt: Duration,
        seconds: u64,
    ) -> Instant {
        let mut now = from;
        // Send times without an acknowledgement yet.
        let mut in_flight = VecDeque::new();
        while now < from + Duration::from_secs(seconds) {
            now += every;
            bound.sent(now);
            in_flight.push_back(now);
            while in_flight.front().is_some_and(|sent| now >= *sent + rtt) {
                let sent = in_flight.pop_front().unwrap();
                bound.on_ack(now, sent, bytes);
            }
        }
        now
    }

    #[test]
    fn light_traffic_keeps_the_minimum_window_and_bulk_gets_twice_its_delivery_rate() {
        let start = Instant::now();
        let mut bound = WindowLimit::new(start, 1200);
        assert_eq!(bound.window(), 32 * 1200);
        let now = simulate(&mut bound, start + MS, 100, MS, 50 * MS, 50);
        assert_eq!(bound.window(), 32 * 1200, "1,000 a second of 100 bytes");
        let now = simulate(&mut bound, now, 20_000, MS, 50 * MS, 5);
        let product = 20_000_000.0 * 0.05;
        assert!((1.9..2.3).contains(&(bound.window() as f64 / product)), "{}", bound.window());
        simulate(&mut bound, now, 100, MS, 50 * MS, 5);
        assert_eq!(bound.window(), 32 * 1200, "old rates are forgotten");
    }

    #[test]
    fn a_longer_rtt_is_adopted_within_two_windows() {
        let start = Instant::now();
        let mut bound = WindowLimit::new(start, 1200);
        let now = simulate(&mut bound, start, 20_000, MS, 10 * MS, 5);
        simulate(&mut bound, now, 20_000, MS, 100 * MS, 25);
        let product = 20_000_000.0 * 0.1;
        assert!((1.9..2.3).contains(&(bound.window() as f64 / product)), "{}", bound.window());
    }
}
