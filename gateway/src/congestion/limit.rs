//! Decides the limit of a congestion window from acknowledgements. Time is an argument.
//!
//! The limit is a multiple, the *gain*, of what the path holds: the best recent delivery rate times the smallest recent
//! round trip. Whatever exceeds that product waits in the queue of the bottleneck, and every small request waits behind
//! it. So the gain is high only while the rate is being found, and while other flows keep the queue filled, against which
//! a low gain would starve. To tell its own queue from theirs, the sender empties its own at the start of each period.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use super::delivery_rate::DeliveryRate;

/// The packets that a peer may leave unacknowledged until it has something to send itself, or 25 ms have passed. With the
/// default of one, two small requests in a row already cost a packet that carries nothing else.
pub(crate) const UNACKNOWLEDGED_PACKETS: u32 = 3;
/// With a smaller window, each flight would wait for these 25 ms. One more packet makes the peer acknowledge at once, and
/// quinn does not send the packet that would fill the window.
const FLOOR_PACKETS: u64 = UNACKNOWLEDGED_PACKETS as u64 + 2;
/// The smallest limit, so that the first burst on a quiet tunnel is sent at once.
pub const MIN_WINDOW_PACKETS: u64 = 32;
/// A round lasts one round trip, and this long at least.
const MIN_ROUND: Duration = Duration::from_millis(10);
/// The number of recent rounds whose best rate counts.
const RATE_ROUNDS: usize = 10;
/// Light traffic says nothing about a path, so the rate of the last transfer is kept for this time.
const RATE_MEMORY: Duration = Duration::from_secs(30);
/// The smallest round trip is taken from the current window of this length and the one before it.
const RTT_WINDOW: Duration = Duration::from_secs(10);
/// Below this round trip, delays of scheduling are as long as the queue would be, and the gain stays high.
const MIN_RTT_FOR_LOW_GAIN: Duration = Duration::from_millis(20);

const HIGH_GAIN: f64 = 2.0;
const LOW_GAIN: f64 = 1.2;
const DRAIN_GAIN: f64 = 0.75;
/// The rate is found once it has not grown by [`GROWTH`] for [`FLAT_ROUNDS`] rounds.
const GROWTH: f64 = 1.25;
const FLAT_ROUNDS: u32 = 3;
/// The queue counts as empty if a round trip is at most this many times the smallest one.
const EMPTY_QUEUE: f64 = 1.1;
/// With more loss than this, a low gain would not replace what is lost.
const MAX_LOSS_FOR_LOW_GAIN: f64 = 0.05;

/// What happened in a round, or in a period.
#[derive(Clone, Copy, Debug, Default)]
struct Interval {
    min_rtt: Option<Duration>,
    delivered: u64,
    /// The bytes that were acknowledged while more data waited for the window.
    limited: u64,
    lost: u64,
}

impl Interval {
    fn on_ack(&mut self, rtt: Duration, bytes: u64, is_limited: bool) {
        self.min_rtt = Some(self.min_rtt.map_or(rtt, |least| least.min(rtt)));
        self.delivered += bytes;
        self.limited += if is_limited { bytes } else { 0 };
    }

    fn is_limited(&self) -> bool {
        self.limited * 2 > self.delivered
    }
}

/// The limit of one connection's window.
#[derive(Clone, Debug)]
pub(super) struct WindowLimit {
    pub(super) mtu: u16,
    /// Periods are counted from here. Connections that share it empty their queues at the same time.
    epoch: Instant,
    pub(super) delivery_rate: DeliveryRate,
    /// The best delivery rate of each recent round in bytes a second, newest last.
    rates: VecDeque<f64>,
    round: Interval,
    round_start: Instant,
    /// The end of the last round that used the best rate, or found it.
    transfer_at: Instant,
    /// The rate that the next rounds have to exceed, and the number of rounds that did not.
    rate_to_beat: f64,
    flat_rounds: u32,
    period: Interval,
    period_end: Instant,
    drain_end: Instant,
    is_draining: bool,
    is_contended: bool,
    /// Of the current window, and of the one before it.
    min_rtts: [Option<Duration>; 2],
    rtt_window_start: Instant,
}

impl WindowLimit {
    pub(super) fn new(epoch: Instant, now: Instant, mtu: u16) -> Self {
        Self {
            mtu,
            epoch,
            delivery_rate: DeliveryRate::new(now),
            rates: VecDeque::from([0.0]),
            round: Interval::default(),
            round_start: now,
            transfer_at: now,
            rate_to_beat: 0.0,
            flat_rounds: 0,
            period: Interval::default(),
            period_end: now,
            drain_end: now,
            is_draining: false,
            is_contended: false,
            min_rtts: [None; 2],
            rtt_window_start: now,
        }
    }

    pub(super) fn on_loss(&mut self, bytes: u64) {
        self.period.lost += bytes;
    }

