//! Compares the formats of a running mesh with a golden file.
//!
//! Each line has a source, a path and a JSON type. A `?` at its end marks a path that is optional.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    future::Future,
    path::PathBuf,
    time::{Duration, Instant},
};

use super::shape::Shape;

/// If this variable is set, the golden files are written instead of compared.
pub const REWRITE: &str = "ISTHMUS_GOLDEN";
/// Time in which every path must have appeared.
const LIMIT: Duration = Duration::from_secs(45);
/// A golden file is complete when nothing new has appeared for this time.
const QUIET: Duration = Duration::from_secs(8);
/// Time between two polls.
const POLL_INTERVAL: Duration = Duration::from_millis(300);

fn path(name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/formats/golden").join(format!("{name}.txt"))
}

/// A line of a golden file, without its path.
struct Line {
    /// The JSON type, `file`, or the type of the metric.
    kind: String,
    /// Whether the path may be missing.
    optional: bool,
}

/// The lines of a golden file by path.
type Golden = BTreeMap<String, Line>;

fn read(name: &str) -> Golden {
    let text = std::fs::read_to_string(path(name)).unwrap_or_default();
    let line = |line: &str| {
        let (line, optional) = line.strip_suffix(" ?").map_or((line, false), |line| (line, true));
        let (path, kind) = line.rsplit_once(' ')?;
        Some((path.to_owned(), Line { kind: kind.to_owned(), optional }))
    };
    text.lines().filter_map(line).collect()
}

/// Polls until every path in the golden file has appeared, and returns the differences.
pub async fn compare<F: Future<Output = Shape>>(name: &str, poll: impl Fn() -> F) -> Vec<String> {
    let (golden, mut seen, begun) = (read(name), Shape::default(), Instant::now());
    let (is_rewritten, mut grew) = (std::env::var_os(REWRITE).is_some(), begun);
    loop {
        let before = seen.clone();
        seen.merge(poll().await);
        if seen != before {
            grew = Instant::now();
        }
        let is_missing = |(path, line): (&String, &Line)| !line.optional && !seen.paths.contains_key(path);
        let is_done = if is_rewritten { grew.elapsed() > QUIET } else { !golden.iter().any(is_missing) };
        if is_done || begun.elapsed() > LIMIT {
            return compare_or_write(name, &golden, &seen);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Like [`compare`], without polling.
pub fn compare_once(name: &str, seen: &Shape) -> Vec<String> {
    compare_or_write(name, &read(name), seen)
}

fn compare_or_write(name: &str, golden: &Golden, seen: &Shape) -> Vec<String> {
    if std::env::var_os(REWRITE).is_none() {
        return differences(name, golden, seen);
    }
    write(name, golden, seen);
    vec![]
}

fn differences(name: &str, golden: &Golden, seen: &Shape) -> Vec<String> {
    let mut differences = vec![];
    for (path, Line { kind, optional }) in golden {
        match seen.paths.get(path) {
            None if !optional => differences.push(format!("{name}: gone: {path} ({kind})")),
            Some(now) if kind != now && kind != "null" && *now != "null" => {
                differences.push(format!("{name}: changed: {path} was {kind} and is now {now}"));
            }
            _ => {}
        }
    }
    let new = seen.paths.iter().filter(|(path, _)| !golden.contains_key(*path));
    differences.extend(new.map(|(path, kind)| format!("{name}: new: {path} ({kind})")));
    differences.extend(unknown_values(name, seen));
    differences
}

/// Returns values of enumerations that are not in the golden file.
pub fn unknown_values(name: &str, seen: &Shape) -> Vec<String> {
    let known = read_enumerations();
    let unknown = seen.enumerations.iter().filter(|word| !known.contains(*word));
    unknown.map(|word| format!("{name}: new value of an enumeration: {word}")).collect()
}

/// Writes a golden file. Optional paths stay in it.
fn write(name: &str, golden: &Golden, seen: &Shape) {
    let line = |kind: &str, optional| Line { kind: kind.to_owned(), optional };
    let mut lines: Golden = seen.paths.iter().map(|(path, kind)| (path.clone(), line(kind, false))).collect();
    lines.extend(
        golden.iter().filter(|(_, line)| line.optional).map(|(path, known)| (path.clone(), line(&known.kind, true))),
    );
    let mut text = String::new();
    for (path, line) in lines {
        let _ = writeln!(text, "{path} {}{}", line.kind, if line.optional { " ?" } else { "" });
    }
    std::fs::write(path(name), text).expect("the golden file is written");
    let words = read_enumerations().union(&seen.enumerations).map(|word| format!("{word}\n")).collect::<String>();
    std::fs::write(path(ENUMERATIONS), words).expect("the golden file is written");
}

/// The golden file of values of enumerations. A value that does not appear is no difference.
const ENUMERATIONS: &str = "enumerations";

fn read_enumerations() -> BTreeSet<String> {
    std::fs::read_to_string(path(ENUMERATIONS)).unwrap_or_default().lines().map(str::to_owned).collect()
}
