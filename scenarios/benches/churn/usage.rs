//! What the processes of a mesh hold: anonymous memory, files, and metric series.

use std::{collections::BTreeMap, path::Path};

use crate::support::{RunningMesh, prometheus};

/// Part by which a value may grow and still count as the same. Allocators and databases do not return everything.
const TOLERANCE: f64 = 0.15;
/// The member's Raft log fills between two snapshots, and redb doubles a file that is full. So the size of the member's files
/// swings by this factor without any leak.
const MEMBER_FILES_SWING: u64 = 2;

/// The values of one process.
#[derive(Clone, Copy, Debug, Default)]
struct Row {
    /// Without the pages of the program, which the system takes back when it likes.
    anonymous_kb: u64,
    files_kb: u64,
    series: u64,
}

/// The values of all processes, by cluster and name.
#[derive(Debug, Default)]
pub struct Usage(BTreeMap<(String, String), Row>);

impl Usage {
    /// Reads the values of all processes of these clusters, except the applications.
    pub async fn measure(mesh: &RunningMesh, clusters: &[&str]) -> Self {
        let mut rows = BTreeMap::new();
        for process in mesh.supervisor.processes() {
            let (cluster, name) = (process.cluster.to_string(), process.name.clone());
            let is_app = mesh.cluster(&cluster).workload(&name).is_some();
            if !clusters.contains(&cluster.as_str()) || is_app {
                continue;
            }
            let metrics = mesh.metrics(&cluster, name.trim_end_matches(".sidecar")).await;
            let row = Row {
                anonymous_kb: mesh.memory_kb(&cluster, &name, "RssAnon"),
                files_kb: folder_bytes(&mesh.state.process_dir(&process.cluster, &name)) / 1024,
                series: prometheus::parse(&metrics).samples.len() as u64,
            };
            rows.insert((cluster, name), row);
        }
        Self(rows)
    }

    /// Prints both measurements side by side. Returns what has grown.
    pub fn compare(&self, after: &Self) -> Vec<String> {
        println!("| cluster | process | anonymous kB | files kB | metric series |\n| --- | --- | --- | --- | --- |");
        let mut grown = vec![];
        for ((cluster, name), before) in &self.0 {
            let after = after.0[&(cluster.clone(), name.clone())];
            let swing_kb = if name == "federation" { before.files_kb * (MEMBER_FILES_SWING - 1) } else { 0 };
            let values = [
                ("anonymous kB", before.anonymous_kb, after.anonymous_kb, 4096),
                ("files kB", before.files_kb, after.files_kb, 256 + swing_kb),
                ("series", before.series, after.series, 16),
            ];
            let cells = values.map(|(_, before, after, _)| format!("{before} → {after}"));
            println!("| {cluster} | {name} | {} |", cells.join(" | "));
            for (what, before, after, slack) in values {
                if after as f64 > before as f64 * (1.0 + TOLERANCE) + slack as f64 {
                    grown.push(format!("{name} of {cluster}: {what} {before} → {after}"));
                }
            }
        }
        grown
    }
}

/// Bytes of all files below a folder. Files may be replaced meanwhile.
fn folder_bytes(folder: &Path) -> u64 {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let size = |entry: std::fs::DirEntry| match entry.file_type() {
        Ok(kind) if kind.is_dir() => folder_bytes(&entry.path()),
        _ => entry.metadata().map_or(0, |metadata| metadata.len()),
    };
    entries.map(size).sum()
}