    /// Records an acknowledgement. `is_limited` is true if more data waits for the window.
    pub(super) fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, is_limited: bool) {
        if now.saturating_duration_since(self.round_start) >= self.min_rtt().max(MIN_ROUND) {
            self.end_round(now);
        }
        if now >= self.period_end {
            self.end_period(now);
        }
        self.is_draining = now < self.drain_end;
        let rtt = now.saturating_duration_since(sent);
        self.record_rtt(rtt, now);
        self.round.on_ack(rtt, bytes, is_limited);
        self.period.on_ack(rtt, bytes, is_limited);
        // On a short path, a burst passes much faster than the receiver could keep up for a whole round.
        let rate = self.delivery_rate.on_ack(now, sent, bytes, MIN_ROUND);
        if let Some(best) = self.rates.back_mut() {
            *best = best.max(rate);
        }
    }

    fn record_rtt(&mut self, rtt: Duration, now: Instant) {
        let [current, previous] = &mut self.min_rtts;
        if now.saturating_duration_since(self.rtt_window_start) >= RTT_WINDOW {
            *previous = current.take();
            self.rtt_window_start = now;
        }
        *current = Some(current.map_or(rtt, |least| least.min(rtt)));
    }

    fn end_round(&mut self, now: Instant) {
        let round = std::mem::take(&mut self.round);
        self.round_start = now;
        let rate = self.rates.back().copied().unwrap_or(0.0);
        if !round.is_limited() {
            self.rate_to_beat = 0.0;
            self.flat_rounds = 0;
        } else if rate >= self.rate_to_beat {
            self.rate_to_beat = rate * GROWTH;
            self.flat_rounds = 0;
        } else {
            self.flat_rounds = self.flat_rounds.saturating_add(1);
            self.rate_to_beat = self.rate_to_beat.min(self.best_rate() * GROWTH);
        }
        let product = self.best_rate() * self.min_rtt().as_secs_f64();
        if round.is_limited() || round.delivered as f64 >= product / 2.0 {
            self.transfer_at = now;
        }
        if !round.is_limited() && now.saturating_duration_since(self.transfer_at) < RATE_MEMORY {
            return;
        }
        if self.rates.len() == RATE_ROUNDS {
            self.rates.pop_front();
        }
        self.rates.push_back(0.0);
    }

    fn end_period(&mut self, now: Instant) {
        let period = std::mem::take(&mut self.period);
        if period.limited == 0 && period.min_rtt.is_some() {
            // Without a queue of its own, the sender has seen the round trip as it is now, also if it has grown.
            self.min_rtts = [period.min_rtt, None];
            self.rtt_window_start = now;
        }
        let min_rtt = self.min_rtt();
        let has_queue = period.min_rtt.is_some_and(|least| least > min_rtt.mul_f64(EMPTY_QUEUE));
        self.is_contended = has_queue || period.lost as f64 > period.delivered as f64 * MAX_LOSS_FOR_LOW_GAIN;
        // A period has eight round trips or more. Its length is a power of two, so that it is the same on all connections.
        let seconds = (min_rtt * 8).as_secs().saturating_add(1).next_power_of_two();
        let elapsed = now.saturating_duration_since(self.epoch).as_secs();
        let start = self.epoch + Duration::from_secs(elapsed - elapsed % seconds);
        self.period_end = start + Duration::from_secs(seconds);
        self.drain_end = start + min_rtt * 2;
    }

    fn min_rtt(&self) -> Duration {
        self.min_rtts.into_iter().flatten().min().unwrap_or_default()
    }

    fn best_rate(&self) -> f64 {
        self.rates.iter().copied().fold(0.0, f64::max)
    }

    fn gain(&self) -> f64 {
        if self.flat_rounds < FLAT_ROUNDS || self.min_rtt() < MIN_RTT_FOR_LOW_GAIN {
            HIGH_GAIN
        } else if self.is_draining {
            DRAIN_GAIN
        } else if self.is_contended {
            HIGH_GAIN
        } else {
            LOW_GAIN
        }
    }

    /// Returns the bytes that may be in flight whatever BBR says.
    ///
    /// On a short path, BBR goes down to four packets whenever it measures the round trip. quinn sends no acknowledgement
    /// while its own window is full, so two such senders would wait for each other until a timer expires.
    pub(super) fn floor(&self) -> u64 {
        let packets = if self.min_rtt() < MIN_ROUND { MIN_WINDOW_PACKETS } else { FLOOR_PACKETS };
        packets * u64::from(self.mtu)
    }

    /// Returns the limit in bytes.
    pub(super) fn window(&self) -> u64 {
        // A rate is measured over a round, so the bytes of a whole round may be in flight.
        let product = self.best_rate() * self.min_rtt().max(MIN_ROUND).as_secs_f64();
        ((self.gain() * product) as u64).max(MIN_WINDOW_PACKETS * u64::from(self.mtu))
    }
}

#[cfg(test)]
mod tests;
