//! Writes `benches/RESULTS.md`: results, versions, and how to repeat the measurement.
//! The chart of the ratios is written beside the other pictures of the documentation.

mod method;

use std::{fs, io::ErrorKind, path::Path};

use anyhow::{Context, Result};

use crate::{
    chart,
    measure::Plan,
    memory,
    protocols::tables,
    report::Report,
    results::Results,
    tools::{self, Tools},
};

/// The line of the page below which text is kept.
const MARKER: &str = "<!-- `--write` replaces the text above this line, and keeps the text below it. -->";

/// The chart, relative to the root of the repository.
const CHART: &str = "docs/images/cpu-cost.svg";

/// Goal: a hop costs at most this share of Envoy's CPU time.
pub const HOP_GOAL: f64 = 0.5;

/// Goal: a call to another cluster costs at most this share of the CPU time that it costs with Envoy.
pub const REMOTE_GOAL: f64 = 0.5;

/// Replaces `benches/RESULTS.md` down to its marker, and the chart, with the results of this run. Parts that were not
/// measured are removed from the page, so measure `all`.
///
/// # Errors
/// Fails if a file cannot be read or written.
pub fn write(results: &Results, plan: &Plan, tools: &Tools) -> Result<()> {
    write_below(&tools::root(), results, plan, &tools.versions())
}

fn write_below(root: &Path, results: &Results, plan: &Plan, versions: &[String]) -> Result<()> {
    let save = |path: &Path, text| fs::write(path, text).with_context(|| format!("cannot write {}", path.display()));
    let path = root.join("benches/RESULTS.md");
    let old = match fs::read_to_string(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        result => result.with_context(|| format!("cannot read {}", path.display()))?,
    };
    let kept = old.split_once(MARKER).map_or("\n", |(_, below)| below);
    let chart = chart::draw(&results.rows);
    let mut parts = vec![method::introduction(plan, versions)];
    if !results.rows.is_empty() {
        parts.push("## Protocols and sizes".to_owned());
        parts.extend(chart.is_some().then(|| format!("![The ratio to Envoy of each row below](../{CHART})")));
        parts.extend([tables::render(&results.rows), method::protocols(plan)]);
    }
    if !results.memory.is_empty() {
        parts.extend([method::memory(), memory::table(&results.memory)]);
    }
    if !results.cases.is_empty() {
        parts.push(method::cases());
        parts.extend(results.cases.iter().map(Report::tables));
    }
    save(&path, format!("{}\n\n{MARKER}{kept}", parts.join("\n\n")))?;
    chart.map_or(Ok(()), |chart| save(&root.join(CHART), chart))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        case::{Case, ProxyUnderTest, Role},
        measure::Sample,
        protocols::report::tests::report as row,
    };

    fn report(case: Case, isthmus: f64, envoy: f64) -> Report {
        let sample = |proxy, cpu_micros| Sample {
            proxy,
            requests: 1,
            cpu_micros,
            cpu_micros_by_role: [(Role::ClientSidecar, cpu_micros)].into(),
            rate: 1.0,
            p50: 1,
            p99: 2,
        };
        Report::new(case, vec![sample(ProxyUnderTest::Isthmus, isthmus), sample(ProxyUnderTest::Envoy, envoy)])
    }

    /// Writes the results of a run into a repository with this page, and returns the new page and the chart.
    fn written(old_page: Option<&str>) -> [String; 2] {
        let root = tempfile::tempdir().unwrap();
        for directory in ["benches", "docs/images"] {
            fs::create_dir_all(root.path().join(directory)).unwrap();
        }
        if let Some(old_page) = old_page {
            fs::write(root.path().join("benches/RESULTS.md"), old_page).unwrap();
        }
        let plan = Plan { proxies: ProxyUnderTest::DEFAULT.to_vec(), rounds: 7, seconds: 3 };
        let cases = vec![report(Case::Hop, 20.0, 40.0)];
        let results = Results { cases, rows: vec![row("pair/tcp/1MB/upload", 90.0)], memory: Vec::new() };
        write_below(root.path(), &results, &plan, &["isthmus 1".to_owned(), "envoy 2".to_owned()]).unwrap();
        ["benches/RESULTS.md", CHART].map(|file| fs::read_to_string(root.path().join(file)).unwrap())
    }

    #[test]
    fn the_page_contains_results_versions_and_the_command() {
        let [page, chart] = written(None);
        for part in ["--rounds 7 --seconds 3 --write", "isthmus 1; envoy 2.", "| hop", "0.50", "0.90", CHART] {
            assert!(page.contains(part), "{part} is missing in {page}");
        }
        assert!(chart.contains("0.90"), "{chart}");
    }

    #[test]
    fn text_below_the_marker_is_kept() {
        let [fresh, _] = written(None);
        let [page, _] = written(Some(&format!("old figures\n{MARKER}\n\n## Profile\n")));
        assert_eq!(page, format!("{fresh}\n## Profile\n"));
        assert_eq!(written(Some(&page))[0], page);
    }
}
