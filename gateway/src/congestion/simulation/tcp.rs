//! Small models of the flows with which a tunnel shares a link. Windows are in packets. `benches/links` has the real ones.

use std::time::{Duration, Instant};

use crate::congestion::delivery_rate::DeliveryRate;

/// CUBIC (RFC 9438), without HyStart.
pub(super) struct Cubic {
    pub(super) window: f64,
    /// The window before the last loss.
    peak: Option<f64>,
    loss_at: Instant,
}

impl Cubic {
    pub(super) fn new(now: Instant) -> Self {
        Self { window: 10.0, peak: None, loss_at: now }
    }

    pub(super) fn on_ack(&mut self, now: Instant) {
        self.window += self.peak.map_or(1.0, |peak| {
            let past_peak = (now - self.loss_at).as_secs_f64() - (peak * 0.3 / 0.4).cbrt();
            let target = peak + 0.4 * past_peak.powi(3);
            // It grows at least as fast as Reno would.
            (target - self.window).clamp(0.53, self.window / 2.0) / self.window
        });
    }

    pub(super) fn on_loss(&mut self, now: Instant, sent: Instant) {
        if sent > self.loss_at {
            self.peak = Some(self.window);
            self.window = (self.window * 0.7).max(2.0);
            self.loss_at = now;
        }
    }
}

/// The first version of BBR, which Linux has.
pub(super) struct Bbr {
    pub(super) delivery_rate: DeliveryRate,
    /// The packets a second of the last rounds.
    rates: [f64; 10],
    rounds: usize,
    round_start: Instant,
    min_rtt: Duration,
    min_rtt_at: Instant,
    probes_rtt_until: Option<Instant>,
}

impl Bbr {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            delivery_rate: DeliveryRate::new(now),
            rates: [100.0; 10],
            rounds: 0,
            round_start: now,
            min_rtt: Duration::from_secs(1),
            min_rtt_at: now,
            probes_rtt_until: None,
        }
    }

    pub(super) fn on_ack(&mut self, now: Instant, sent: Instant) {
        let rtt = now - sent;
        self.probes_rtt_until.take_if(|until| now > *until);
        if sent >= self.round_start && self.probes_rtt_until.is_none() {
            self.round_start = now;
            self.rounds += 1;
            self.rates[self.rounds % 10] = 0.0;
        }
        let best = &mut self.rates[self.rounds % 10];
        *best = best.max(self.delivery_rate.on_ack(now, sent, 1, rtt));
        let is_expired = now - self.min_rtt_at > Duration::from_secs(10);
        if is_expired {
            self.probes_rtt_until = Some(now + rtt + Duration::from_millis(200));
        }
        if is_expired || rtt < self.min_rtt {
            self.min_rtt = rtt;
            self.min_rtt_at = now;
        }
    }

    fn rate(&self) -> f64 {
        self.rates.into_iter().fold(0.0, f64::max)
    }

    pub(super) fn window(&self) -> u64 {
        let gain = if self.probes_rtt_until.is_some() { 0.0 } else { 2.0 };
        4 + (gain * self.rate() * self.min_rtt.as_secs_f64()) as u64
    }

    /// Returns the packets of a millisecond.
    pub(super) fn pacing_rate(&self) -> f64 {
        let gain = match self.rounds % 8 {
            _ if self.rounds < 8 => 2.9,
            0 => 1.25,
            1 => 0.75,
            _ => 1.0,
        };
        gain * self.rate() / 1_000.0
    }
}
