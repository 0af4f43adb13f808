//! Medians and ratios of a run, as a table and as JSON.

use std::collections::BTreeMap;

use comfy_table::{Table, presets::ASCII_MARKDOWN};
use serde::Serialize;

use crate::{
    case::{Case, ProxyUnderTest, Role},
    measure::Sample,
};

/// Results of one case.
#[derive(Debug, Serialize)]
pub struct Report {
    /// The case.
    pub case: Case,
    /// One row per proxy.
    #[serde(rename = "lines")]
    pub results: Vec<ProxyResult>,
    /// All samples.
    pub samples: Vec<Sample>,
}

/// Medians of one proxy.
#[derive(Debug, Serialize)]
pub struct ProxyResult {
    /// The proxy.
    #[serde(rename = "contender")]
    pub proxy: ProxyUnderTest,
    /// CPU time per request in microseconds: minimum, median, maximum.
    pub cpu_micros: [f64; 3],
    /// Median of the part of each process.
    pub cpu_micros_by_role: BTreeMap<Role, f64>,
    /// CPU time of Isthmus divided by that of this proxy; below 1, Isthmus is cheaper. `None` if Isthmus was not
    /// measured.
    #[serde(rename = "ours_to_this")]
    pub isthmus_ratio: Option<f64>,
    /// Requests per second.
    pub rate: f64,
    /// Median latency in microseconds.
    pub p50: f64,
    /// 99th percentile of the latency in microseconds.
    pub p99: f64,
}

impl ProxyResult {
    /// Computes the medians of each proxy that has samples.
    #[must_use]
    pub fn of_each_proxy(samples: &[Sample]) -> Vec<Self> {
        let cost = |proxy| min_median_max(samples, proxy, |sample| Some(sample.cpu_micros));
        let isthmus = cost(ProxyUnderTest::Isthmus);
        let row = |proxy| {
            let cpu_micros = cost(proxy)?;
            let median_of = |pick: fn(&Sample) -> f64| {
                min_median_max(samples, proxy, |sample| Some(pick(sample))).map_or(0.0, |[_, median, _]| median)
            };
            let part = |role| {
                let [_, median, _] =
                    min_median_max(samples, proxy, |sample| sample.cpu_micros_by_role.get(&role).copied())?;
                Some((role, median))
            };
            Some(Self {
                proxy,
                cpu_micros,
                cpu_micros_by_role: Role::ALL.into_iter().filter_map(part).collect(),
                isthmus_ratio: isthmus.map(|[_, median, _]| median / cpu_micros[1]),
                rate: median_of(|sample| sample.rate),
                p50: median_of(|sample| micros(sample.p50)),
                p99: median_of(|sample| micros(sample.p99)),
            })
        };
        ProxyUnderTest::ALL.into_iter().filter_map(row).collect()
    }
}

impl Report {
    /// Computes the medians of all samples.
    #[must_use]
    pub fn new(case: Case, samples: Vec<Sample>) -> Self {
        Self { case, results: ProxyResult::of_each_proxy(&samples), samples }
    }

    /// CPU time of Isthmus divided by that of `proxy`; `None` if one of them was not measured.
    #[must_use]
    pub fn isthmus_ratio(&self, proxy: ProxyUnderTest) -> Option<f64> {
        self.results.iter().find(|row| row.proxy == proxy)?.isthmus_ratio
    }

    /// The results as Markdown tables: one with the proxies, and in a case with gateways one with their processes.
    #[must_use]
    pub fn tables(&self) -> String {
        let has_gateways = self.results.iter().any(|row| row.cpu_micros_by_role.keys().any(|role| role.is_gateway()));
        if has_gateways { format!("{}\n\n{}", self.table(), self.table_of_processes()) } else { self.table() }
    }

    fn table_of_processes(&self) -> String {
        let mut table = Table::new();
        table.load_style(ASCII_MARKDOWN);
        table.set_header(
            ["CPU µs/request"].into_iter().chain(Role::ALL.map(Role::name)).chain(["sidecars", "gateways"]),
        );
        for row in &self.results {
            let parts = &row.cpu_micros_by_role;
            let of_role = |role| parts.get(&role).map_or_else(|| "-".to_owned(), |micros| format!("{micros:.1}"));
            let sum = |gateways: bool| {
                let parts = parts.iter().filter(|(role, _)| role.is_gateway() == gateways);
                format!("{:.1}", parts.map(|(_, micros)| micros).sum::<f64>())
            };
            let cells = [row.proxy.name().to_owned()].into_iter().chain(Role::ALL.map(of_role));
            table.add_row(cells.chain([sum(false), sum(true)]));
        }
        table.to_string()
    }

