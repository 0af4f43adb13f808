//! Writes a metric for a scrape. One label set of requests takes 40 kB, so the text is made while the scraper reads it.

use std::{
    fmt::{self, Write},
    sync::{Arc, atomic::Ordering::Relaxed},
};

use isthmus_runtime::metrics::Format;

use crate::telemetry::{
    family::Family,
    series::{Exemplar, Series},
};

/// Bytes after which a piece ends with its label set.
const PIECE: usize = 32 * 1024;

/// Returns the text in pieces of whole lines. Each series comes with a further label, which may be empty.
pub(super) fn pieces(
    family: &'static Family,
    mut all: Vec<(Arc<str>, Arc<Series>)>,
    format: Format,
) -> impl Iterator<Item = String> {
    let mut header = format.header(family.name, if family.is_counter() { "counter" } else { "histogram" }, family.help);
    std::iter::from_fn(move || {
        if all.is_empty() {
            return None;
        }
        let mut out = std::mem::take(&mut header);
        out.reserve(PIECE * 2);
        while let Some((label, series)) = all.pop_if(|_| out.len() < PIECE) {
            write_series(&mut out, family, &label, &series, format).ok()?;
        }
        Some(out)
    })
}

fn write_series(out: &mut String, family: &Family, label: &str, series: &Series, format: Format) -> fmt::Result {
    let name = family.name;
    let total = series.total.load(Relaxed);
    let separator = if label.is_empty() || series.labels.is_empty() { "" } else { "," };
    let labels = format!("{}{separator}{label}", series.labels);
    if family.is_counter() {
        return writeln!(out, "{name}{{{labels}}} {total}");
    }
    let exemplars = if format == Format::OpenMetrics { series.exemplars.lock().clone() } else { vec![] };
    let (separator, mut count) = (if labels.is_empty() { "" } else { "," }, 0);
    for (index, bucket) in series.buckets.iter().enumerate() {
        count += bucket.load(Relaxed);
        let bound: &dyn fmt::Display = match family.bounds.get(index) {
            Some(bound) => bound,
            None => &"+Inf",
        };
        write!(out, "{name}_bucket{{{labels}{separator}le=\"{bound}\"}} {count}")?;
        if let Some(Exemplar { trace_id, value, unix_seconds, .. }) = exemplars.iter().find(|one| one.bucket == index) {
            write!(out, " # {{trace_id=\"{trace_id:032x}\"}} {value} {unix_seconds:.3}")?;
        }
        out.push('\n');
    }
    writeln!(out, "{name}_sum{{{labels}}} {}\n{name}_count{{{labels}}} {count}", total as f64 / family.scale)
}
