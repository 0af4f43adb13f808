//! Decides when QUIC and TCP to a cluster are compared, and whether QUIC is throttled. Time is an argument.
//!
//! A throttled link and a full one look the same from inside QUIC. So when QUIC is at its limit, both transports are
//! measured. A measurement costs bandwidth, so the time until the next one doubles while the result stays the same.
//! A throttled QUIC costs little to measure, so it is checked often, and its warning ends soon after its cause.

use std::time::{Duration, Instant};

/// QUIC is measured once it has been at its limit for this time.
const STRAINED_FOR: Duration = Duration::from_secs(3);
/// From this rate on, the processor may be the limit, and the link is left alone.
const FAST_ENOUGH: f64 = 200e6;
/// QUIC is throttled if TCP carries this many times as much.
const THROTTLED_RATIO: f64 = 4.0;
/// Above this rate TCP has to carry twice that, because a gateway that lacks CPU time loses more over QUIC than over TCP.
const MAY_LACK_CPU: f64 = 25e6;
/// QUIC stays throttled as long as TCP carries this many times as much.
const STILL_THROTTLED_RATIO: f64 = 2.0;
/// The shortest and the longest time between two measurements with the same result.
const INTERVAL: std::ops::RangeInclusive<Duration> = Duration::from_secs(30)..=Duration::from_secs(1_800);
/// The shortest time between two measurements if the load contradicts the last one.
const MIN_INTERVAL: Duration = Duration::from_secs(10);
/// The checks of a throttled QUIC are [`MIN_INTERVAL`] apart up to this rate, and less frequent as they cost more.
const CHEAP_RATE: f64 = 4e6;
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(120);
/// TCP is measured again if a throttled QUIC has become this many times faster.
const CHANGED_RATIO: f64 = 1.5;

/// A direction of a link, as this gateway sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// To the peer.
    Upload,
    /// From the peer.
    Download,
}

/// What QUIC carries while it is at its limit.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// The direction that is at its limit.
    pub direction: Direction,
    /// Its rate.
    pub bits_per_second: f64,
}

/// What each transport carried in a measurement, in bits a second.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Rates {
    /// Over QUIC.
    pub quic: f64,
    /// Over TCP.
    pub tcp: f64,
}

impl Rates {
    /// Returns true if QUIC carries far less than TCP.
    #[must_use]
    pub fn show_throttling(&self) -> bool {
        let ratio = if self.quic < MAY_LACK_CPU { THROTTLED_RATIO } else { 2.0 * THROTTLED_RATIO };
        self.quic < FAST_ENOUGH && self.tcp > self.quic * ratio
    }

    fn show_recovery(&self) -> bool {
        self.quic >= FAST_ENOUGH || self.tcp <= self.quic * STILL_THROTTLED_RATIO
    }
}

#[derive(Clone, Copy, Debug)]
struct Comparison {
    at: Instant,
    direction: Direction,
    /// `None` if the measurement failed.
    rates: Option<Rates>,
}

/// The search for throttling on the link to one cluster.
#[derive(Debug, Default)]
pub struct Detector {
    strained_since: Option<Instant>,
    last: Option<Comparison>,
    throttled: Option<Rates>,
    repeats: u32,
}

impl Detector {
    /// Records the load on QUIC, if it is at its limit. Returns the direction to measure, if a measurement is due.
    pub fn observe(&mut self, load: Option<Load>, now: Instant) -> Option<Direction> {
        let load = load.filter(|load| load.bits_per_second < FAST_ENOUGH);
        self.strained_since = load.map(|_| self.strained_since.unwrap_or(now));
        let age = self.last.map_or(Duration::MAX, |last| now.saturating_duration_since(last.at));
        let interval = INTERVAL.start().saturating_mul(2u32.saturating_pow(self.repeats)).min(*INTERVAL.end());
        if let Some(rates) = self.throttled {
            let interval = MIN_INTERVAL.mul_f64((rates.quic / CHEAP_RATE).max(1.0)).min(MAX_CHECK_INTERVAL);
            return self.last.filter(|_| age >= interval).map(|last| last.direction);
        }
        let load = load?;
        let is_lasting = self.strained_since.is_some_and(|since| now.saturating_duration_since(since) >= STRAINED_FOR);
        let has_collapsed = |rates: Rates| load.bits_per_second * THROTTLED_RATIO < rates.quic;
        let is_news = |last: Comparison| last.direction != load.direction || last.rates.is_none_or(has_collapsed);
        let is_due = age >= interval || (age >= MIN_INTERVAL && self.last.is_some_and(is_news));
        (is_lasting && is_due).then_some(load.direction)
    }

