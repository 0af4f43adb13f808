//! `cargo bench -p isthmus-scenarios --bench loss`: measures how packet loss on a link affects small requests. Needs
//! root, because it uses the emulated network (`isthmus_localmesh::wan`).
//!
//! Goal: with 1 % loss in each direction, a round trip of 50 ms, a queue of one bandwidth-delay product and at least
//! 300 requests per second, p50 and p90 are at most 1.1 times, and p99 at most 2.3 times, those without loss.
//! Measurements with and without loss alternate, so that other load on the machine affects both. Such load only
//! increases latencies, so the minimum of each value is printed next to the median: it is closest to the effect of the
//! network alone.
//!
//! The benchmark fails if a median misses the goal, after printing all results.
//!
//! The load is open-loop: each request is due at a fixed time, and its latency is measured from then.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a measurement reports failures by panics"
)]

#[path = "../tests/it/support/mod.rs"]
mod support;

use std::time::Duration;

use isthmus_localmesh::{
    plan::bookinfo,
    wan::{links::LinkSelector, settings::LinkChange},
};
use support::{
    RunningMesh, eventually,
    load::{Load, Sample, Target, get},
    url,
};

/// One-way delay.
const DELAY_US: u64 = 25_000;
/// Gives a queue of 625 kB, one bandwidth-delay product.
const RATE: u64 = 100_000_000;
/// In each direction.
const LOSS: f64 = 0.01;
/// Requests per second.
const RATES: [u32; 2] = [300, 1000];
/// Number of measurements of each kind, and the duration of one.
const RUNS: usize = 7;
const RUN: Duration = Duration::from_secs(12);
/// Requests at the beginning of a measurement are still affected by the previous settings.
const WARM_UP: Duration = Duration::from_secs(2);

/// Maximum ratio of p50, p90 and p99 to the values without loss.
const MAX_RATIOS: [f64; 3] = [1.1, 1.1, 2.3];

/// Latencies of a measurement in milliseconds.
#[derive(Clone, Copy, Debug)]
struct MeasurementResult {
    p50: f64,
    p90: f64,
    p99: f64,
    slowest: f64,
    failed: usize,
    lost: u64,
}

fn main() {
    // `cargo test --benches` starts every target to list its tests; this one has none.
    if std::env::args().any(|argument| argument == "--list" || argument == "--test") {
        return;
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(measure());
}

async fn measure() {
    let mesh =
        RunningMesh::start_plan(bookinfo::with_namespaces(bookinfo::plan(2, 176).expect("the demo's plan"))).await;
    let link = LinkChange { delay_us: Some(DELAY_US), rate: Some(RATE), ..LinkChange::default() };
    mesh.links().change(&LinkSelector::default(), &link).expect("the settings are valid");
    eventually("the measured round trip time is 50 ms", Duration::from_secs(60), || async {
        let status = mesh.cluster_status("us-east", "us-west").await?;
        anyhow::ensure!(status["rtt_us"].as_u64().is_some_and(|rtt| (48_000..56_000).contains(&rtt)), "{status}");
        get(mesh.client_proxy("us-east"), &url("details", "/details/0")).await.map(drop)
    })
    .await;
    println!(
        "| requests/s | loss each way | of the runs | p50 ms | p90 ms | p99 ms | slowest ms | failed | lost packets |"
    );
    println!("| --- | --- | --- | --- | --- | --- | --- | --- | --- |");
    let (mut summaries, mut missed) = (Vec::new(), Vec::new());
    for rate in RATES {
        let (mut without_loss, mut with_loss) = (Vec::new(), Vec::new());
        for _ in 0..RUNS {
            without_loss.push(measure_once(&mesh, rate, 0.0).await);
            with_loss.push(measure_once(&mesh, rate, LOSS).await);
        }
        for (name, rank) in [("median", RUNS / 2), ("least", 0)] {
            let (without_loss, with_loss) = (select_rank(&without_loss, rank), select_rank(&with_loss, rank));
            println!("| {rate} | 0 % | {name} {}", row(&without_loss));
            println!("| {rate} | {:.0} % | {name} {}", LOSS * 100.0, row(&with_loss));
            let [p50, p90, p99] =
                [with_loss.p50 / without_loss.p50, with_loss.p90 / without_loss.p90, with_loss.p99 / without_loss.p99];
            let p99_to_p50 = with_loss.p99 / without_loss.p50;
            let is_met =
                [p50, p90, p99].iter().zip(MAX_RATIOS).all(|(part, most)| *part <= most) && with_loss.failed == 0;
            if name == "median" && !is_met {
                missed.push(rate);
            }
            summaries.push(format!(
                "{rate} requests per second, {name}: p50 {p50:.2}, p90 {p90:.2}, p99 {p99:.2} times that without \
                 loss; p99 {p99_to_p50:.2} times the p50 without loss"
            ));
        }
    }
    println!("\n{}\n(goal: at most {MAX_RATIOS:?}, and no failure)", summaries.join("\n"));
    mesh.supervisor.stop().await;
    assert!(missed.is_empty(), "the goal is missed at {missed:?} requests per second");
}

/// Measures the latencies at this loss rate.
async fn measure_once(mesh: &RunningMesh, rate: u32, loss: f64) -> MeasurementResult {
    mesh.links().change(&LinkSelector::default(), &LinkChange { loss: Some(loss), ..LinkChange::default() }).unwrap();
    let lost = || mesh.links().rows().iter().map(|row| row.counts.lost).sum::<u64>();
    let load = Load::start(Target { proxy: mesh.client_proxy("us-east"), url: url("details", "/details/0"), rate });
    tokio::time::sleep(WARM_UP).await;
    let before = lost();
    tokio::time::sleep(RUN).await;
    let lost = lost() - before;
    let until = load.now();
    let samples = load.finish().await;
    let measured = samples.into_iter().filter(|sample| sample.due >= WARM_UP && sample.due < until);
    let result = percentiles(measured.collect(), lost);
    eprintln!("{rate} per second with {:.0} % loss: {result:?}", loss * 100.0);
    result
}

fn percentiles(mut samples: Vec<Sample>, lost: u64) -> MeasurementResult {
    samples.sort_by_key(|sample| sample.latency);
    let ms = |sample: &Sample| sample.latency.as_secs_f64() * 1000.0;
    let at = |part: f64| ms(&samples[((samples.len() - 1) as f64 * part) as usize]);
    let failed = samples.iter().filter(|sample| sample.is_failure()).count();
    MeasurementResult { p50: at(0.5), p90: at(0.9), p99: at(0.99), slowest: at(1.0), failed, lost }
}

/// Sorts each value separately and takes the one at `rank`; failures and lost packets are summed.
fn select_rank(results: &[MeasurementResult], rank: usize) -> MeasurementResult {
    let select = |of: fn(&MeasurementResult) -> f64| {
        let mut all: Vec<_> = results.iter().map(of).collect();
        all.sort_by(f64::total_cmp);
        all[rank]
    };
    MeasurementResult {
        p50: select(|result| result.p50),
        p90: select(|result| result.p90),
        p99: select(|result| result.p99),
        slowest: select(|result| result.slowest),
        failed: results.iter().map(|result| result.failed).sum(),
        lost: results.iter().map(|result| result.lost).sum(),
    }
}

fn row(result: &MeasurementResult) -> String {
    let MeasurementResult { p50, p90, p99, slowest, failed, lost } = result;
    format!("| {p50:.1} | {p90:.1} | {p99:.1} | {slowest:.0} | {failed} | {lost} |")
}
