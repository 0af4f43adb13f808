//! Pure: counts the calls and the errors of a moved workload in the metrics of this mesh's proxies, and judges them.
//!
//! The counters of a new pod begin at zero, so their values are what has happened since its restart. Istio's proxies are
//! not asked, because they may run without telemetry.

use std::{fmt, iter::Sum};

use serde_json::Value;

use super::{
    access::{self, Access, Caller},
    mesh::Mesh,
    metrics::{Sample, samples},
    objects::namespace_of,
};

/// With fewer calls, the absence of errors shows little.
const MIN_CALLS: u64 = 20;
/// Fewer errors are not a rate, unless the limit is zero.
const MIN_ERRORS: u64 = 3;
/// With this many errors at twice the limit, a move goes back without waiting for the end of the rollout or the watch.
const CERTAIN_ERRORS: u64 = 20;

/// The flags of a call for which the caller's proxy reached no endpoint, or lost it.
const UNREACHED_FLAGS: [&str; 7] = ["UH", "UF", "UC", "UR", "URX", "NR", "NC"];
/// The statuses of gRPC that stand for a 5xx.
const GRPC_FAILURES: [&str; 6] = ["2", "4", "12", "13", "14", "15"];
/// The reasons of `isthmus_proxy_refused_total` that mean a failure of mutual TLS.
const HANDSHAKE_REFUSALS: [&str; 6] =
    ["plaintext", "untrusted", "handshake", "no_certificate", "unnamed", "not_offered"];

/// Numbers of requests and TCP connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// All calls, but not the `excused` ones.
    pub calls: u64,
    /// The calls that ended with a 5xx, or without an endpoint.
    pub failed: u64,
    pub denied: u64,
    /// The connections that failed in their handshake, or that were refused for the lack of one.
    pub handshakes: u64,
    /// The calls of callers that Istio's policies deny too.
    pub excused: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Healthy,
    TooFewCalls,
    TooManyErrors,
}

impl Tally {
    /// Counts the calls to and from a new pod.
    pub fn of_pod(mesh: &Mesh<'_>, pod: &Value, metrics: &str) -> Self {
        let mut tally = Self::default();
        let mut denied_here = 0_u64;
        let mut excused_here = 0_u64;
        for sample in samples(metrics) {
            match sample.name {
                "istio_requests_total"
                | "istio_tcp_connections_opened_total"
                | "istio_tcp_connections_closed_total" => {
                    let counted = Self::of_calls(mesh, pod, &sample);
                    if sample.label("reporter") == "destination" {
                        excused_here = excused_here.saturating_add(counted.excused);
                    }
                    tally = tally.plus(counted);
                }
                // This counter has TCP too, and not the application's own 403.
                "isthmus_proxy_authorization_total" if is_enforced_denial(&sample) => {
                    denied_here = denied_here.saturating_add(sample.value);
                }
                // A refused connection is among the opened ones already.
                "isthmus_proxy_refused_total" if HANDSHAKE_REFUSALS.contains(&sample.label("reason")) => {
                    tally = tally.plus(Self { handshakes: sample.value, ..Self::default() });
                }
                "isthmus_istio_handshake_failures_total" => {
                    // An inbound failure is among the refused connections too.
                    let handshakes = if sample.label("direction") == "outbound" { sample.value } else { 0 };
                    tally = tally.plus(Self { calls: sample.value, handshakes, ..Self::default() });
                }
                _ => {}
            }
        }
        tally.plus(Self { denied: denied_here.saturating_sub(excused_here), ..Self::default() })
    }

    fn of_calls(mesh: &Mesh<'_>, pod: &Value, sample: &Sample<'_>) -> Self {
        let is_inbound = sample.label("reporter") == "destination";
        let access = if is_inbound {
            access::of_workload(mesh, Caller::from_principal(sample.label("source_principal")), namespace_of(pod), pod)
        } else {
            let workload = (sample.label("destination_workload_namespace"), sample.label("destination_workload"));
            access::of_call(mesh, Caller::of_pod(pod), workload, service_of(sample))
        };
        let count_if = |condition: bool| if condition { sample.value } else { 0 };
        // A connection counts when it opens, and shows its failure when it closes.
        let is_start = sample.name != "istio_tcp_connections_closed_total";
        if access == Access::Denied {
            return Self { excused: count_if(is_start), ..Self::default() };
        }
        let is_forbidden = sample.label("response_code") == "403" || sample.label("grpc_response_status") == "7";
        Self {
            calls: count_if(is_start),
            failed: count_if(has_failed(sample)),
            denied: count_if(is_forbidden && !is_inbound && access == Access::Guarded),
            ..Self::default()
        }
    }

