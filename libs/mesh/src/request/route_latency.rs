//! Learns how long the requests of a service usually take, route by route, and decides whether a caller that gave up has
//! met a failure.
//!
//! One figure for a whole service cannot tell a hang from a long poll, or a queue from a slow route. The mesh does not
//! know the routes of an application, so it groups requests by the words of their path ([`RouteClass`]).

mod class;

use std::time::Duration;

pub use self::class::RouteClass;
use super::route_table::RouteTable;

/// The requests that a key needs before it is a route of its own.
const MIN_REQUESTS: u8 = 3;
/// The answers from which the usual latency of a route is known.
const MIN_SAMPLES: u8 = 3;
/// The answers that are learnt even if they have waited in a queue, because a queue can be seen only against a first guess.
const FIRST_GUESS: u8 = 8;
/// The answers of which the usual latency is the plain mean. It is also the memory of the recent latency.
const YOUNG: u8 = 32;
/// The time between two samples after that. With [`MEMORY`], a busy route remembers about seven minutes.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
const MEMORY: f32 = 4096.0;
/// The most that one sample counts, as a multiple of the usual latency.
const MAX_SAMPLE: f32 = 4.0;
/// The usual latency is at most this multiple of the recent one, so the slow start of a pod is soon forgotten.
const MAX_ABOVE_RECENT: f32 = 1.5;
/// Nothing is learnt for this time after an overdue request, so that an outage does not become the usual state.
const OUTAGE_MEMORY: Duration = Duration::from_secs(10);
/// A request is overdue after this multiple of its usual latency, but not before [`MIN_OVERDUE`].
const OVERDUE_FACTOR: u32 = 3;
const MIN_OVERDUE: Duration = Duration::from_millis(250);
/// Callers with a short timeout never wait that long. So a request is also overdue if callers have given up on this many in a
/// row, and on as many again for each that they usually give up between two answers.
const MIN_UNANSWERED: f32 = 4.0;
/// The least wait of an overdue request whose route has never been answered.
const MIN_OVERDUE_OF_UNKNOWN: Duration = Duration::from_millis(900);
/// The requests of such a route that callers have to give up before it seems to hang.
const MIN_ABANDONED: u8 = 3;
/// The time between the offers that such a route still gets, so that its recovery is noticed.
const PROBE_INTERVAL: Duration = Duration::from_secs(4);

/// How long a caller has waited for the head of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// Since the application has had the whole request, or has taken no more of it.
    AfterRequest(Duration),
    /// Since the request began, while its caller has more to send. The caller of a bidirectional stream expects an answer
    /// then, but that of an upload does not.
    WhileSending(Duration),
}

impl Wait {
    /// Returns its length.
    #[must_use]
    pub fn duration(self) -> Duration {
        match self {
            Self::AfterRequest(duration) | Self::WhileSending(duration) => duration,
        }
    }
}

/// The usual latencies of the routes of one service. Time is an argument: the reading of any monotonic clock.
#[derive(Clone, Debug, Default)]
pub struct RouteLatencies(RouteTable<Route>);

/// Latencies are in seconds.
#[derive(Clone, Copy, Debug, Default)]
struct Route {
    /// The requests so far, up to [`MIN_REQUESTS`].
    requests: u8,
    samples: u8,
    usual: f32,
    recent: f32,
    /// One bit for each of the last answers, which is set if it came only after the end of its request.
    late_answers: u8,
    /// The wait of a request that was abandoned since the last answer. It is learnt with the next answer: callers of a
    /// long poll give up between its answers, while a hanging application has no next answer.
    abandoned_after: Option<f32>,
    next_sample_at: Duration,
    /// The requests that were abandoned since the last answer, and their usual number.
    abandoned: u8,
    usual_abandoned: f32,
    next_probe_at: Duration,
}

impl RouteLatencies {
    /// Counts a request, and returns the class by which it is judged: the narrowest that has had requests before.
    pub fn classify(&mut self, mut class: RouteClass) -> RouteClass {
        while let Some(route) = self.0.entry(class.key()).filter(|route| route.requests < MIN_REQUESTS) {
            route.requests += 1;
            let Some(wider) = class.wider() else { break };
            class = wider;
        }
        class
    }

    /// Returns the mean time to a response head, once enough requests have been answered.
    #[must_use]
    pub fn usual(&self, class: RouteClass) -> Option<Duration> {
        let route = self.route(class).filter(|route| route.samples >= MIN_SAMPLES)?;
        Duration::try_from_secs_f32(route.usual).ok()
    }

    /// Returns true if callers have given up on a route that has never been answered. That is how long polls look, and
    /// also an application that has hung from the start.
    #[must_use]
    pub fn is_never_answered(&self, class: RouteClass) -> bool {
        self.route(class).is_some_and(|route| route.samples == 0 && route.abandoned_after.is_some())
    }

