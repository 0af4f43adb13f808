//! Decides when a stream takes a lane, and when it returns to a tunnel. Time is an argument.
//!
//! Gateways judge the path, but their probes do not pass through the lane. So the client pings the server on the lane: a late
//! pong shows a queue, and a missing pong tells a stalled lane from a quiet stream.

#[cfg(test)]
mod tests;

use std::time::Duration;

use isthmus_runtime::backoff::Backoff;
use isthmus_wire::tunnel::Lanes;
use tokio::time::Instant;

use super::reason::Reason;

/// A stream is heavy if it carries this much within [`HEAVY_WITHIN`], and idle if it does not within [`IDLE_AFTER`].
const HEAVY_BYTES: u64 = 2 << 20;
const HEAVY_WITHIN: Duration = Duration::from_secs(10);
const IDLE_AFTER: Duration = Duration::from_secs(30);
/// How often a lane is judged.
const TICK: Duration = Duration::from_secs(1);
/// A lane is stalled if nothing arrives for this time and four round trips. A lone acknowledgement takes up to 2 s.
const STALLED_AFTER: Duration = Duration::from_secs(3);
/// The longest wait for the peer while bytes arrive, because only one direction may be stalled.
const MAX_WAIT: Duration = Duration::from_secs(30);
/// A pong has waited in a queue if it takes this time and two round trips.
const QUEUE_DELAY: Duration = Duration::from_millis(50);
/// A lane is slow if it has a queue, and less than half of the tunnel's rate, at so many ticks in a row.
const SLOW_TICKS: u32 = 3;
/// The shortest and the longest pause after a lane that was refused or bad.
const MIN_PAUSE: Duration = Duration::from_secs(10);
const MAX_PAUSE: Duration = Duration::from_secs(600);

/// A stream and its path at one moment.
#[derive(Clone, Copy)]
pub(super) struct Sample {
    /// The bytes that have arrived in both directions.
    pub(super) delivered: u64,
    /// True while a pong or the end of a handover is due.
    pub(super) awaits_peer: bool,
    pub(super) can_hand_over: bool,
    pub(super) offer: Lanes,
    pub(super) rtt: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Ping,
    Move(Reason),
}

/// What a stream had delivered at some time.
#[derive(Clone, Copy)]
struct Mark {
    delivered: u64,
    at: Instant,
}

impl Mark {
    /// Returns the bytes a second since an earlier mark. A burst is spread over a whole tick.
    fn rate_since(self, earlier: Self) -> f64 {
        self.delivered.saturating_sub(earlier.delivered) as f64 / (self.at - earlier.at).max(TICK).as_secs_f64()
    }
}

pub(super) struct LaneReview {
    /// Where the count of the next [`HEAVY_BYTES`] begins.
    window: Mark,
    /// The bytes a second before the last request for a lane.
    tunnel_rate: f64,
    paused_until: Instant,
    backoff: Backoff,
    lane: Option<Box<Lane>>,
}

/// A lane that the stream depends on.
struct Lane {
    /// True once the stream only reads the lane to its end.
    is_left: bool,
    entered_at: Instant,
    next_tick: Instant,
    last_tick: Mark,
    progress_at: Instant,
    waiting_since: Option<Instant>,
    /// The time that the peer's last answer took.
    delay: Duration,
    slow_ticks: u32,
}

impl LaneReview {
    pub(super) fn new(now: Instant) -> Self {
        let backoff = Backoff::new(MIN_PAUSE, MAX_PAUSE);
        Self { window: Mark { delivered: 0, at: now }, tunnel_rate: 0.0, paused_until: now, backoff, lane: None }
    }

    /// Returns true if [`Self::observe`] should be called before the next tick.
    pub(super) fn has_news(&self, delivered: u64, awaits_peer: bool) -> bool {
        match &self.lane {
            Some(lane) => lane.waiting_since.is_some() && !awaits_peer,
            None => self.fills_window(delivered),
        }
    }

    pub(super) fn next_tick(&self) -> Option<Instant> {
        self.lane.as_ref().map(|lane| lane.next_tick)
    }

    fn fills_window(&self, delivered: u64) -> bool {
        delivered.saturating_sub(self.window.delivered) >= HEAVY_BYTES
    }