    fn table(&self) -> String {
        let mut table = Table::new();
        table.load_style(ASCII_MARKDOWN);
        table.set_header([
            self.case.name(),
            "CPU µs/request",
            "range",
            "Isthmus ÷ proxy",
            "requests/s",
            "p50 µs",
            "p99 µs",
        ]);
        for row in &self.results {
            let [min, median, max] = row.cpu_micros;
            // Two builds differ by little.
            let decimals = if row.proxy == ProxyUnderTest::Baseline { 3 } else { 2 };
            table.add_row([
                row.proxy.name().to_owned(),
                format!("{median:.1}"),
                format!("{min:.1} – {max:.1}"),
                row.isthmus_ratio.map_or_else(|| "-".to_owned(), |ratio| format!("{ratio:.decimals$}")),
                format!("{:.0}", row.rate),
                format!("{:.0}", row.p50),
                format!("{:.0}", row.p99),
            ]);
        }
        table.to_string()
    }
}

fn micros(value: u64) -> f64 {
    u32::try_from(value).map_or(f64::MAX, f64::from)
}

/// Minimum, median and maximum of one value of one proxy; `None` if no sample has it.
fn min_median_max(
    samples: &[Sample],
    proxy: ProxyUnderTest,
    pick: impl Fn(&Sample) -> Option<f64>,
) -> Option<[f64; 3]> {
    spread(samples.iter().filter(|sample| sample.proxy == proxy).filter_map(pick))
}

/// Minimum, median and maximum; `None` without values.
pub(crate) fn spread(values: impl Iterator<Item = f64>) -> Option<[f64; 3]> {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    let (min, max) = (*values.first()?, *values.last()?);
    let upper = *values.get(values.len() / 2)?;
    let lower = *values.get((values.len() - 1) / 2)?;
    Some([min, f64::midpoint(lower, upper), max])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(proxy: ProxyUnderTest, cpu_micros: f64) -> Sample {
        let cpu_micros_by_role = [(Role::ClientSidecar, cpu_micros)].into();
        Sample { proxy, requests: 1, cpu_micros, cpu_micros_by_role, rate: 1.0, p50: 1, p99: 2 }
    }

    #[test]
    fn each_proxy_has_its_median_and_ratio() {
        let samples = vec![
            sample(ProxyUnderTest::Isthmus, 10.0),
            sample(ProxyUnderTest::Envoy, 40.0),
            sample(ProxyUnderTest::Isthmus, 30.0),
            sample(ProxyUnderTest::Envoy, 41.0),
            sample(ProxyUnderTest::Isthmus, 20.0),
            sample(ProxyUnderTest::Envoy, 80.0),
        ];
        let report = Report::new(Case::Hop, samples);
        assert_eq!(report.results.len(), 2);
        assert_eq!(report.results[0].cpu_micros, [10.0, 20.0, 30.0]);
        assert!((report.results[1].isthmus_ratio.unwrap() - 20.0 / 41.0).abs() < 1e-9);
        assert!(report.tables().contains("0.49"));
        assert!(!report.tables().contains("gateways"));
    }

    #[test]
    fn processes_are_shown_where_there_are_gateways() {
        let parts = [(Role::ClientSidecar, 10.0), (Role::ServerGateway, 4.0), (Role::ServerSidecar, 20.5)];
        let with_gateway = Sample { cpu_micros_by_role: parts.into(), ..sample(ProxyUnderTest::Envoy, 34.5) };
        let tables = Report::new(Case::Remote, vec![with_gateway]).tables();
        let row = tables.lines().last().unwrap();
        let cells: Vec<_> = row.split('|').map(str::trim).filter(|cell| !cell.is_empty()).collect();
        assert_eq!(cells, ["envoy", "10.0", "-", "4.0", "20.5", "30.5", "4.0"]);
    }
}