    /// Returns true if the last measurement has shown QUIC to be throttled.
    pub(crate) fn is_throttled(&self) -> bool {
        self.throttled.is_some()
    }

    /// Returns the last result if this rate of QUIC confirms its throttling, so that TCP need not be measured.
    pub(crate) fn confirmed_by(&self, quic: f64) -> Option<Rates> {
        // The whole link may have become as slow as UDP, so TCP is still measured, but ever more rarely.
        let is_tcp_due = self.repeats > 1 && self.repeats.is_power_of_two();
        self.throttled.filter(|rates| quic <= rates.quic * CHANGED_RATIO && !is_tcp_due)
    }

    /// Records a measurement, or that it failed. Returns the rates if QUIC is throttled.
    pub fn record(&mut self, direction: Direction, rates: Option<Rates>, now: Instant) -> Option<Rates> {
        let was_throttled = self.throttled.is_some();
        if let Some(rates) = rates {
            let is_throttled = if was_throttled { !rates.show_recovery() } else { rates.show_throttling() };
            self.throttled = is_throttled.then_some(rates);
            let is_same = self.last.is_some() && is_throttled == was_throttled;
            self.repeats = if is_same { self.repeats.saturating_add(1) } else { 0 };
        }
        self.last = Some(Comparison { at: now, direction, rates });
        self.throttled
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a link whose QUIC is always at its limit. Returns the seconds at which it was measured, and the last result.
    fn run(seconds: u64, rates_at: impl Fn(u64) -> Rates) -> (Vec<u64>, bool) {
        let start = Instant::now();
        let mut detector = Detector::default();
        let mut measured = Vec::new();
        for second in 0..seconds {
            let now = start + Duration::from_secs(second);
            let load = Load { direction: Direction::Download, bits_per_second: rates_at(second).quic };
            if let Some(direction) = detector.observe(detector.throttled.is_none().then_some(load), now) {
                detector.record(direction, Some(rates_at(second)), now);
                measured.push(second);
            }
        }
        (measured, detector.throttled.is_some())
    }

    const FULL: Rates = Rates { quic: 95e6, tcp: 60e6 };
    const THROTTLED: Rates = Rates { quic: 2e6, tcp: 90e6 };

    #[test]
    fn a_full_link_is_measured_ever_more_rarely_and_a_fast_one_never() {
        assert_eq!(run(300, |_| FULL), (vec![3, 33, 93, 213], false));
        assert_eq!(run(300, |_| Rates { quic: 1e9, tcp: 9e9 }), (vec![], false));
        assert!(!run(10, |_| Rates { quic: 38e6, tcp: 154e6 }).1, "a busy processor explains that");
    }

    #[test]
    fn throttling_is_found_as_soon_as_it_begins_and_left_when_it_ends() {
        let rates_at = |second| if (120..2_005).contains(&second) { THROTTLED } else { FULL };
        assert_eq!(run(135, rates_at), (vec![3, 33, 93, 120, 130], true));
        assert!(run(2_005, rates_at).1);
        assert!(!run(2_011, rates_at).1, "however long it has lasted");
    }

    #[test]
    fn while_throttling_lasts_tcp_is_measured_rarely_unless_quic_gets_faster() {
        let mut detector = Detector::default();
        let mut measurements = 0;
        for _ in 0..1_000 {
            detector.record(Direction::Upload, Some(THROTTLED), Instant::now());
            measurements += usize::from(detector.confirmed_by(THROTTLED.quic).is_none());
            assert_eq!(detector.confirmed_by(2.0 * THROTTLED.quic), None);
        }
        assert_eq!(measurements, 9);
    }
}
