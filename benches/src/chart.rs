//! Draws the ratios of all rows to Envoy as an SVG: a line for each way and protocol, and on it a dot for each row.
//!
//! The background is transparent, and all colours are mid-tones, so that one file suits light and dark pages.

use crate::{
    case::ProxyUnderTest,
    protocols::report::{self, RowReport},
    rows::Way,
    traffic::{Protocol, SMALL, TRANSFER_SIZES, size_text},
};

const WIDTH: f64 = 720.0;
/// The left and right end of the axis.
const PLOT_LEFT: f64 = 150.0;
const PLOT_RIGHT: f64 = 610.0;
/// The top of the grid, below title and legend.
const PLOT_TOP: f64 = 62.0;
const LINE_HEIGHT: f64 = 20.0;
/// The distance between the lines of the grid, as a ratio.
const GRID_STEP: f64 = 0.25;

/// The colour of text and lines; its contrast is about 4:1 to both white and near-black.
const INK: &str = "#768390";
/// The colours of the sizes, from small to large. They stay apart for readers who confuse red and green.
const SIZE_COLOURS: [&str; 4] = ["#3b8eea", "#1fae9a", "#d9a21b", "#e0603a"];

/// Returns the chart; `None` if no row has a ratio.
#[must_use]
pub fn draw(reports: &[RowReport]) -> Option<String> {
    let (worst, highest) = report::worst(reports)?;
    let axis = Axis::up_to(highest);
    let mut lines = Vec::new();
    let mut y = PLOT_TOP - LINE_HEIGHT / 2.0;
    for way in Way::ALL {
        let groups = groups(reports, way);
        if groups.is_empty() {
            continue;
        }
        y += LINE_HEIGHT + 4.0;
        // The tunnel over TCP has one line, which stands under the heading of the way before it.
        if way != Way::TcpTunnel {
            lines.push(text(8.0, y, r#"font-weight="600""#, way.title()));
            y += LINE_HEIGHT;
        }
        for group in &groups {
            lines.push(group.draw(&axis, y));
            y += LINE_HEIGHT;
        }
        y -= LINE_HEIGHT;
    }
    let bottom = y + LINE_HEIGHT * 0.75;
    let height = bottom + 50.0;
    let title = "CPU time of Isthmus divided by that of Envoy";
    let note =
        format!("Each dot is one kind of traffic; lower is better. The worst is {} at {highest:.2}.", worst.name);
    Some(format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}" role="img" font-family="system-ui, -apple-system, 'Segoe UI', Helvetica, Arial, sans-serif" font-size="13" fill="{INK}">
<title>{title}</title>
<desc>{note}</desc>
{}
{}
{}
{}
{}
</svg>
"#,
        text(8.0, 16.0, r#"font-size="15" font-weight="600""#, title),
        legend(),
        axis.draw(bottom),
        lines.join("\n"),
        text(8.0, height - 12.0, r#"font-size="12""#, &note),
    ))
}

/// The horizontal axis, which begins at zero.
struct Axis {
    end: f64,
}

impl Axis {
    /// An axis that has room for `highest`, and for Envoy's line at 1.
    fn up_to(highest: f64) -> Self {
        Self { end: ((highest.max(1.0) / GRID_STEP).floor() + 1.0) * GRID_STEP }
    }

    fn x(&self, ratio: f64) -> f64 {
        PLOT_LEFT + ratio / self.end * (PLOT_RIGHT - PLOT_LEFT)
    }

    fn draw(&self, bottom: f64) -> String {
        // A long axis gets fewer lines, so that their labels do not touch.
        let step = GRID_STEP * (self.end / 2.0).ceil();
        let ticks = (0..=8).map(|index| f64::from(index) * step).filter(|ratio| *ratio <= self.end);
        let vertical = |ratio, style: &str| {
            format!(r#"<path d="M{:.1} {PLOT_TOP}V{bottom}" stroke="{INK}" {style}/>"#, self.x(ratio))
        };
        let mut parts = Vec::new();
        for ratio in ticks {
            parts.push(vertical(ratio, r#"stroke-opacity="0.2""#));
            parts.push(text(
                self.x(ratio),
                bottom + 12.0,
                r#"text-anchor="middle" font-size="12""#,
                &ratio.to_string(),
            ));
        }
        parts.push(vertical(1.0, r#"stroke-width="1.5" stroke-dasharray="4 3""#));
        parts.push(text(self.x(1.0), PLOT_TOP - 10.0, r#"text-anchor="middle" font-weight="600""#, "Envoy"));
        parts.join("\n")
    }
}

/// The rows on one line of the chart.
struct Group<'a> {
    label: &'static str,
    reports: Vec<&'a RowReport>,
}

fn groups(reports: &[RowReport], way: Way) -> Vec<Group<'_>> {
    let on_way = || reports.iter().filter(|report| report.row.way == way);
    let of_protocol = |protocol: Protocol| Group {
        label: protocol.title(),
        reports: on_way().filter(|report| report.row.traffic.protocol == protocol).collect(),
    };
    let mut groups = match way {
        Way::Pair | Way::Remote | Way::Lanes => Vec::from(Protocol::ALL.map(of_protocol)),
        Way::TcpTunnel => vec![Group { label: "without UDP", reports: on_way().collect() }],
    };
    groups.retain(|group| !group.reports.is_empty());
    groups
}

impl Group<'_> {
    fn draw(&self, axis: &Axis, y: f64) -> String {
        let ratios = || self.reports.iter().filter_map(|report| report.ratio);
        let mut parts = vec![text(20.0, y, "", self.label)];
        let mut range = String::new();
        if let Some((lowest, highest)) = ratios().reduce(f64::min).zip(ratios().reduce(f64::max)) {
            parts.push(format!(
                r#"<path d="M{:.1} {y}H{:.1}" stroke="{INK}" stroke-opacity="0.22" stroke-width="13" stroke-linecap="round"/>"#,
                axis.x(lowest),
                axis.x(highest)
            ));
            range = format!("{lowest:.2} – {highest:.2}");
        }
        for report in &self.reports {
            let colour = sizes().find_map(|(bytes, colour)| (bytes == report.body_bytes).then_some(colour));
            parts.extend(report.ratio.map(|ratio| dot(axis.x(ratio), y, colour.unwrap_or(INK))));
        }
        // A row without a ratio could be the worst, so its line claims no range.
        let has_failed = |proxy| self.reports.iter().any(|report| report.has_failed(proxy));
        if has_failed(ProxyUnderTest::Isthmus) || has_failed(ProxyUnderTest::Envoy) {
            "a row failed".clone_into(&mut range);
        }
        parts.push(text(WIDTH - 8.0, y, r#"text-anchor="end""#, &range));
        parts.join("\n")
    }
}

fn sizes() -> impl Iterator<Item = (usize, &'static str)> {
    [SMALL].into_iter().chain(TRANSFER_SIZES).zip(SIZE_COLOURS)
}

fn legend() -> String {
    let mut parts = Vec::new();
    let mut x = WIDTH - 268.0;
    for (bytes, colour) in sizes() {
        parts.push(dot(x, 16.0, colour));
        parts.push(text(x + 9.0, 16.0, r#"font-size="12""#, &size_text(bytes)));
        x += 72.0;
    }
    parts.join("\n")
}

fn dot(x: f64, y: f64, colour: &str) -> String {
    format!(r#"<circle cx="{x:.1}" cy="{y}" r="4.5" fill="{colour}" fill-opacity="0.9"/>"#)
}

/// Text whose middle is at the height `y`.
fn text(x: f64, y: f64, attributes: &str, content: &str) -> String {
    format!(r#"<text x="{x:.1}" y="{y}" dy="0.35em" {attributes}>{content}</text>"#)
}

#[cfg(test)]
mod tests {
    use super::{
        report::tests::{failed_report, report},
        *,
    };

    #[test]
    fn the_axis_has_room_for_envoy_and_for_the_worst_row() {
        for highest in [0.3, 1.0, 1.25, 3.36, 40.0] {
            let axis = Axis::up_to(highest);
            assert!(axis.x(highest) < PLOT_RIGHT && axis.x(1.0) < PLOT_RIGHT, "{highest}");
            assert!((axis.x(0.0) - PLOT_LEFT).abs() < 1e-9);
        }
    }

    #[test]
    fn each_row_is_a_dot_and_the_worst_is_named() {
        let reports = [
            report("pair/tcp/300B/concurrent", 40.0),
            report("pair/tcp/1MB/upload", 90.0),
            report("tcp-tunnel/tcp/1MB/download", 180.0),
        ];
        let chart = draw(&reports).unwrap();
        assert_eq!(chart.matches("<circle").count(), reports.len() + SIZE_COLOURS.len());
        let worst_dot = format!(r#"cx="{:.1}""#, Axis::up_to(1.8).x(1.8));
        for part in ["0.40 – 0.90", "tcp-tunnel/tcp/1MB/download at 1.80", &worst_dot] {
            assert!(chart.contains(part), "{part} is missing in {chart}");
        }
    }

    #[test]
    fn a_line_with_a_failed_row_claims_no_range() {
        let chart = draw(&[report("pair/tcp/1MB/download", 40.0), failed_report("pair/tcp/1MB/upload")]).unwrap();
        assert!(chart.contains("a row failed") && !chart.contains("0.40 – "), "{chart}");
        assert_eq!(draw(&[failed_report("pair/tcp/1MB/upload")]), None);
    }
}
