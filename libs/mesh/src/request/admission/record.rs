//! The results of the requests of one scope, and the pause of their offers after failures.

use std::time::Duration;

use super::{
    CallerId,
    history::{History, STREAK},
};
use crate::{ending::Ending, request::route_table::RouteKey};

/// Failures among the last 64 requests from which a record is failing: a fifth.
const FAILING_FROM: u32 = 13;
/// Failures among them at which it stops being so: a tenth.
const RECOVERED_AT: u32 = 6;
/// Failures in a row from which a wider record is failing. A single caller or route can supply every second one of them.
const WIDER_STREAK: u32 = 8;
/// The pause after a failure. It grows by [`PAUSE_FOR_EACH_FAILURE`] with the failures among the last eight requests.
const MIN_PAUSE: Duration = Duration::from_millis(500);
const PAUSE_FOR_EACH_FAILURE: Duration = Duration::from_millis(500);
/// A pause is at most this multiple of the time for which the failures have lasted. So a burst of bad requests is soon
/// followed by a probe.
const MAX_PAUSE_FACTOR: u32 = 2;
/// The successes in a row that end a time of failures.
const CALM_SUCCESSES: u32 = 16;
/// The successes in a row that are no luck.
const MIN_SUCCESSES: u8 = 8;

/// Who has sent a request, and on which route.
#[derive(Clone, Copy, Debug)]
pub(super) struct Origin {
    pub(super) caller: CallerId,
    pub(super) route: RouteKey,
}

/// A request that has ended now.
#[derive(Clone, Copy)]
pub(super) struct Finished {
    pub(super) origin: Origin,
    pub(super) ending: Ending,
    pub(super) began: Duration,
    pub(super) now: Duration,
    /// From 0 to 1.
    pub(super) random: f64,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Record {
    pub(super) history: History,
    /// The last failure that it has counted.
    pub(super) last_failed: Option<Origin>,
    is_failing: bool,
    was_unanswered: bool,
    pause: Option<Pause>,
    /// When the first request of the current run of failures began.
    trouble_since: Duration,
    /// The successes since the last failure, even if that was skipped.
    successes: u8,
    succeeded_at: Duration,
}

/// The time after a failure in which offers are declined. After it, one offer at a time is let through as a probe.
#[derive(Clone, Copy, Debug)]
struct Pause {
    since: Duration,
    until: Duration,
}

impl Record {
    pub(super) fn is_failing(&self) -> bool {
        self.is_failing
    }

    pub(super) fn is_paused(&self, now: Duration) -> bool {
        self.pause.is_some_and(|pause| now < pause.until)
    }

    /// Returns true if no request has succeeded since a pause began.
    pub(super) fn awaits_success(&self) -> bool {
        self.pause.is_some()
    }

    pub(super) fn last_failure(&self) -> Ending {
        if self.was_unanswered { Ending::Unanswered } else { Ending::Error }
    }

    pub(super) fn trouble_since(&self) -> Duration {
        self.trouble_since
    }

    pub(super) fn has_succeeded_since(&self, time: Duration) -> bool {
        self.successes >= MIN_SUCCESSES && self.succeeded_at > time
    }

    /// Notes a failure that says nothing about this scope.
    pub(super) fn skip_failure(&mut self) {
        self.successes = 0;
    }

    /// Counts a request. `is_narrowest`: the record is of one caller on one route.
    pub(super) fn add(&mut self, result: &Finished, is_narrowest: bool) {
        let Finished { origin, ending, began, now, random } = *result;
        let is_failure = ending != Ending::Success;
        if !self.history.is_remembered(now) {
            *self = Self { history: self.history, trouble_since: self.trouble_since, ..Self::default() };
        }
        self.history.add(is_failure, now);
        if !is_failure {
            self.successes = self.successes.saturating_add(1);
            self.succeeded_at = now;
            // A request that was delivered before the failure says nothing about the time after it.
            self.pause = self.pause.filter(|pause| began < pause.since);
            self.is_failing = self.is_failing && self.history.failures(64) > RECOVERED_AT;
            return;
        }
        if self.history.failures(CALM_SUCCESSES + 1) == 1 {
            self.trouble_since = began;
        }
        self.successes = 0;
        self.last_failed = Some(origin);
        self.was_unanswered = ending == Ending::Unanswered;
        let streak = if is_narrowest { STREAK } else { WIDER_STREAK };
        self.is_failing |= self.history.failures(64) >= FAILING_FROM || self.history.streak() >= streak;
        if self.is_failing {
            let lasted = now.saturating_sub(self.trouble_since);
            let length = self.pause_length(random).min(lasted.saturating_mul(MAX_PAUSE_FACTOR));
            self.pause = Some(Pause { since: now, until: now + length });
        }
    }

    /// Holds further offers back while the first one after a pause shows whether the application has recovered.
    pub(super) fn begin_probe(&mut self, now: Duration, random: f64) {
        if let Some(pause) = self.pause {
            self.pause = Some(Pause { until: now + self.pause_length(random), ..pause });
        }
    }

    /// The lengths vary by a fifth, so that the pods of a service are not probed at the same time.
    fn pause_length(&self, random: f64) -> Duration {
        let length = MIN_PAUSE + PAUSE_FOR_EACH_FAILURE * self.history.failures(8);
        length.mul_f64(0.8 + 0.4 * random.clamp(0.0, 1.0))
    }
}