    /// Returns true if callers keep giving up on a route that has never been answered, except once in a while for a probe.
    pub fn seems_to_hang(&mut self, class: RouteClass, now: Duration) -> bool {
        let is_suspect = |route: &&mut Route| route.samples == 0 && route.abandoned >= MIN_ABANDONED;
        let Some(route) = self.route_mut(class).filter(is_suspect) else { return false };
        let is_probe_due = now >= route.next_probe_at;
        if is_probe_due {
            route.next_probe_at = now + PROBE_INTERVAL;
        }
        !is_probe_due
    }

    /// Learns from a successful response. `has_queued`: it has probably waited behind other requests.
    pub fn answered(&mut self, class: RouteClass, wait: Wait, has_queued: bool, now: Duration) {
        for key in class.keys_so_far() {
            if let Some(route) = self.0.entry(key) {
                route.answered(wait, has_queued, now);
            }
        }
    }

    /// Notes that a caller gave up, and returns true if the request was overdue, which makes it a failure. `was_silent`:
    /// the caller got no other answer while it waited.
    pub fn abandoned(&mut self, class: RouteClass, wait: Wait, was_silent: bool, now: Duration) -> bool {
        let Some(route) = self.route_mut(class) else { return false };
        let is_sending = matches!(wait, Wait::WhileSending(_));
        if is_sending && route.awaits_whole_request() {
            return false;
        }
        let waited = wait.duration();
        let usual = Duration::try_from_secs_f32(route.usual).unwrap_or_default();
        if route.samples == 0 && waited < MIN_OVERDUE_OF_UNKNOWN || waited <= usual {
            return false;
        }
        route.abandoned = route.abandoned.saturating_add(1);
        let is_overdue = match route.samples {
            // Nothing says that this route should be fast, so only the silence of the others speaks for a hang.
            0 => was_silent && !is_sending,
            _ => {
                is_overdue(waited, usual)
                    || f32::from(route.abandoned) >= MIN_UNANSWERED * (1.0 + route.usual_abandoned)
            }
        };
        if is_overdue && route.samples >= YOUNG {
            route.next_sample_at = now + OUTAGE_MEMORY;
        } else if waited > usual.max(MIN_OVERDUE) {
            // An earlier end would only show the impatience of the caller.
            route.abandoned_after = Some(waited.as_secs_f32());
        }
        is_overdue
    }

    fn route(&self, class: RouteClass) -> Option<&Route> {
        self.0.get(class.key())
    }

    fn route_mut(&mut self, class: RouteClass) -> Option<&mut Route> {
        self.0.entry(class.key())
    }
}

/// Returns true if a caller has waited far longer than such a request usually takes.
pub(super) fn is_overdue(waited: Duration, usual: Duration) -> bool {
    waited >= usual.saturating_mul(OVERDUE_FACTOR).max(MIN_OVERDUE)
}

impl Route {
    fn answered(&mut self, wait: Wait, has_queued: bool, now: Duration) {
        // The requests of an outage count as a few, so that the next outage is noticed as soon.
        let abandoned =
            f32::from(std::mem::take(&mut self.abandoned)).min(MIN_UNANSWERED * (1.0 + self.usual_abandoned));
        self.usual_abandoned += (abandoned - self.usual_abandoned) / f32::from(self.samples.max(1));
        let is_due = self.samples < YOUNG || now >= self.next_sample_at;
        if !is_due || has_queued && self.samples >= FIRST_GUESS {
            return;
        }
        self.next_sample_at = self.next_sample_at.max(now + SAMPLE_INTERVAL);
        self.late_answers = (self.late_answers << 1) | u8::from(matches!(wait, Wait::AfterRequest(_)));
        self.learn(wait.duration().as_secs_f32());
        if let Some(waited) = self.abandoned_after.take() {
            self.learn(waited);
        }
    }

    /// The majority decides. No answer corrects the decision during a hang, so it must not depend on the last caller.
    fn awaits_whole_request(&self) -> bool {
        2 * self.late_answers.count_ones() > u32::from(self.samples).min(u8::BITS)
    }

    fn learn(&mut self, sample: f32) {
        if self.samples < YOUNG {
            self.samples += 1;
            self.usual += (sample - self.usual) / f32::from(self.samples);
            self.recent = self.usual;
            return;
        }
        self.recent += (sample - self.recent) / f32::from(YOUNG);
        self.usual += (sample.min(MAX_SAMPLE * self.usual) - self.usual) / MEMORY;
        self.usual = self.usual.min(MAX_ABOVE_RECENT * self.recent);
    }
}

#[cfg(test)]
mod tests;
