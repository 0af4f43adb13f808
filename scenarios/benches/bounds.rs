//! `cargo bench -p isthmus-scenarios --bench bounds`: what many services, exports and label sets cost in a running mesh of
//! two clusters. It prints one row for each bound. CPU times are those of control's whole process, less what it uses
//! while nothing changes. Names of [`PARTS`] after `--` run only these.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a measurement reports failures by panics"
)]

#[path = "../tests/it/support/mod.rs"]
mod support;

use std::{
    ops::Range,
    time::{Duration, Instant},
};

use isthmus_localmesh::plan::bookinfo;
use support::{RunningMesh, eventually, load::get, read_lossy, url};

/// The measurements, in their order.
const PARTS: [&str; 4] = ["labels", "ends", "edits", "exports"];
/// The cluster that gets the objects.
const EXPORTER: &str = "us-east";
const IMPORTER: &str = "us-west";
/// Time limit of each step.
const LIMIT: Duration = Duration::from_secs(300);
/// Time in which the Raft log and the state files follow a change.
const SETTLE_TIME: Duration = Duration::from_secs(7);
/// Time over which the CPU time without changes is measured.
const IDLE_TIME: Duration = Duration::from_secs(5);
/// Changes whose CPU time is averaged.
const CHANGES: u32 = 40;

fn main() {
    // `cargo test --benches` starts every target to list its tests; this one has none.
    if std::env::args().any(|argument| argument == "--list" || argument == "--test") {
        return;
    }
    let parts: Vec<_> = std::env::args().skip(1).filter(|argument| !argument.starts_with('-')).collect();
    assert!(parts.iter().all(|part| PARTS.contains(&part.as_str())), "the parts are {PARTS:?}");
    let is_chosen = |name: &str| parts.is_empty() || parts.iter().any(|part| part == name);
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let mesh = RunningMesh::start_plan(bookinfo::plan(2, 184).unwrap()).await;
        if is_chosen("labels") {
            label_sets(&mesh).await;
        }
        if is_chosen("ends") {
            ended_exports(&mesh).await;
        }
        if is_chosen("edits") {
            local_changes(&mesh, 100).await;
            local_changes(&mesh, 5000).await;
        }
        if is_chosen("exports") {
            many_exports(&mesh).await;
        }
        mesh.supervisor.stop().await;
    });
}

