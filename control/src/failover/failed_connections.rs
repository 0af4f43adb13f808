//! Remembers failed attempts to connect, for the status. Retries hide a crashed server from its clients, and its ejection
//! soon hides it from the error rate too.

use std::{collections::BTreeMap, time::Duration};

use isthmus_mesh::{duration::format_duration, name::ServiceName};
use isthmus_wire::feed::ServiceLoadReport;

/// How long failures are shown after the last one. By default no ejection lasts longer.
const MAX_AGE: Duration = Duration::from_secs(300);

/// The failures by service and cluster.
#[derive(Debug, Default)]
pub(super) struct FailedConnections(BTreeMap<String, BTreeMap<String, Failures>>);

#[derive(Debug, Default)]
struct Failures {
    count: u64,
    last: Duration,
}

impl FailedConnections {
    /// Takes a report about a known service and cluster.
    pub(super) fn record(&mut self, report: &ServiceLoadReport, now: Duration) {
        let Some(calls) = report.calls.as_ref().filter(|calls| report.errors > 0 && calls.connections > 0) else {
            return;
        };
        // Otherwise the errors may be those of requests.
        if calls.latency.iter().all(|requests| *requests == 0) {
            let failures = self.0.entry(report.service.clone()).or_default().entry(report.cluster.clone()).or_default();
            *failures = Failures { count: failures.count.saturating_add(report.errors), last: now };
        }
    }

    pub(super) fn expire(&mut self, now: Duration) {
        self.0.retain(|_, clusters| {
            clusters.retain(|_, failures| now.saturating_sub(failures.last) < MAX_AGE);
            !clusters.is_empty()
        });
    }

    pub(super) fn notes(&self, service: &ServiceName, now: Duration) -> impl Iterator<Item = String> {
        self.0.get(&service.to_string()).into_iter().flatten().map(move |(cluster, Failures { count, last })| {
            let ago = format_duration(Duration::from_secs(now.saturating_sub(*last).as_secs()));
            format!("refused or failed attempts to connect to {cluster}: {count}, the last {ago} ago")
        })
    }
}

#[cfg(test)]
mod tests {
    use isthmus_wire::feed::Calls;

    use super::*;

    #[test]
    fn a_retried_refusal_is_shown_while_its_endpoint_may_be_ejected() {
        let calls = Some(Calls { connections: 9, ..Calls::default() });
        let report = ServiceLoadReport {
            service: "shop/db".into(),
            cluster: "east".into(),
            errors: 5,
            calls,
            ..Default::default()
        };
        let service = "shop/db".parse().unwrap();
        let mut failed = FailedConnections::default();
        failed.record(&report, Duration::ZERO);
        assert!(
            failed.notes(&service, Duration::from_secs(20)).any(|note| note.ends_with("east: 5, the last 20s ago"))
        );
        failed.expire(MAX_AGE);
        assert_eq!(failed.notes(&service, MAX_AGE).count(), 0);
    }
}
