//! Decides the congestion window from acknowledgements. Time is an argument.
//!
//! The window is what the path holds, which is the best recent delivery rate times the *base* round trip, plus a short queue.
//! Neither measurement outlives a few seconds of load, so an old tunnel behaves as a new one.
//!
//! The base is the round trip that a [`Drain`] leaves. It includes the queue of other flows, so they cannot starve the tunnel.
//! The greater the tunnel's share of a link, the more its drain lowers the base, and so its window. That settles at about half
//! of the link. Loss only shortens the queue, because a long link also loses packets while it is empty.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use super::{
    delivery_rate::DeliveryRate,
    drain::{Drain, Measurement},
    round::{MIN_ROUND, Round},
};

/// The packets that a peer may leave unacknowledged until it has something to send itself, or 25 ms have passed. With the
/// default of one, two small requests in a row already cost a packet that carries nothing else.
pub(crate) const UNACKNOWLEDGED_PACKETS: u32 = 3;
/// With a smaller window, each flight would wait for these 25 ms. One more packet makes the peer acknowledge at once, and
/// quinn does not send the packet that would fill the window.
const FLOOR_PACKETS: u64 = UNACKNOWLEDGED_PACKETS as u64 + 2;
/// The smallest window of a quiet tunnel, so that its first burst is sent at once.
pub const MIN_WINDOW_PACKETS: u64 = 32;
/// The number of recent rounds whose best rate counts.
const RATE_ROUNDS: usize = 10;
/// Light traffic says nothing about a path, so the rate of the last transfer is kept for this time.
const RATE_MEMORY: Duration = Duration::from_secs(30);
/// The rate is found once it has not grown by [`GROWTH`] for [`FLAT_ROUNDS`] rounds.
const GROWTH: f64 = 1.25;
const FLAT_ROUNDS: u32 = 3;
const STARTUP_GAIN: f64 = 2.0;
/// The longest queue, as a part of the base round trip.
const QUEUE: f64 = 0.25;
/// On a short path the queue has to last while a gateway waits for its core.
const MIN_QUEUE: Duration = Duration::from_millis(6);
/// Flows that yield to loss, as CUBIC does, never cause this much of it.
const HEAVY_LOSS: f64 = 0.02;
/// Each round with loss halves the queue, which regains its length in so many rounds without loss.
const RECOVERY_ROUNDS: f64 = 32.0;
/// One in so many rounds has the longest queue in spite of loss, to find out whether the path carries more.
const PROBE_INTERVAL: u32 = 8;
/// The path has changed if its rate has fallen, and its round trip has risen, by this factor.
const CHANGE: f64 = 1.4;
/// A drain costs about half a round trip of throughput, so drains are this many round trips apart or more.
const PERIOD_RTTS: u32 = 16;
/// Every period between two drains divides this time.
pub(super) const MAX_PERIOD_SECONDS: u64 = 16;

#[derive(Clone, Copy, Debug)]
enum Phase {
    /// The window doubles in each round until the rate stops growing.
    Startup { rate_to_beat: f64, flat_rounds: u32 },
    /// The path is full.
    Cruise { rounds: u32, growing_rounds: u32 },
}

const STARTUP: Phase = Phase::Startup { rate_to_beat: 0.0, flat_rounds: 0 };
const CRUISE: Phase = Phase::Cruise { rounds: 1, growing_rounds: 0 };

/// The congestion window of one connection.
#[derive(Clone, Debug)]
pub(super) struct Window {
    pub(super) mtu: u16,
    size: u64,
    phase: Phase,
    drain: Option<Drain>,
    /// Drains are timed from here. Connections that share it empty their queues at the same time.
    epoch: Instant,
    next_drain: Instant,
    base_rtt: Duration,
    delivery_rate: DeliveryRate,
    /// The best delivery rate of each recent round, newest last.
    rates: VecDeque<f64>,
    /// The end of the last round that used the best rate, or found it.
    transfer_at: Instant,
    /// The part of the longest queue that loss has left, from 0 to 1.
    queue_share: f64,
    round: Round,
    last_round: Round,
    /// The bytes of the acknowledgements since [`Self::on_end_acks`].
    acknowledged: u64,
}

impl Window {
    pub(super) fn new(epoch: Instant, now: Instant, mtu: u16) -> Self {
        Self {
            mtu,
            size: MIN_WINDOW_PACKETS * u64::from(mtu),
            phase: STARTUP,
            drain: None,
            epoch,
            next_drain: now,
            base_rtt: Duration::ZERO,
            delivery_rate: DeliveryRate::new(now),
            rates: VecDeque::new(),
            transfer_at: now,
            queue_share: 1.0,
            round: Round::new(now),
            last_round: Round::new(now),
            acknowledged: 0,
        }
    }

    /// Returns the bytes that may be in flight.
    pub(super) fn size(&self) -> u64 {
        self.size
    }

