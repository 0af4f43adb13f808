//! `cargo bench -p isthmus-dashboard --bench large_mesh [-- DIRECTORY]`: what the dashboard costs one control plane in a
//! mesh of 20 clusters with 300 services each. With a directory, it writes the answers there as JSON.
//!
//! The bounds are multiples of the time that decoding the summaries takes in the same run, so they hold on any machine. That
//! work cannot be avoided. Signatures and the network are not included.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a measurement reports failures by panics")]

#[path = "../src/tests/sample.rs"]
mod sample;

use std::{
    hint::black_box,
    path::PathBuf,
    time::{Duration, Instant},
};

use isthmus_dashboard::{
    api::{CostQuery, Grouping, Prices, Range, Scenario},
    series::{Record, STEPS_PER_SEGMENT, Series},
    summary::{Part, Review},
};
use sample::Sample;
use serde::Serialize;

/// The allocator of the control plane.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const CLUSTERS: usize = 20;
const SERVICES: usize = 300;
/// Windows of 5 s.
const WINDOWS: u32 = 60;
/// Two sidecars of each caller report twice a second.
const REPORTS: usize = 20;
/// The catalog of every cluster changes once in this many windows.
const CATALOG_EVERY: u32 = 6;
/// All steady work may take this many times as long as decoding the summaries.
const MAX_STEADY_RATIO: f64 = 6.0;
/// An answer may take as long as decoding the summaries of all windows. The matrix of readiness has no bound.
const MAX_ANSWER_RATIO: f64 = 1.0;

/// The time that the first cluster works.
#[derive(Default)]
struct Work {
    decoding: Duration,
    other: Duration,
}

fn main() {
    // `cargo test --benches` starts every target to list its tests; this one has none.
    if std::env::args().any(|argument| argument == "--list" || argument == "--test") {
        return;
    }
    let mut sample = Sample::new(CLUSTERS, SERVICES);
    let (work, records) = steady_work(&mut sample);
    let busy = work.decoding + work.other;
    let percent = 100.0 * busy.as_secs_f64() / f64::from(5 * WINDOWS);
    let steady = busy.div_duration_f64(work.decoding);
    println!("steady work: {percent:.2} % of a core, which is {steady:.1} times the decoding of the summaries");
    println!("a summary has {} bytes, a record {}\n", sample.summary(0).encode().len(), records[0].bytes.len());
    println!("| answer | ms | kB |\n| --- | --- | --- |");
    let slowest = answers(&sample, &records).div_duration_f64(work.decoding);
    println!("\nthe slowest answer takes {slowest:.2} times the decoding of all windows");
    assert!(cfg!(debug_assertions) || steady < MAX_STEADY_RATIO && slowest < MAX_ANSWER_RATIO, "a bound is exceeded");
}

/// Returns the work of the first cluster, and its records.
fn steady_work(sample: &mut Sample) -> (Work, Vec<Record>) {
    let mut summaries: Vec<_> = (0..CLUSTERS).map(|from| sample.summary(from)).collect();
    let mut reviews: Vec<_> = (0..CLUSTERS).map(|_| Review::default()).collect();
    let (mut work, mut records) = (Work::default(), vec![]);
    for window in 0..WINDOWS {
        for (from, summary) in summaries.iter_mut().enumerate() {
            let began = Instant::now();
            let mut traffic = sample.traffic(from, if from == 0 { REPORTS } else { 1 });
            // Without its own review a cluster would pass for one of an earlier release, whose calls the receiver reviews.
            reviews[from].review(&mut traffic, &[], sample.now_ms);
            summary.traffic = Part::new(traffic);
            summary.status.set(sample.status(from));
            if window % CATALOG_EVERY == 0 {
                let mut catalog = sample.catalog(from);
                catalog.entries[1].total += window;
                summary.catalog.set(catalog);
            }
            let bytes = summary.encode();
            if from == 0 {
                work.other += began.elapsed();
            }
            let began = Instant::now();
            sample.dashboard.receive(&sample.names[from], &bytes, sample.now_ms).unwrap();
            work.decoding += began.elapsed();
        }
        let began = Instant::now();
        for _ in 0..5 {
            sample.now_ms += 1000;
            black_box(Part::new(sample.status(0)));
            records.extend(sample.dashboard.update(sample.membership.clone(), sample.now_ms));
        }
        work.other += began.elapsed();
    }
    (work, records)
}

/// Measures each answer, and returns the longest time. One full segment on disk stands for each of a range.
fn answers(sample: &Sample, records: &[Record]) -> Duration {
    let (dashboard, name, file) = (&sample.dashboard, &sample.services[11], tempfile::NamedTempFile::new().unwrap());
    let segment = records.iter().cycle().take(STEPS_PER_SEGMENT as usize).flat_map(|record| record.bytes.clone());
    std::fs::write(&file, segment.collect::<Vec<_>>()).unwrap();
    let service = |range| {
        let mut series = Series::new(Some(name), range, sample.now_ms);
        series.segments().iter().for_each(|_| series.read(&std::fs::read(&file).unwrap()));
        dashboard.service_page(name, &series).unwrap()
    };
    let scenario = Scenario { drained: Some(sample.names[CLUSTERS - 1].to_string()), ..Scenario::default() };
    let of_service = CostQuery { by: Grouping::Service, service: Some(name.clone()), ..CostQuery::default() };
    let times = [
        measure("mesh", || dashboard.overview(None)),
        measure("services", || dashboard.services().to_vec()),
        measure("service", || service(Range::Hour)),
        measure("service-week", || service(Range::Week)),
        measure("traffic", || dashboard.costs(&of_service, &Prices::default()).unwrap()),
        measure("programs", || dashboard.programs()),
        measure("graph", || dashboard.graph_page()),
        measure("events", || dashboard.events(0)),
        measure("simulate", || dashboard.simulation_page(scenario).unwrap()),
        measure("failover", || dashboard.failover()),
        measure("trust", || dashboard.trust()),
        measure("federation", || dashboard.federation().unwrap()),
        measure("config", || dashboard.config()),
    ];
    // Control computes the matrix beside its other work, and keeps it for a while.
    measure("readiness", || dashboard.snapshot().readiness());
    times.into_iter().max().unwrap()
}

fn measure<T: Serialize>(name: &str, answer: impl FnOnce() -> T) -> Duration {
    let began = Instant::now();
    let json = serde_json::to_vec(&answer()).unwrap();
    let time = began.elapsed();
    println!("| {name} | {:.1} | {} |", time.as_secs_f64() * 1000.0, json.len() / 1000);
    if let Some(directory) = std::env::args().skip(1).find(|argument| !argument.starts_with('-')).map(PathBuf::from) {
        std::fs::create_dir_all(&directory).unwrap();
        std::fs::write(directory.join(format!("{name}.json")), json).unwrap();
    }
    time
}
