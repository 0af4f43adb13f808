//! The results of `protocols` as Markdown: for each way a table of CPU time and a table of throughput and latency.

use comfy_table::{Table, presets::ASCII_MARKDOWN};

use super::report::{self, RowReport};
use crate::{
    case::ProxyUnderTest::{self, Isthmus},
    report::ProxyResult,
    rows::Way,
    traffic::SMALL,
};

/// The summary, the failures, and the tables of each way that was measured.
#[must_use]
pub fn render(reports: &[RowReport]) -> String {
    let mut parts = Vec::from_iter(summary(reports));
    for report in reports {
        let failures = report.failures.iter();
        parts.extend(
            failures.map(|failure| format!("Error: {} in {}: {}", failure.proxy.name(), report.name, failure.error)),
        );
    }
    for way in Way::ALL {
        let reports: Vec<_> = reports.iter().filter(|report| report.row.way == way).collect();
        let is_measured = |proxy: &ProxyUnderTest| {
            reports.iter().any(|report| report.result(*proxy).is_some() || report.has_failed(*proxy))
        };
        let proxies: Vec<_> = ProxyUnderTest::ALL.into_iter().filter(is_measured).collect();
        if !proxies.is_empty() {
            parts.push(format!("### {}", way.title()));
            parts.push(table(way, &reports, &cpu_columns(way, &proxies)));
            parts.push(table(way, &reports, &speed_columns(&proxies)));
        }
    }
    parts.join("\n\n")
}

/// The range of the ratios, and how many rows have failed; `None` without ratios.
fn summary(reports: &[RowReport]) -> Option<String> {
    let (worst, highest) = report::worst(reports)?;
    let lowest = reports.iter().filter_map(|report| report.ratio).fold(highest, f64::min);
    let failed = reports.iter().filter(|report| !report.failures.is_empty()).count();
    Some(format!(
        "Isthmus uses {lowest:.2} to {highest:.2} times the CPU time of Envoy; the worst row is `{}`.\n\
         Rows with failed requests or checks: {failed} of {}.",
        worst.name,
        reports.len()
    ))
}

/// A column of a table; a cell without a value shows a dash.
struct Column {
    heading: String,
    cell: Box<Cell>,
}

type Cell = dyn Fn(&RowReport) -> Option<String>;

impl Column {
    /// A column with a figure of one proxy.
    fn of(proxy: ProxyUnderTest, heading: String, figure: fn(&RowReport, &ProxyResult) -> Option<String>) -> Self {
        let cell = move |report: &RowReport| match report.result(proxy) {
            Some(result) => figure(report, result),
            None => report.has_failed(proxy).then(|| "failed".to_owned()),
        };
        Self { heading, cell: Box::new(cell) }
    }
}

fn cpu_columns(way: Way, proxies: &[ProxyUnderTest]) -> Vec<Column> {
    let mut columns = Vec::new();
    for proxy in proxies.iter().copied() {
        let name = proxy.name();
        if way == Way::Pair {
            columns.push(Column::of(proxy, format!("{name} µs"), |_, result| Some(micros(result.cpu_micros[1]))));
        } else {
            columns.push(Column::of(proxy, format!("{name} µs (sidecars + gateways)"), |_, result| {
                Some(by_role(result))
            }));
        }
    }
    for proxy in proxies.iter().copied().filter(|proxy| *proxy != Isthmus && proxies.contains(&Isthmus)) {
        let ratio = |_: &RowReport, result: &ProxyResult| Some(format!("{:.2}", result.isthmus_ratio?));
        columns.push(Column::of(proxy, format!("÷ {}", proxy.name()), ratio));
    }
    columns
}

fn speed_columns(proxies: &[ProxyUnderTest]) -> Vec<Column> {
    let rate = |proxy: &ProxyUnderTest| {
        Column::of(*proxy, proxy.name().to_owned(), |report, result| Some(throughput(report.body_bytes, result.rate)))
    };
    let latency = |proxy: &ProxyUnderTest| {
        let heading = format!("{} p50 / p99 ms", proxy.name());
        Column::of(*proxy, heading, |_, result| Some(format!("{:.2} / {:.2}", result.p50 / 1e3, result.p99 / 1e3)))
    };
    proxies.iter().map(rate).chain(proxies.iter().map(latency)).collect()
}

fn table(way: Way, reports: &[&RowReport], columns: &[Column]) -> String {
    let mut table = Table::new();
    table.load_style(ASCII_MARKDOWN);
    table.set_header([way.name()].into_iter().chain(columns.iter().map(|column| column.heading.as_str())));
    for report in reports {
        let cells = columns.iter().map(|column| (column.cell)(report).unwrap_or_else(|| "-".to_owned()));
        table.add_row([report.row.traffic.name()].into_iter().chain(cells));
    }
    table.to_string()
}

fn by_role(result: &ProxyResult) -> String {
    let sum = |gateways: bool| {
        let parts = result.cpu_micros_by_role.iter().filter(|(role, _)| role.is_gateway() == gateways);
        micros(parts.map(|(_, micros)| micros).sum())
    };
    format!("{} ({} + {})", micros(result.cpu_micros[1]), sum(false), sum(true))
}

fn micros(value: f64) -> String {
    if value < 100.0 { format!("{value:.1}") } else { format!("{value:.0}") }
}

#[expect(clippy::cast_precision_loss, reason = "a body is far below 2^52 bytes")]
fn throughput(body_bytes: usize, rate: f64) -> String {
    if body_bytes == SMALL {
        format!("{rate:.0} requests/s")
    } else {
        format!("{:.0} MB/s", rate * body_bytes as f64 / 1e6)
    }
}

#[cfg(test)]
mod tests {
    use super::{
        report::tests::{failed_report, report},
        *,
    };

    fn rows_of<'a>(text: &'a str, name: &str) -> Vec<Vec<&'a str>> {
        let cells = |line: &'a str| line.split('|').map(str::trim).filter(|cell| !cell.is_empty()).collect::<Vec<_>>();
        text.lines().map(cells).filter(|cells| cells.first() == Some(&name)).collect()
    }

    #[test]
    fn a_row_shows_roles_ratio_throughput_and_latency() {
        let text = render(&[report("remote/tcp/1MB/upload", 160.0), report("pair/tcp/16kB/upload", 40.0)]);
        let rows = rows_of(&text, "tcp/1MB/upload");
        assert_eq!(rows[0][1..], ["160 (120 + 40.0)", "100 (75.0 + 25.0)", "1.60"]);
        assert_eq!(rows[1][1..], ["250 MB/s", "250 MB/s", "0.01 / 0.01", "0.01 / 0.01"]);
        assert_eq!(rows_of(&text, "tcp/16kB/upload")[0][1..], ["40.0", "100", "0.40"]);
        assert!(text.contains("0.40 to 1.60 times") && text.contains("`remote/tcp/1MB/upload`"), "{text}");
        assert!(text.contains("failed requests or checks: 0 of 2."), "{text}");
    }

    #[test]
    fn a_failure_takes_the_place_of_the_figures() {
        let text = render(&[failed_report("pair/tcp/1MB/upload")]);
        assert_eq!(rows_of(&text, "tcp/1MB/upload")[0][1..], ["failed", "100", "-"]);
        assert!(text.contains("Error: isthmus in pair/tcp/1MB/upload: 2 of 9 requests failed"), "{text}");
    }
}
