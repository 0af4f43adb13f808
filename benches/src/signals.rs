//! Measures what metrics, an access log and 1 % of traces add to the CPU time of a bare hop.

use std::fmt;

use anyhow::{Context, Result, ensure};
use serde::Serialize;

use crate::{
    case::ProxyUnderTest::Isthmus,
    counters::Counter,
    load::LoadGenerator,
    measure::{Plan, Sample, WARM_UP_SECONDS, measure_once},
    proxies::isthmus::signals::{self, HOPS},
    report::spread,
    workspace::Workspace,
};

const DELIVERED_SPANS: &str = "isthmus_proxy_telemetry_entries_total{output=\"spans\",result=\"delivered\"} ";

/// The results of all hops.
#[derive(Debug, Serialize)]
pub struct Report(Vec<Cost>);

#[derive(Debug, Serialize)]
struct Cost {
    signals: &'static str,
    /// Minimum, median and maximum.
    cpu_micros: [f64; 3],
    /// The median over the rounds, each compared with the bare hop of the same round.
    added_percent: f64,
}

/// Measures the hops in turn.
///
/// # Errors
/// Fails if a request fails, or if a hop does not report what it should.
pub fn run(plan: &Plan, workspace: &Workspace) -> Result<Report> {
    let load = LoadGenerator::new(&workspace.tools.wrk, &workspace.directory("signals")?)?;
    let hops = signals::start(workspace)?;
    hops.iter().try_for_each(|(hop, _)| load.run(&hop.target, WARM_UP_SECONDS).map(drop))?;
    let mut samples = HOPS.map(|_| Vec::new());
    let mut turns: Vec<_> = hops.iter().zip(&mut samples).collect();
    for round in 1..=plan.rounds {
        eprintln!("signals round {round} of {}", plan.rounds);
        turns.reverse();
        for ((hop, _), samples) in &mut turns {
            samples.push(measure_once(Isthmus, hop, &load, plan.seconds)?);
        }
    }
    if let [(_, bare), .., (_, all)] = hops.as_slice() {
        ensure!(bare.count().is_err(), "the bare hop has metrics");
        let read = |page: &str| page.lines().find_map(|line| line.strip_prefix(DELIVERED_SPANS)?.parse().ok());
        let (spans, requests) = (Counter { read, ..all.clone() }.count()?, all.count()?);
        ensure!(spans >= requests / 125, "{spans} spans of {requests} requests were delivered, which is not 1 %");
    }
    let [bare, ..] = &samples;
    let costs = HOPS.into_iter().zip(&samples).map(|(signals, samples)| cost(signals, samples, bare));
    costs.collect::<Option<_>>().map(Report).context("nothing was measured")
}

fn cost(signals: &'static str, samples: &[Sample], bare: &[Sample]) -> Option<Cost> {
    let ratios = samples.iter().zip(bare).map(|(sample, bare)| sample.cpu_micros / bare.cpu_micros);
    let [_, ratio, _] = spread(ratios)?;
    let cpu_micros = spread(samples.iter().map(|sample| sample.cpu_micros))?;
    Some(Cost { signals, cpu_micros, added_percent: (ratio - 1.0) * 100.0 })
}

impl fmt::Display for Report {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(out, "| signals | CPU µs/request | range | added |\n| --- | --- | --- | --- |")?;
        for Cost { signals, cpu_micros: [min, median, max], added_percent } in &self.0 {
            writeln!(out, "| {signals} | {median:.1} | {min:.1} – {max:.1} | {added_percent:.0} % |")?;
        }
        Ok(())
    }
}
