//! The results of one row: medians, the ratio to Envoy, and whether it is within its bounds.

use serde::Serialize;

use crate::{
    case::ProxyUnderTest,
    measure::Sample,
    report::ProxyResult,
    rows::{Bounds, Row},
};

/// The results of one row. In JSON it has the keys of a case, and some more.
#[derive(Debug, Serialize)]
pub struct RowReport {
    /// The row.
    #[serde(skip)]
    pub row: Row,
    /// The name of the row.
    #[serde(rename = "case")]
    pub name: String,
    /// The size of a body. Multiplied by a rate, it gives the throughput.
    pub body_bytes: usize,
    /// The CPU time of Isthmus divided by that of Envoy; `None` if one of them has no figures.
    pub ratio: Option<f64>,
    /// The bounds of the ratio.
    pub bounds: Option<Bounds>,
    /// Whether the ratio is within the required bound.
    pub meets_required: Option<bool>,
    /// Whether the ratio is within the goal.
    pub meets_goal: Option<bool>,
    /// The proxies that have no figures because something failed.
    pub failures: Vec<Failure>,
    /// The medians of the other proxies.
    #[serde(rename = "lines")]
    pub results: Vec<ProxyResult>,
    /// Their samples.
    pub samples: Vec<Sample>,
}

/// Why a proxy has no figures in a row.
#[derive(Debug, Serialize)]
pub struct Failure {
    /// The proxy.
    #[serde(rename = "contender")]
    pub proxy: ProxyUnderTest,
    /// What failed, such as how many requests.
    pub error: String,
}

impl Failure {
    /// Records an error with its causes.
    #[must_use]
    pub fn new(proxy: ProxyUnderTest, error: &anyhow::Error) -> Self {
        Self { proxy, error: format!("{error:#}") }
    }
}

impl RowReport {
    /// Computes the medians. A proxy that failed in one round loses the samples of its other rounds too.
    #[must_use]
    pub fn new(row: Row, mut samples: Vec<Sample>, failures: Vec<Failure>) -> Self {
        samples.retain(|sample| failures.iter().all(|failure| failure.proxy != sample.proxy));
        let results = ProxyResult::of_each_proxy(&samples);
        let envoy = results.iter().find(|result| result.proxy == ProxyUnderTest::Envoy);
        let ratio = envoy.and_then(|envoy| envoy.isthmus_ratio);
        let bounds = row.bounds();
        // The ratio is judged as tables show it, so that 0.50 never misses a bound of 0.50.
        let is_within = |bound: f64| ratio.map(|ratio| (ratio * 100.0).round() <= (bound * 100.0).round());
        Self {
            row,
            name: row.name(),
            body_bytes: row.traffic.bytes,
            ratio,
            bounds,
            meets_required: bounds.and_then(|bounds| is_within(bounds.required)),
            meets_goal: bounds.and_then(|bounds| is_within(bounds.goal)),
            failures,
            results,
            samples,
        }
    }

    /// The medians of a proxy; `None` if it failed or was not measured.
    #[must_use]
    pub fn result(&self, proxy: ProxyUnderTest) -> Option<&ProxyResult> {
        self.results.iter().find(|result| result.proxy == proxy)
    }

    /// Returns true if something failed for this proxy.
    #[must_use]
    pub fn has_failed(&self, proxy: ProxyUnderTest) -> bool {
        self.failures.iter().any(|failure| failure.proxy == proxy)
    }

    /// One line for standard error.
    #[must_use]
    pub fn progress(&self) -> String {
        let cost = |result: &ProxyResult| format!("{} {:.1} µs", result.proxy.name(), result.cpu_micros[1]);
        let failure = |failure: &Failure| format!("{} failed: {}", failure.proxy.name(), failure.error);
        let mut parts = Vec::from_iter(self.ratio.map(|ratio| format!("{ratio:.2} of Envoy")));
        parts.extend(self.results.iter().map(cost));
        parts.extend(self.failures.iter().map(failure));
        format!("{}: {}", self.name, parts.join(", "))
    }
}

/// The row with the highest ratio, and that ratio.
#[must_use]
pub fn worst(reports: &[RowReport]) -> Option<(&RowReport, f64)> {
    let ratios = reports.iter().filter_map(|report| Some((report, report.ratio?)));
    ratios.max_by(|left, right| left.1.total_cmp(&right.1))
}

#[cfg(test)]
pub(crate) mod tests {
    use anyhow::anyhow;

    use super::*;
    use crate::case::Role;

    fn sample(proxy: ProxyUnderTest, cpu_micros: f64) -> Sample {
        let parts = [(Role::ClientSidecar, cpu_micros * 0.75), (Role::ServerGateway, cpu_micros * 0.25)];
        Sample { proxy, requests: 1, cpu_micros, cpu_micros_by_role: parts.into(), rate: 250.0, p50: 7, p99: 9 }
    }

    /// The report of a row in which Envoy costs 100 µs.
    pub(crate) fn report(name: &str, isthmus_micros: f64) -> RowReport {
        let row = Row::select(&[name.to_owned()]).unwrap()[0];
        let samples = vec![sample(ProxyUnderTest::Isthmus, isthmus_micros), sample(ProxyUnderTest::Envoy, 100.0)];
        RowReport::new(row, samples, Vec::new())
    }

    /// The report of a row in which requests through Isthmus failed after a good round.
    pub(crate) fn failed_report(name: &str) -> RowReport {
        let good = report(name, 1.0);
        let failure = Failure::new(ProxyUnderTest::Isthmus, &anyhow!("2 of 9 requests failed"));
        RowReport::new(good.row, good.samples, vec![failure])
    }

    #[test]
    fn the_ratio_is_judged_as_it_is_shown() {
        let verdicts = |micros| {
            let report = report("pair/tcp/1MB/upload", micros);
            [report.meets_required, report.meets_goal].map(Option::unwrap)
        };
        assert_eq!(verdicts(75.4), [true, true]);
        assert_eq!(verdicts(75.6), [true, false]);
        assert_eq!(verdicts(101.0), [false, false]);
        assert_eq!(report("pair/tcp/16kB/upload", 50.0).meets_required, None);
    }

    #[test]
    fn a_proxy_that_failed_has_no_figures() {
        let report = failed_report("pair/tcp/1MB/upload");
        assert_eq!(report.ratio, None);
        assert_eq!(report.meets_required, None);
        assert_eq!(report.progress(), "pair/tcp/1MB/upload: envoy 100.0 µs, isthmus failed: 2 of 9 requests failed");
    }
}