    /// Returns true if a larger window has not made the path carry more.
    pub(super) fn is_path_full(&self) -> bool {
        matches!(self.phase, Phase::Cruise { .. })
    }

    pub(super) fn on_sent(&mut self, now: Instant) {
        self.delivery_rate.on_sent(now);
    }

    /// Records lost bytes. No bytes stand for a mark of ECN.
    pub(super) fn on_loss(&mut self, bytes: u64) {
        self.round.lost += bytes;
        // A window that shrinks replaces only half of what is lost, too.
        self.size = self.size.saturating_sub(bytes / 2).max(self.target().min(self.size));
        self.round.is_marked |= bytes == 0;
    }

    /// Records the acknowledgement of a packet. `is_limited` is true if more data waits.
    pub(super) fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, is_limited: bool) {
        let rtt = now.saturating_duration_since(sent);
        if self.base_rtt.is_zero() {
            self.base_rtt = rtt;
        }
        if self.round.is_over(now, sent) {
            self.end_round(now);
        }
        self.acknowledged += bytes;
        self.round.on_ack(rtt, bytes, is_limited);
        self.round.rate = self.round.rate.max(self.delivery_rate.on_ack(now, sent, bytes, MIN_ROUND));
        if let Some(measured) = self.drain.as_mut().and_then(|drain| drain.on_ack(now, sent)) {
            self.end_drain(measured, now);
        }
    }

    /// Decides the window after the packets of one acknowledgement.
    pub(super) fn on_end_acks(&mut self, now: Instant, in_flight: u64) {
        if in_flight == 0 {
            self.delivery_rate.on_idle();
        }
        if now >= self.next_drain {
            self.schedule_drain(now);
            if self.is_path_full() && self.drain.is_none() {
                self.begin_drain(now);
            }
        }
        // quinn sends no acknowledgement while its own window is full, so two senders that stopped at once would wait for
        // each other. A window that shrinks therefore still replaces half of what is acknowledged.
        let acknowledged = std::mem::take(&mut self.acknowledged);
        let in_use = self.size.min(in_flight + acknowledged + self.packets(1));
        self.round.has_filled_window |= in_use >= self.size - self.size / 16;
        self.size = self.target().max(in_use.saturating_sub(acknowledged / 2));
        if let Some(drain) = self.drain.as_mut().filter(|drain| self.size <= drain.window) {
            drain.on_window_reached(now);
        }
    }

    fn begin_drain(&mut self, now: Instant) {
        // What a full queue drops does not wait in it.
        let in_path = self.size as f64 * (1.0 - self.last_round.loss());
        self.drain = Some(Drain::new(in_path as u64, self.last_round.rtt(), self.packets(FLOOR_PACKETS), now));
    }

    fn end_drain(&mut self, measured: Measurement, now: Instant) {
        // On a much longer route, the rate that the old window has reached says nothing.
        if measured.rtt > self.full_rtt() * 2 {
            self.phase = STARTUP;
        }
        // An old rate times a new round trip could be many times what the path holds.
        self.rates.iter_mut().for_each(|rate| *rate = rate.min(measured.rate));
        self.base_rtt = measured.rtt;
        self.drain = None;
        self.schedule_drain(now);
    }

    fn schedule_drain(&mut self, now: Instant) {
        // The period is a power of two, so that it is the same on all connections of a path.
        let period =
            (self.base_rtt * PERIOD_RTTS).as_secs().saturating_add(1).next_power_of_two().min(MAX_PERIOD_SECONDS);
        let elapsed = now.saturating_duration_since(self.epoch).as_secs();
        self.next_drain = self.epoch + Duration::from_secs(elapsed - elapsed % period + period);
    }

    fn end_round(&mut self, now: Instant) {
        let mut round = std::mem::replace(&mut self.round, Round::new(now));
        // A sample covers one round trip, so on a short path it has only a part of the round's bytes.
        round.rate = round.rate.max(round.mean_rate(now));
        self.last_round = round;
        // A drain lowers the rate on purpose.
        if self.drain.is_some() {
            return;
        }
        self.base_rtt = self.base_rtt.min(round.rtt());
        self.queue_share = if round.is_marked || round.lost > 0 {
            self.queue_share / 2.0
        } else {
            (self.queue_share + 1.0 / RECOVERY_ROUNDS).min(1.0)
        };
        if !round.is_limited() && !self.has_filled_path(&round) {
            return self.end_light_round(&round, now);
        }
        self.transfer_at = now;
        if self.has_path_changed(&round, now) {
            self.begin_drain(now);
        } else {
            self.phase = self.next_phase(&round);
            self.record_rate(round.rate);
        }
    }

    /// The credit of a stream may run out before the window does, and yet be enough to keep a queue.
    fn has_filled_path(&self, round: &Round) -> bool {
        let has_queue = if self.is_path_full() { self.has_queue() } else { round.rtt() > self.full_rtt() };
        has_queue && round.delivered > self.size / 2
    }

    /// Ends a round in which the applications had less to send than the window allowed.
    fn end_light_round(&mut self, round: &Round, now: Instant) {
        self.phase = STARTUP;
        // So few packets make no queue of their own, and show the round trip as it is now. The base rises in steps,
        // because a frozen peer answers once after many seconds.
        if round.delivered <= self.packets(MIN_WINDOW_PACKETS) / 2 {
            self.base_rtt = round.rtt().min(self.full_rtt() * 2);
        }
        if round.rate >= self.best_rate() / 2.0 {
            self.transfer_at = now;
        }
        if now.saturating_duration_since(self.transfer_at) >= RATE_MEMORY {
            self.rates.clear();
        }
        if round.rate > self.best_rate() {
            self.record_rate(round.rate);
        }
    }

    /// A longer route and a slower link look the same here. The drain that follows tells them apart.
    fn has_path_changed(&self, round: &Round, now: Instant) -> bool {
        let has_risen = round.rtt() > self.full_rtt().mul_f64(CHANGE);
        has_risen && round.mean_rate(now) * CHANGE < self.best_rate()
    }

    fn next_phase(&self, round: &Round) -> Phase {
        let queue = round.rtt().saturating_sub(self.base_rtt);
        match self.phase {
            // The rate may still grow, but only at the cost of other flows.
            Phase::Startup { .. } if queue > self.longest_queue() * 2 => CRUISE,
            Phase::Startup { rate_to_beat, .. } if round.rate >= rate_to_beat => {
                Phase::Startup { rate_to_beat: round.rate * GROWTH, flat_rounds: 0 }
            }
            Phase::Startup { rate_to_beat, flat_rounds } if flat_rounds + 1 < FLAT_ROUNDS => {
                Phase::Startup { rate_to_beat, flat_rounds: flat_rounds + 1 }
            }
            Phase::Startup { .. } => CRUISE,
            // Unless the path is full, the bytes that were meant for the queue raise the rate.
            Phase::Cruise { rounds, .. } if self.has_queue() || round.rate < self.best_rate() * (1.0 + QUEUE / 2.0) => {
                Phase::Cruise { rounds: (rounds + 1) % PROBE_INTERVAL, growing_rounds: 0 }
            }
            Phase::Cruise { growing_rounds, .. } if growing_rounds + 1 < FLAT_ROUNDS => {
                Phase::Cruise { rounds: 0, growing_rounds: growing_rounds + 1 }
            }
            Phase::Cruise { .. } => STARTUP,
        }
    }

    fn record_rate(&mut self, rate: f64) {
        if self.rates.len() == RATE_ROUNDS {
            self.rates.pop_front();
        }
        self.rates.push_back(rate);
    }

    fn best_rate(&self) -> f64 {
        self.rates.iter().copied().fold(self.round.rate, f64::max)
    }

    fn has_queue(&self) -> bool {
        self.last_round.rtt() > self.base_rtt + self.longest_queue() / 4
    }

    fn longest_queue(&self) -> Duration {
        self.base_rtt.mul_f64(QUEUE).max(MIN_QUEUE)
    }

    /// Returns the round trip with the longest queue.
    fn full_rtt(&self) -> Duration {
        self.base_rtt + self.longest_queue()
    }

    fn packets(&self, count: u64) -> u64 {
        count * u64::from(self.mtu)
    }

    fn target(&self) -> u64 {
        if let Some(drain) = &self.drain {
            return drain.window;
        }
        match self.phase {
            Phase::Startup { .. } => {
                // A rate is measured over a round, so the bytes of a whole round may be in flight.
                let held = self.best_rate() * self.base_rtt.max(MIN_ROUND).as_secs_f64();
                let least = if self.last_round.is_limited() { FLOOR_PACKETS } else { MIN_WINDOW_PACKETS };
                ((STARTUP_GAIN * held) as u64).max(self.packets(least))
            }
            Phase::Cruise { rounds, .. } => {
                let rtt = self.base_rtt + self.wanted_queue(rounds == 0);
                (self.best_rate() * rtt.as_secs_f64()) as u64 + self.packets(FLOOR_PACKETS)
            }
        }
    }

    fn wanted_queue(&self, is_probe_due: bool) -> Duration {
        let queue = self.longest_queue().mul_f64(self.queue_share);
        let loss = self.last_round.loss();
        // A queue shows that the link is full. A probe would then only take from flows that yield to loss.
        if !is_probe_due || (self.has_queue() && loss <= HEAVY_LOSS) {
            return queue;
        }
        // A probe has to make up for what the path loses anyway.
        queue.max(self.base_rtt.mul_f64((QUEUE + 2.0 * loss).min(1.0)))
    }
}
