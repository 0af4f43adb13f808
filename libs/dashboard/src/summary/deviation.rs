//! How a call differs from what is usual for it. A call is the requests of one caller to one service in one cluster.
//! Each cluster publishes the deviations of its own callers, and the diagnosis follows them to the cause.

use prost::{Enumeration, Message};

/// The number of deviations in a summary.
pub(super) const MAX_DEVIATIONS: usize = 200;
/// A deviation is quiet if no request was harmed for this time, and for as long as several harmed requests used to take.
const MIN_QUIET_MS: u64 = 15_000;
const QUIET_REQUESTS: f64 = 5.0;

/// What a deviation counts, the gravest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Enumeration)]
#[repr(i32)]
pub(crate) enum Signal {
    /// A signal of a later release.
    Unknown = 0,
    /// Requests or connections that fail.
    Failures = 1,
    /// Requests or TCP exchanges that have begun, and have got no answer.
    Stalls = 2,
    /// Answers that are neither a success nor a failure, such as 409 or `FAILED_PRECONDITION`.
    Statuses = 3,
    /// Answers that take much longer than usual.
    Latency = 4,
    /// Attempts that sidecars decline. Their caller may not notice, because another pod takes the request.
    Declines = 5,
}

/// How strong the evidence for a deviation is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Enumeration)]
#[repr(i32)]
pub(crate) enum Certainty {
    /// It may be chance. It counts only if it explains the trouble of its caller.
    Suspected = 0,
    /// It is no chance, but it may be a single burst.
    Significant = 1,
    /// It is significant, and has shown in several windows.
    Confirmed = 2,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Enumeration)]
#[repr(i32)]
pub(crate) enum Protocol {
    /// No answer has shown whether the requests are HTTP or gRPC.
    Unknown = 0,
    Http = 1,
    Grpc = 2,
    Tcp = 3,
}

/// The deviations of a window. A cluster that reviews its calls sends this also if it has none.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Deviations {
    /// The most important first.
    #[prost(message, repeated, tag = "1")]
    pub(crate) list: Vec<Deviation>,
}

/// Times are ages at the end of the window, so that the clocks of the clusters need not agree.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Deviation {
    #[prost(string, tag = "1")]
    pub(crate) caller: String,
    #[prost(string, tag = "2")]
    pub(crate) service: String,
    /// The cluster of the servers; empty if the caller's proxy has refused or answered the requests.
    #[prost(string, tag = "3")]
    pub(crate) cluster: String,
    #[prost(enumeration = "Signal", tag = "4")]
    pub(crate) signal: i32,
    #[prost(enumeration = "Certainty", tag = "5")]
    pub(crate) certainty: i32,
    #[prost(enumeration = "Protocol", tag = "6")]
    pub(crate) protocol: i32,
    /// False if the call has been like this for as long as it is known.
    #[prost(bool, tag = "7")]
    pub(crate) is_change: bool,
    /// True if the latest requests have been as usual again. Its consequences may still last.
    #[prost(bool, tag = "8")]
    pub(crate) has_ended: bool,
    /// The time since its onset.
    #[prost(uint64, tag = "9")]
    pub(crate) age_ms: u64,
    /// For how long the call has had requests without a long pause.
    #[prost(uint64, tag = "10")]
    pub(crate) watched_ms: u64,
    /// The requests a second of the call while it deviates.
    #[prost(float, tag = "11")]
    pub(crate) rps: f32,
    /// The part of them that the signal counts, 0 to 1.
    #[prost(float, tag = "12")]
    pub(crate) share: f32,
    /// The same before the onset; 0 unless it is a change.
    #[prost(float, tag = "13")]
    pub(crate) usual_share: f32,
    /// A mean over the counted requests. For latency it is their time in milliseconds. Otherwise it is the part of the
    /// failures that were unanswered, of the stalls that were abandoned, of the statuses that were denials, or of the
    /// declines that were for a hang.
    #[prost(float, tag = "14")]
    pub(crate) detail: f32,
    /// The usual median latency; 0 if it is not known.
    #[prost(float, tag = "15")]
    pub(crate) usual_ms: f32,
    /// The status code that has risen most; 0 if there is none.
    #[prost(uint32, tag = "16")]
    pub(crate) status: u32,
    /// The time since the last window with a harmed request.
    #[prost(uint64, tag = "17")]
    pub(crate) quiet_ms: u64,
    /// The cluster that the usual values are from, if the call has moved and has no past of its own.
    #[prost(string, tag = "18")]
    pub(crate) usual_cluster: String,
}

/// Redirects, 404 and NOT_FOUND vary with what visitors ask for.
pub(super) fn is_ordinary(status: u32) -> bool {
    matches!(status, 5 | 300..400 | 404)
}

impl Deviations {
    /// Drops what a review would not have published. A later release may have more signals, and a higher limit.
    pub(super) fn keep_valid(&mut self, is_name: impl Fn(&String) -> bool) {
        self.list.truncate(MAX_DEVIATIONS);
        self.list.retain(|one| {
            one.signal() != Signal::Unknown
                && [&one.caller, &one.service, &one.cluster, &one.usual_cluster].into_iter().all(&is_name)
                && [one.share, one.usual_share].iter().all(|share| (0.0..=1.0).contains(share))
                && [one.rps, one.detail, one.usual_ms].iter().all(|number| number.is_finite() && *number >= 0.0)
        });
    }
}

impl Deviation {
    /// Returns true if it still harms requests.
    pub(crate) fn is_active(&self) -> bool {
        let missing = self.excess_rps() * self.quiet_ms as f64 / 1000.0;
        !self.has_ended && (self.is_recent() || missing < QUIET_REQUESTS)
    }

    /// Returns true if it has harmed a request in the last seconds.
    pub(crate) fn is_recent(&self) -> bool {
        self.quiet_ms <= MIN_QUIET_MS
    }

    /// Returns true if it is no chance.
    pub(crate) fn is_significant(&self) -> bool {
        self.certainty() >= Certainty::Significant
    }

    /// Returns the requests a second that the signal counts beyond the usual ones.
    pub(crate) fn excess_rps(&self) -> f64 {
        f64::from(self.rps * (self.share - self.usual_share).max(0.0))
    }

    /// Returns the milliseconds that callers wait longer than usual in each second.
    pub(crate) fn added_wait(&self) -> f64 {
        match self.signal() {
            Signal::Latency => self.excess_rps() * f64::from(self.detail - self.usual_ms).max(0.0),
            _ => 0.0,
        }
    }

    /// Returns true if the callers get no answer at all, as opposed to a bad one.
    pub(crate) fn is_hang(&self) -> bool {
        match self.signal() {
            Signal::Stalls => true,
            Signal::Failures | Signal::Declines => self.detail > 0.5,
            Signal::Unknown | Signal::Statuses | Signal::Latency => false,
        }
    }

    /// Returns true if it only counts a status code that sound services give too.
    pub(crate) fn is_ordinary_status(&self) -> bool {
        self.signal() == Signal::Statuses && is_ordinary(self.status)
    }

    /// Returns true if proxies give the answers, and not the application.
    pub(crate) fn is_denial(&self) -> bool {
        self.signal() == Signal::Statuses && self.detail > 0.5
    }
}
