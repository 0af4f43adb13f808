//! Runs the rounds: the proxies get the load in turn, and each turn gives one sample.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use serde::Serialize;

use crate::{
    access_logs::AccessLog,
    case::{Case, ProxyUnderTest, Role},
    counters,
    load::LoadGenerator,
    proxies::{self, RunningProxy},
    workspace::Workspace,
};

/// What to measure.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The proxies, in the order of a round.
    pub proxies: Vec<ProxyUnderTest>,
    /// Number of measurements of each proxy.
    pub rounds: u32,
    /// Duration of a measurement in seconds.
    pub seconds: u32,
}

/// The result of one measurement.
#[derive(Clone, Debug, Serialize)]
pub struct Sample {
    /// The proxy.
    #[serde(rename = "contender")]
    pub proxy: ProxyUnderTest,
    /// Number of requests.
    pub requests: u64,
    /// CPU time of the proxy processes per request, in microseconds.
    pub cpu_micros: f64,
    /// The part of each process.
    pub cpu_micros_by_role: BTreeMap<Role, f64>,
    /// Requests per second; load generator, proxy and backend share the machine.
    pub rate: f64,
    /// Median latency in microseconds.
    pub p50: u64,
    /// 99th percentile of the latency in microseconds.
    pub p99: u64,
}

/// Duration of the load before the first measurement, in seconds.
pub(crate) const WARM_UP_SECONDS: u32 = 1;

/// Measures a case; progress is printed to standard error.
///
/// # Errors
/// Fails if a proxy does not start, or if a request fails.
pub fn run(case: Case, plan: &Plan, workspace: &Workspace) -> Result<Vec<Sample>> {
    let load = LoadGenerator::new(&workspace.tools.wrk, &workspace.directory(case.name())?)?;
    let mut running_proxies = Vec::new();
    for proxy in plan.proxies.iter().filter(|proxy| case.includes(**proxy)) {
        let running = proxies::start(*proxy, case, workspace)
            .with_context(|| format!("cannot start {} for the case {}", proxy.name(), case.name()))?;
        running_proxies.push((*proxy, running));
    }
    for (_, running) in &running_proxies {
        load.run(&running.target, WARM_UP_SECONDS)?;
    }
    let mut samples = Vec::new();
    for round in 1..=plan.rounds {
        // Each proxy comes before and after each other one equally often.
        running_proxies.reverse();
        for (proxy, running) in &running_proxies {
            let sample = measure_once(*proxy, running, &load, plan.seconds).with_context(|| proxy.name())?;
            eprintln!(
                "{} round {round} of {}: {:8} {:6.1} µs CPU a request, {:7.0} a second",
                case.name(),
                plan.rounds,
                proxy.name(),
                sample.cpu_micros,
                sample.rate
            );
            samples.push(sample);
        }
    }
    Ok(samples)
}

/// Measures a proxy once; its counters and access logs are read outside of the measured time.
#[expect(clippy::cast_precision_loss, reason = "counts of a run are far below 2^52")]
pub(crate) fn measure_once(
    proxy: ProxyUnderTest,
    running: &RunningProxy,
    load: &LoadGenerator,
    seconds: u32,
) -> Result<Sample> {
    running.access_logs.iter().try_for_each(AccessLog::clear)?;
    let counts_before = counters::read_all(&running.counters)?;
    let cpu_before = running.cpu()?;
    let outcome = load.run(&running.target, seconds)?;
    let cpu_after = running.cpu()?;
    counters::check(&running.counters, &counts_before, outcome.requests)?;
    running.access_logs.iter().try_for_each(|log| log.check(outcome.requests))?;
    let requests = outcome.requests as f64;
    let micros = |(role, after): (Role, f64)| {
        let before = cpu_before.get(&role).copied().unwrap_or_default();
        (role, (after - before) * 1e6 / requests)
    };
    let cpu_micros_by_role: BTreeMap<_, _> = cpu_after.into_iter().map(micros).collect();
    Ok(Sample {
        proxy,
        requests: outcome.requests,
        cpu_micros: cpu_micros_by_role.values().sum(),
        cpu_micros_by_role,
        rate: requests * 1e6 / outcome.micros as f64,
        p50: outcome.p50,
        p99: outcome.p99,
    })
}
