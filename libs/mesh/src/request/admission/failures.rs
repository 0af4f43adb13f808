//! Tells whether an application fails the requests of a caller, and pauses that caller's offers while it does.
//!
//! Each caller is judged by its own requests. So a healthy monitor does not hide the failures of the main caller, and the
//! bad requests of one caller move nobody else's. A shared record spares each of many callers from finding out by itself.

use std::{collections::BTreeMap, time::Duration};

use super::{
    CallerId,
    history::{History, MEMORY, STREAK},
};
use crate::ending::Ending;

/// Failures among the last 64 requests from which a record is failing: a fifth.
const FAILING_FROM: u32 = 13;
/// Failures among them at which it stops being so: a tenth.
const RECOVERED_AT: u32 = 6;
/// Failures in a row from which the shared record is failing. A single caller can supply every second one of them.
const SHARED_STREAK: u32 = 8;
/// The pause after a failure. It grows by [`PAUSE_FOR_EACH_FAILURE`] with the failures among the last eight requests.
const MIN_PAUSE: Duration = Duration::from_millis(500);
const PAUSE_FOR_EACH_FAILURE: Duration = Duration::from_millis(500);
/// Further callers are judged by the shared record alone.
const MAX_CALLERS: usize = 1024;

/// The recent results of all callers.
#[derive(Clone, Debug, Default)]
pub(super) struct Failures {
    callers: BTreeMap<CallerId, Record>,
    shared: Record,
    /// All requests. The shared record leaves failures out, so it understates the rate of a pod with few callers.
    overall: History,
    /// The caller of the last failure that the shared record has counted.
    last_failed: Option<CallerId>,
    /// When the table of callers may be searched for forgotten records again.
    next_sweep_at: Duration,
}

/// How the requests of a caller fare.
#[derive(Clone, Copy, Debug)]
pub(super) struct Standing {
    /// True if its offers are declined.
    pub(super) is_paused: bool,
    /// The percentage of its recent requests that failed; 0 if they are too few to tell.
    pub(super) percent: u8,
    pub(super) last_failure: Ending,
}

#[derive(Clone, Copy, Debug, Default)]
struct Record {
    history: History,
    is_failing: bool,
    was_unanswered: bool,
    pause: Option<Pause>,
}

/// The time after a failure in which offers are declined. After it, one offer at a time is let through as a probe.
#[derive(Clone, Copy, Debug)]
struct Pause {
    since: Duration,
    until: Duration,
}

impl Failures {
    pub(super) fn standing(&self, caller: CallerId, now: Duration) -> Standing {
        let mut standing = Standing { is_paused: false, percent: 0, last_failure: Ending::Error };
        let own = self.callers.get(&caller).filter(|own| own.history.is_remembered(now));
        // A caller whose own requests succeed is not subject to the shared record.
        let is_exempt = own.is_some_and(|own| own.history.is_doing_well(now));
        let shared = Some(&self.shared).filter(|shared| shared.history.is_remembered(now) && !is_exempt);
        for record in [shared, own].into_iter().flatten().filter(|record| record.history.has_failures()) {
            standing.percent = standing.percent.max(record.history.percent());
            if record.pause.is_some_and(|pause| now < pause.until) {
                standing.is_paused = true;
                standing.last_failure = if record.was_unanswered { Ending::Unanswered } else { Ending::Error };
            }
        }
        standing
    }

    /// Returns the percentage of the requests of this caller that would probably fail. It errs on the high side.
    pub(super) fn expected_percent(&self, caller: CallerId, now: Duration) -> u8 {
        let own = self.callers.get(&caller).map(|own| &own.history).filter(|own| own.is_remembered(now));
        // A caller with a long history of its own is not kept out by the bad requests of others.
        let overall = Some(&self.overall).filter(|all| all.is_remembered(now) && !own.is_some_and(History::is_full));
        own.into_iter().chain(overall).map(History::highest_percent).max().unwrap_or(0)
    }

    /// Notes that a request is delivered. Returns true if the requests of its caller are failing now.
    pub(super) fn begin(&mut self, caller: CallerId, is_offer: bool, now: Duration, random: f64) -> bool {
        let own = self.callers.get_mut(&caller);
        let is_exempt = own.as_ref().is_some_and(|own| own.history.is_doing_well(now));
        let is_failing = own.as_ref().is_some_and(|own| own.pause.is_some() && own.history.is_remembered(now));
        if is_offer && !is_exempt {
            own.into_iter().chain([&mut self.shared]).for_each(|record| record.begin_probe(now, random));
        }
        is_failing
    }

    pub(super) fn record(&mut self, caller: CallerId, ending: Ending, began: Duration, now: Duration, random: f64) {
        let result = Finished { ending, began, now, random };
        self.overall.add(ending != Ending::Success, now);
        if self.has_room_for(caller, now) {
            self.callers.entry(caller).or_default().add(&result, STREAK);
        }
        // A failure is shared only if the one before it was another caller's. So one caller alone adds nothing, and beside
        // others it adds at most as many failures as they do.
        if ending == Ending::Success || self.last_failed.replace(caller) != Some(caller) {
            self.shared.add(&result, SHARED_STREAK);
        }
    }

    fn has_room_for(&mut self, caller: CallerId, now: Duration) -> bool {
        if self.callers.len() >= MAX_CALLERS && now >= self.next_sweep_at {
            self.next_sweep_at = now + MEMORY;
            self.callers.retain(|_, record| record.history.is_remembered(now));
        }
        self.callers.len() < MAX_CALLERS || self.callers.contains_key(&caller)
    }
}

/// A request that has ended now.
struct Finished {
    ending: Ending,
    began: Duration,
    now: Duration,
    random: f64,
}

impl Record {
    fn add(&mut self, result: &Finished, streak: u32) {
        let Finished { ending, began, now, random } = *result;
        if !self.history.is_remembered(now) {
            *self = Self { history: self.history, ..Self::default() };
        }
        let is_failure = ending != Ending::Success;
        self.history.add(is_failure, now);
        if !is_failure {
            // A request that was delivered before the failure says nothing about the time after it.
            self.pause = self.pause.filter(|pause| began < pause.since);
            self.is_failing = self.is_failing && self.history.failures(64) > RECOVERED_AT;
            return;
        }
        self.was_unanswered = ending == Ending::Unanswered;
        self.is_failing |= self.history.failures(64) >= FAILING_FROM || self.history.streak() >= streak;
        if self.is_failing {
            self.pause = Some(Pause { since: now, until: now + self.pause_length(random) });
        }
    }

    /// Holds further offers back while the first one after a pause shows whether the application has recovered.
    fn begin_probe(&mut self, now: Duration, random: f64) {
        if !self.history.is_remembered(now) {
            self.pause = None;
        } else if let Some(pause) = self.pause {
            self.pause = Some(Pause { until: now + self.pause_length(random), ..pause });
        }
    }

    /// The lengths vary by a fifth, so that the pods of a service are not probed at the same time.
    fn pause_length(&self, random: f64) -> Duration {
        let length = MIN_PAUSE + PAUSE_FOR_EACH_FAILURE * self.history.failures(8);
        length.mul_f64(0.8 + 0.4 * random.clamp(0.0, 1.0))
    }
}
