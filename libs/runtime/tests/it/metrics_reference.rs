//! `docs/reference/metrics.md` has every metric that the code creates, and no other.
//!
//! Metrics are found in the source text: a literal after a constructor is a name, or its end or middle if a helper adds
//! the rest, as for `isthmus_gateway_*`.

use std::{collections::BTreeSet, path::Path};

/// Constructors of the prometheus crate, and the helpers of the components.
const CONSTRUCTORS: [&str; 13] = [
    "Family::new(",
    "HistogramOpts::new(",
    "Opts::new(",
    "IntCounter::new(",
    "IntGauge::new(",
    "Counter::new(",
    "Gauge::new(",
    "counters(",
    "counter(",
    "gauges(",
    "gauge(",
    "histogram(",
    "tcp(",
];

/// Collects the names, or parts of names, in the code of all crates.
fn collect(folder: &Path, names: &mut BTreeSet<String>) {
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() {
            collect(&path, names);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let source = std::fs::read_to_string(&path).unwrap();
            let code = source.split("#[cfg(test)]").next().unwrap_or_default();
            if ["prometheus", "Family::new", "Gauges"].iter().any(|word| code.contains(word)) {
                names.extend(CONSTRUCTORS.iter().flat_map(|constructor| literals_after(code, constructor)));
            }
        }
    }
}

fn literals_after<'a>(code: &'a str, constructor: &'a str) -> impl Iterator<Item = String> + 'a {
    let arguments = code.split(constructor).skip(1);
    let literals = arguments.filter_map(|text| text.trim_start().strip_prefix('"')?.split('"').next());
    literals.map(ToOwned::to_owned)
}

#[test]
fn the_reference_has_every_metric_in_the_code_and_no_other() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap();
    let mut names = BTreeSet::new();
    for folder in [".", "libs", "cli", "federation"] {
        for entry in std::fs::read_dir(root.join(folder)).unwrap().flatten() {
            collect(&entry.path().join("src"), &mut names);
        }
    }
    let page = std::fs::read_to_string(root.join("docs/reference/metrics.md")).unwrap();
    let rows = page.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next());
    let documented: BTreeSet<_> =
        rows.filter(|name| ["isthmus_", "istio_", "process_"].iter().any(|prefix| name.starts_with(prefix))).collect();
    let is_same = |documented: &str, name: &str| format!("_{documented}_").contains(&format!("_{name}_"));
    let missing: Vec<_> = names.iter().filter(|name| !documented.iter().any(|row| is_same(row, name))).collect();
    assert!(missing.is_empty(), "docs/reference/metrics.md has no row for these metrics: {missing:?}");
    let unknown: Vec<_> = documented.iter().filter(|row| !names.iter().any(|name| is_same(row, name))).collect();
    assert!(unknown.is_empty(), "docs/reference/metrics.md has rows for metrics that do not exist: {unknown:?}");
}