    /// Counts the calls of another pod that did not reach these Services. The new pods know nothing of such calls.
    pub fn of_caller(services: &[(&str, &str)], metrics: &str) -> Self {
        let is_lost = |sample: &Sample<'_>| {
            sample.label("reporter") == "source"
                && services.contains(&service_of(sample))
                && has_failed(sample)
                && is_unreached(sample)
        };
        let lost = |sample: Sample<'_>| Self { calls: sample.value, failed: sample.value, ..Self::default() };
        samples(metrics).filter(is_lost).map(lost).sum()
    }

    fn combine(self, other: Self, operation: fn(u64, u64) -> u64) -> Self {
        Self {
            calls: operation(self.calls, other.calls),
            failed: operation(self.failed, other.failed),
            denied: operation(self.denied, other.denied),
            handshakes: operation(self.handshakes, other.handshakes),
            excused: operation(self.excused, other.excused),
        }
    }

    fn plus(self, other: Self) -> Self {
        self.combine(other, u64::saturating_add)
    }

    pub fn since(self, earlier: Self) -> Self {
        self.combine(earlier, u64::saturating_sub)
    }

    fn errors(self) -> u64 {
        self.failed.saturating_add(self.denied).saturating_add(self.handshakes)
    }

    /// A Telemetry object may turn off the metrics of calls, but not those of denials.
    fn total(self) -> u64 {
        self.calls.max(self.errors())
    }

    fn percent(self) -> f64 {
        self.errors() as f64 * 100.0 / self.total().max(1) as f64
    }

    /// Judges at the end of a watch. `limit` is in percent.
    pub fn verdict(self, limit: f64) -> Verdict {
        let is_exceeded = self.percent() > limit;
        if is_exceeded && (self.errors() >= MIN_ERRORS || limit == 0.0) {
            Verdict::TooManyErrors
        } else if is_exceeded || self.total() < MIN_CALLS {
            Verdict::TooFewCalls
        } else {
            Verdict::Healthy
        }
    }

    /// Returns true if waiting longer would only cost more requests.
    pub fn is_hopeless(self, limit: f64) -> bool {
        self.errors() >= CERTAIN_ERRORS && self.percent() > 2.0 * limit
    }
}

impl Sum for Tally {
    fn sum<I: Iterator<Item = Self>>(tallies: I) -> Self {
        tallies.fold(Self::default(), Self::plus)
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} calls had errors", self.errors(), self.total())?;
        let kinds = [
            (self.failed, "with a 5xx or no endpoint"),
            (self.denied, "denied"),
            (self.handshakes, "without a handshake"),
        ];
        let parts: Vec<_> =
            kinds.iter().filter(|(count, _)| *count > 0).map(|(n, kind)| format!("{n} {kind}")).collect();
        if !parts.is_empty() {
            write!(f, " ({:.1} %: {})", self.percent(), parts.join(", "))?;
        }
        if self.excused > 0 {
            write!(f, ", apart from {} calls that Istio's policies deny too", self.excused)?;
        }
        Ok(())
    }
}

fn service_of<'a>(sample: &Sample<'a>) -> (&'a str, &'a str) {
    (sample.label("destination_service_namespace"), sample.label("destination_service_name"))
}

fn is_unreached(sample: &Sample<'_>) -> bool {
    sample.label("response_flags").split(',').any(|flag| UNREACHED_FLAGS.contains(&flag))
}

fn has_failed(sample: &Sample<'_>) -> bool {
    let is_injected = sample.label("response_flags").split(',').any(|flag| flag == "FI");
    match sample.name {
        "istio_requests_total" if !is_injected => {
            sample.label("response_code").starts_with('5')
                || GRPC_FAILURES.contains(&sample.label("grpc_response_status"))
                // A missing route is a 404.
                || is_unreached(sample)
        }
        "istio_tcp_connections_closed_total" => is_unreached(sample),
        _ => false,
    }
}

fn is_enforced_denial(sample: &Sample<'_>) -> bool {
    ["ALLOW", "DENY"].contains(&sample.label("action"))
        && sample.label("result") == "denied"
        && sample.label("dry_run") != "true"
}