    pub(super) fn observe(&mut self, sample: Sample, now: Instant) -> Option<Step> {
        let mark = Mark { delivered: sample.delivered, at: now };
        let filled = self.fills_window(sample.delivered).then(|| std::mem::replace(&mut self.window, mark));
        self.lane.take_if(|lane| lane.is_left && !sample.awaits_peer);
        let Some(lane) = &mut self.lane else {
            self.tunnel_rate = mark.rate_since(filled.filter(|window| now - window.at <= HEAVY_WITHIN)?);
            let may_ask = sample.offer != Lanes::Closed && sample.can_hand_over && now >= self.paused_until;
            return may_ask.then_some(Step::Move(Reason::Heavy));
        };
        if let Some(since) = lane.waiting_since.take_if(|_| !sample.awaits_peer) {
            lane.delay = now - since;
        }
        if now < lane.next_tick {
            return None;
        }
        lane.tick(mark, sample.rtt, self.tunnel_rate);
        if let Some(reason) = lane.reason_to_leave(sample, now - self.window.at >= IDLE_AFTER, now) {
            return Some(Step::Move(reason));
        }
        lane.waiting_since.get_or_insert(now);
        (!sample.awaits_peer).then_some(Step::Ping)
    }

    /// Records any move of the stream, whoever has decided on it.
    pub(super) fn on_move(&mut self, reason: Reason, delivered: u64, now: Instant) {
        self.window = Mark { delivered, at: now };
        if reason == Reason::Heavy {
            self.lane = Some(Box::new(Lane::new(self.window)));
        } else if let Some(lane) = self.lane.as_mut().filter(|lane| !lane.is_left) {
            lane.is_left = true;
            lane.waiting_since.get_or_insert(now);
            if now - lane.entered_at >= MAX_PAUSE {
                self.backoff.reset();
            }
            if !matches!(reason, Reason::Drain | Reason::Zone | Reason::LaneIdle) {
                self.paused_until = now + self.backoff.next();
            }
        }
    }

    /// Records that the last [`Step::Move`] has failed.
    pub(super) fn on_failure(&mut self, now: Instant) {
        match &mut self.lane {
            Some(lane) => lane.next_tick = now + STALLED_AFTER,
            None => self.paused_until = now + self.backoff.next(),
        }
    }
}

impl Lane {
    fn new(mark: Mark) -> Self {
        Self {
            is_left: false,
            entered_at: mark.at,
            next_tick: mark.at + TICK,
            last_tick: mark,
            progress_at: mark.at,
            waiting_since: Some(mark.at),
            delay: Duration::ZERO,
            slow_ticks: 0,
        }
    }

    fn waited(&self, now: Instant) -> Duration {
        self.waiting_since.map_or(Duration::ZERO, |since| now - since)
    }

    fn tick(&mut self, mark: Mark, rtt: Duration, tunnel_rate: f64) {
        let rate = mark.rate_since(std::mem::replace(&mut self.last_tick, mark));
        self.next_tick = mark.at + TICK;
        if rate > 0.0 {
            self.progress_at = mark.at;
            // Without a queue it is the application that has less to send.
            let has_queue = self.delay.max(self.waited(mark.at)) > QUEUE_DELAY + rtt * 2;
            self.slow_ticks = if has_queue && rate * 2.0 < tunnel_rate { self.slow_ticks + 1 } else { 0 };
        }
    }

    fn reason_to_leave(&self, sample: Sample, is_idle: bool, now: Instant) -> Option<Reason> {
        let waited = self.waited(now);
        if waited.min(now - self.progress_at) >= STALLED_AFTER + sample.rtt * 4 || waited >= MAX_WAIT {
            return Some(Reason::LaneStalled);
        }
        match sample.offer {
            _ if self.is_left || !sample.can_hand_over => None,
            Lanes::Closed => Some(Reason::LaneClosed),
            Lanes::Open if self.slow_ticks >= SLOW_TICKS => Some(Reason::LaneSlow),
            Lanes::Open | Lanes::Forced => is_idle.then_some(Reason::LaneIdle),
        }
    }
}
