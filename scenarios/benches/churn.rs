//! `cargo bench -p isthmus-scenarios --bench churn [-- MINUTES]`: plays the changes of a day in 30 minutes, and compares
//! what every process holds before and after.
//!
//! Each hour of the day has the same length. In it us-east gets services, exports and policies with new names, pods with
//! new names and labels, join tokens and drains, and loses those of the hour before. eu-west restarts one of its
//! processes. Requests between the clusters go on all the time.
//!
//! Goal: memory, files and the number of metric series of the processes that ran all day end where they began, and no
//! request fails. The benchmark prints all figures and fails if one misses the goal.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a measurement reports failures by panics"
)]

#[path = "churn/hour.rs"]
mod hour;
#[path = "churn/pods.rs"]
mod pods;
#[path = "../tests/it/support/mod.rs"]
mod support;
#[path = "churn/usage.rs"]
mod usage;

use std::time::{Duration, Instant};

use isthmus_localmesh::plan::bookinfo;
use support::{
    RunningMesh,
    load::{Load, Target},
    url,
};
use usage::Usage;

/// Hours of the day, after those that warm the processes up.
const HOURS: u32 = 24;
/// Buffers, pools and metrics of normal operation exist after these hours.
const WARM_UP_HOURS: u32 = 3;
/// Requests a second between the clusters.
const RATE: u32 = 20;
/// The clusters whose processes run all day.
const OBSERVED: [&str; 2] = ["us-east", "us-west"];

fn main() {
    // `cargo test --benches` starts every target to list its tests; this one has none.
    if std::env::args().any(|argument| argument == "--list" || argument == "--test") {
        return;
    }
    let minutes = std::env::args().find_map(|argument| argument.parse::<u64>().ok()).unwrap_or(30);
    // Each of the two measurements follows a quiet hour.
    let hour = Duration::from_secs(minutes * 60) / (HOURS + WARM_UP_HOURS + 2);
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(play(hour));
}

async fn play(length: Duration) {
    let mut plan = bookinfo::plan(3, 180).unwrap();
    // Sidecars forget a label set after an hour of this day.
    plan.tuning.stats_eviction = Some(Duration::from_secs(length.as_secs()));
    let mesh = RunningMesh::start_plan(plan).await;
    mesh.wait_for_services(&[("details", "/details/0"), ("reviews", "/reviews/0")]).await;
    let load =
        Load::start(Target { proxy: mesh.client_proxy("us-east"), url: url("details", "/details/0"), rate: RATE });
    let mut before = Usage::default();
    for number in 0..WARM_UP_HOURS + HOURS {
        if number == WARM_UP_HOURS {
            hour::clean(&mesh, length).await;
            before = Usage::measure(&mesh, &OBSERVED).await;
        }
        let until = Instant::now() + length;
        hour::play(&mesh, number, until).await;
        eprintln!("hour {number}: {} kB in control of us-east", mesh.memory_kb("us-east", "control", "RssAnon"));
        tokio::time::sleep_until(until.into()).await;
    }
    hour::clean(&mesh, length).await;
    let after = Usage::measure(&mesh, &OBSERVED).await;
    let samples = load.finish().await;
    let failed = samples.iter().filter(|sample| sample.is_failure()).count();
    println!("{} requests, {failed} failed; {HOURS} hours of {:.0} s\n", samples.len(), length.as_secs_f64());
    let missed = before.compare(&after);
    mesh.supervisor.stop().await;
    assert!(missed.is_empty() && failed == 0, "the goal is missed: {failed} failed requests; {missed:?}");
}
