//! Waits for a time of day. Tokio's timers use a clock that stands still while the machine is suspended, and that does not
//! notice when the wall clock is set. Certificates expire by the wall clock.

use std::time::{Duration, SystemTime};

/// The longest sleep before the wall clock is read again.
const MAX_SLEEP: Duration = Duration::from_secs(30);
/// Clocks are corrected by less than this all the time.
const SMALL_CORRECTION: Duration = Duration::from_secs(60);

/// Clocks that differ by more seconds than this are reported. A smaller difference may be the time of a request.
const MAX_SKEW_SECONDS: u64 = 120;

/// How much one clock differs from another: `60 min ahead of`, `60 min behind`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Skew {
    seconds: u64,
    is_ahead: bool,
}

impl Skew {
    /// Compares two times in Unix seconds. Returns `None` if they are close enough.
    #[must_use]
    pub fn between(clock: u64, reference: u64) -> Option<Self> {
        let seconds = clock.abs_diff(reference);
        (seconds > MAX_SKEW_SECONDS).then_some(Self { seconds, is_ahead: clock > reference })
    }
}

impl std::fmt::Display for Skew {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} min {}", self.seconds.saturating_add(30) / 60, if self.is_ahead { "ahead of" } else { "behind" })
    }
}

/// Returns the time in Unix milliseconds.
#[must_use]
pub fn unix_ms() -> u64 {
    to_unix_ms(SystemTime::now())
}

/// Converts a time to Unix milliseconds.
#[must_use]
pub fn to_unix_ms(time: SystemTime) -> u64 {
    millis(time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default())
}

/// Returns a duration in whole milliseconds.
#[must_use]
pub fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Returns a duration in whole microseconds.
#[must_use]
pub fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// Waits until the wall clock shows `time`. Also ends if the clock is set back to before this call: then `time` was
/// derived from a wrong clock, and a certificate from that time may not be valid yet.
pub async fn wait_until(time: SystemTime) {
    let started = SystemTime::now();
    while let Some(sleep) = next_sleep(started, SystemTime::now(), time) {
        tokio::time::sleep(sleep).await;
    }
}

/// Returns the time until the clock must be read again, or `None` at the end of the wait.
fn next_sleep(started: SystemTime, now: SystemTime, time: SystemTime) -> Option<Duration> {
    if now + SMALL_CORRECTION < started {
        return None;
    }
    time.duration_since(now).ok().filter(|remaining| !remaining.is_zero()).map(|remaining| remaining.min(MAX_SLEEP))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_ends_after_a_suspension_and_after_the_clock_was_set() {
        let start = SystemTime::now();
        let hour = Duration::from_secs(3600);
        let next = |now| next_sleep(start, now, start + 12 * hour);
        assert_eq!(next(start), Some(MAX_SLEEP));
        assert_eq!(next(start + 12 * hour - Duration::from_secs(1)), Some(Duration::from_secs(1)));
        assert_eq!(next(start + 48 * hour), None, "the machine was suspended for two days");
        assert_eq!(next(start - Duration::from_secs(1)), Some(MAX_SLEEP), "a small correction");
        assert_eq!(next(start - 24 * hour), None, "the clock was a day ahead at the start");
    }
}