async fn many_exports(mesh: &RunningMesh) {
    apply(mesh, "many", "none", 0..1, EXPORTER).await;
    tokio::time::sleep(SETTLE_TIME).await;
    // A service is three resources. The one that the file has is not exported.
    let expected = resource_count(mesh).await + 3 * 8000;
    let known = async {
        let began = Instant::now();
        while resource_count(mesh).await < expected && began.elapsed() < LIMIT {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        began.elapsed()
    };
    let (called_after, known_after) = tokio::join!(apply(mesh, "many", "export", 0..8000, IMPORTER), known);
    println!("| control of another cluster has compiled 8000 exports | after {known_after:.1?} |");
    println!("| 8000 exports can be called from another cluster | after {called_after:.1?} |");
    println!("| each change after that, in that cluster | {:.1?} of CPU |", cpu_of_replacement(mesh, IMPORTER).await);
    mesh.restart(IMPORTER, &["federation"]).await;
    let known_after = apply(mesh, "one", "later", 0..1, IMPORTER).await;
    println!("| a change after a restart of its federation member | after {known_after:.1?} |");
}

async fn resource_count(mesh: &RunningMesh) -> u64 {
    let metrics = mesh.metrics(IMPORTER, "control").await;
    metrics.lines().find_map(|line| line.strip_prefix("isthmus_control_resources ")).unwrap().parse().unwrap()
}

/// Replaces a file by services that `echo` serves, and returns the time until the last of them answers in `caller`. They
/// are exported if that is another cluster.
async fn apply(mesh: &RunningMesh, file: &str, prefix: &str, numbers: Range<u32>, caller: &str) -> Duration {
    let objects = numbers.clone().map(|number| service(&format!("{prefix}-{number:05}"), 9080, caller));
    write(mesh, file, &objects.collect::<String>());
    let began = Instant::now();
    // Statements may overtake each other, so services from all parts of the file are called.
    for number in numbers.rev().step_by(400) {
        wait_for(mesh, &format!("{prefix}-{number:05}"), 9080, caller).await;
    }
    began.elapsed()
}

fn service(name: &str, port: u32, caller: &str) -> String {
    let metadata = format!("metadata: {{name: {name}, namespace: bookinfo}}");
    let ports = format!("ports: [{{name: http, port: {port}, targetPort: 9080}}]");
    let spec = format!("spec: {{selector: {{app: echo, version: v1}}, {ports}}}");
    let export = format!("---\napiVersion: multicluster.x-k8s.io/v1alpha1\nkind: ServiceExport\n{metadata}\n");
    format!("---\napiVersion: v1\nkind: Service\n{metadata}\n{spec}\n{}", if caller == EXPORTER { "" } else { &export })
}

fn write(mesh: &RunningMesh, file: &str, text: &str) {
    let folder = mesh.config_dir(EXPORTER);
    std::fs::write(folder.join(".new"), text).unwrap();
    std::fs::rename(folder.join(".new"), folder.join(format!("{file}.yaml"))).unwrap();
}

async fn wait_for(mesh: &RunningMesh, name: &str, port: u32, caller: &str) {
    let domain = if caller == EXPORTER { "cluster" } else { "clusterset" };
    let url = format!("http://{name}.bookinfo.svc.{domain}.local:{port}/");
    eventually(&url, LIMIT, || async {
        let response = get(mesh.client_proxy(caller), &url).await?;
        anyhow::ensure!(response.status == 200, "{response:?}");
        Ok(())
    })
    .await;
}

async fn local_changes(mesh: &RunningMesh, count: u32) {
    apply(mesh, "many", &format!("local{count}"), 0..count, EXPORTER).await;
    println!("| one service replaced among {count} | {:.1?} of CPU |", cpu_of_replacement(mesh, EXPORTER).await);
    let all = read_lossy(&mesh.config_dir(EXPORTER).join("many.yaml"));
    for (file, rest, place, adds_lines) in [
        ("one", "", "a file of its own", false),
        ("many", all.as_str(), "the file of all", false),
        ("many", all.as_str(), "the file of all, so that all others move a line", true),
    ] {
        let edit = async |number: u32| {
            let lines = "\n".repeat(if adds_lines { number as usize + 1 } else { 0 });
            write(mesh, file, &(service(file, 8000 + number, EXPORTER) + &lines + rest));
            wait_for(mesh, file, 8000 + number, EXPORTER).await;
        };
        edit(CHANGES).await;
        let cpu = cpu_of_change(mesh, EXPORTER, edit).await;
        println!("| one service edited among {count}, in {place} | {cpu:.1?} of CPU |");
    }
}

/// Returns the CPU time that control of a cluster needs when one service replaces another one.
async fn cpu_of_replacement(mesh: &RunningMesh, cluster: &str) -> Duration {
    tokio::time::sleep(SETTLE_TIME).await;
    cpu_of_change(mesh, cluster, async |number| {
        apply(mesh, "one", cluster, number..number + 1, cluster).await;
    })
    .await
}

/// Returns the CPU time that control of a cluster needs for a change.
async fn cpu_of_change(mesh: &RunningMesh, cluster: &str, change: impl AsyncFn(u32)) -> Duration {
    let cpu_time = || mesh.cpu_time(cluster, "control");
    tokio::time::sleep(SETTLE_TIME).await;
    let before = cpu_time();
    tokio::time::sleep(IDLE_TIME).await;
    let (began, after) = (Instant::now(), cpu_time());
    for number in 0..CHANGES {
        change(number).await;
    }
    let idle = (after - before).mul_f64(began.elapsed().div_duration_f64(IDLE_TIME));
    (cpu_time() - after).saturating_sub(idle) / CHANGES
}

async fn label_sets(mesh: &RunningMesh) {
    apply(mesh, "many", "labels", 0..50, IMPORTER).await;
    for (number, status) in (0..50).flat_map(|number| (400..500).map(move |status| (number, status))) {
        let url = url(&format!("labels-{number:05}"), &format!("/status/{status}"));
        assert_eq!(get(mesh.client_proxy(EXPORTER), &url).await.unwrap().status, status);
    }
    let address = std::net::SocketAddr::new(mesh.client_proxy(EXPORTER).ip(), 15020);
    // The text is larger than what the client of the admin ports reads.
    let scrape = tokio::process::Command::new("curl").arg("-s").arg(format!("http://{address}/metrics")).output().await;
    let sets = String::from_utf8(scrape.unwrap().stdout).unwrap().matches("\nistio_requests_total{").count();
    let resident = mesh.memory_kb(EXPORTER, "curl.sidecar", "VmRSS") / 1024;
    println!("| a sidecar with {sets} label sets, after a scrape | {resident} MiB |");
}

async fn ended_exports(mesh: &RunningMesh) {
    for round in 0..6 {
        apply(mesh, "many", &format!("round{round}"), 0..400, IMPORTER).await;
    }
    apply(mesh, "many", "last", 0..1, IMPORTER).await;
    tokio::time::sleep(SETTLE_TIME).await;
    let file = mesh.state.process_dir(&mesh.cluster(IMPORTER).name, "control").join("heard.json");
    let stored: serde_json::Value = serde_json::from_str(&read_lossy(&file)).unwrap();
    let kept = stored["body"]["statements"].as_array().unwrap().len();
    println!("| statements kept after 2400 exports came and went | {kept} |");
}
