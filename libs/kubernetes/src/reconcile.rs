//! Schedules the loops that write objects to the API server: after a success they run again at a fixed interval, after a
//! failure with increasing delays.

use std::time::Duration;

use isthmus_runtime::{backoff::Backoff, drain::Drain, logs::OnChange};
use tokio::sync::watch;

/// When a loop runs next, and which of its failures are logged.
pub(crate) struct Schedule {
    resync_interval: Duration,
    backoff: Backoff,
    last_failure: OnChange,
}

impl Schedule {
    /// Creates a schedule with an interval after successes, and with the first and the longest delay after failures.
    pub(crate) fn new(resync_interval: Duration, (min_delay, max_delay): (Duration, Duration)) -> Self {
        Self { resync_interval, backoff: Backoff::new(min_delay, max_delay), last_failure: OnChange::default() }
    }

    /// Returns the delay until the next run. `log` is called with the reason of a failure, unless the last run has
    /// failed for the same reason.
    pub(crate) fn delay_after(&mut self, result: Result<(), String>, log: impl FnOnce(&str)) -> Duration {
        match result {
            Ok(()) => {
                self.backoff.reset();
                self.last_failure.clear();
                self.resync_interval
            }
            Err(reason) => {
                if self.last_failure.is_new(&reason) {
                    log(&reason);
                }
                self.backoff.next()
            }
        }
    }
}

/// Waits until one of the channels changes or the delay has passed. Returns false if the loop has to end, because the
/// process drains or a channel was closed.
pub(crate) async fn wait_for_change<A, B>(
    delay: Duration,
    first: &mut watch::Receiver<A>,
    second: &mut watch::Receiver<B>,
    drain: &Drain,
) -> bool {
    tokio::select! {
        () = drain.draining() => false,
        changed = first.changed() => changed.is_ok(),
        changed = second.changed() => changed.is_ok(),
        () = tokio::time::sleep(delay) => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_grow_after_failures_and_a_repeated_reason_is_logged_once() {
        let (minute, second) = (Duration::from_secs(60), Duration::from_secs(1));
        let mut schedule = Schedule::new(minute, (second, 8 * second));
        let mut logged = vec![];
        let mut delay = |result: Result<(), &str>| {
            schedule.delay_after(result.map_err(str::to_owned), |reason| logged.push(reason.to_owned()))
        };
        assert_eq!(delay(Ok(())), minute);
        assert!(delay(Err("refused")) <= second);
        for _ in 0..4 {
            delay(Err("refused"));
        }
        assert!(delay(Err("timeout")) >= 4 * second);
        assert_eq!(delay(Ok(())), minute);
        assert!(delay(Err("timeout")) <= second);
        assert_eq!(logged, ["refused", "timeout", "timeout"]);
    }
}
