//! Measures what a Lua script that changes one header adds to a request, in Isthmus and in Envoy.

use std::fmt;

use anyhow::{Context, Result, ensure};
use serde::Serialize;

use crate::{
    case::ProxyUnderTest,
    http,
    load::LoadGenerator,
    measure::{Plan, Sample, WARM_UP_SECONDS, measure_once},
    proxies::{RunningProxy, envoy, isthmus},
    report::spread,
    workspace::Workspace,
};

/// It reads a header and writes one, on the response, where the benchmark can see that it has run.
const SCRIPT: &str = "function envoy_on_response(handle)
  handle:headers():replace('x-script', 'saw-' .. handle:headers():get(':status'))
end";
const WRITTEN: &str = "x-script: saw-200";

/// The results of all proxies.
#[derive(Debug, Serialize)]
pub struct Report(Vec<Cost>);

#[derive(Debug, Serialize)]
struct Cost {
    proxy: ProxyUnderTest,
    /// The median CPU time of a request without the script.
    plain_micros: f64,
    /// The same with the script. A baseline has none.
    scripted_micros: Option<f64>,
    /// Minimum, median and maximum of the difference between both in one round.
    added_micros: Option<[f64; 3]>,
    /// The resident memory after the last round.
    plain_kib: u64,
    scripted_kib: Option<u64>,
}

/// A client's sidecar with its samples.
struct Variant {
    running: RunningProxy,
    samples: Vec<Sample>,
}

impl Variant {
    fn start(proxy: ProxyUnderTest, workspace: &Workspace, script: Option<&str>) -> Result<Self> {
        let running = match proxy {
            ProxyUnderTest::Envoy => envoy::scripts::start(workspace, script)?,
            _ => isthmus::scripts::start(workspace, proxy, script)?,
        };
        let has_run = http::get(&running.target, "/")?.contains(WRITTEN);
        ensure!(has_run == script.is_some(), "the response of {} does not show the script that it has", proxy.name());
        Ok(Self { running, samples: vec![] })
    }

    fn median_micros(&self) -> Result<f64> {
        let [_, median, _] =
            spread(self.samples.iter().map(|sample| sample.cpu_micros)).context("nothing was measured")?;
        Ok(median)
    }

    fn resident_kib(&self) -> Result<u64> {
        self.running.measured.iter().map(|(_, process)| process.memory_kib("VmRSS")).sum()
    }
}

/// Measures each proxy with and without the script, in turn.
///
/// # Errors
/// Fails if a proxy does not start, if a request fails, or if the script does not run.
pub fn run(plan: &Plan, workspace: &Workspace) -> Result<Report> {
    let load = LoadGenerator::new(&workspace.tools.wrk, &workspace.directory("scripts")?)?;
    let mut proxies = vec![];
    for &proxy in &plan.proxies {
        // A baseline may be a build that runs no scripts.
        let scripted = (proxy != ProxyUnderTest::Baseline).then(|| Variant::start(proxy, workspace, Some(SCRIPT)));
        proxies.push((proxy, Variant::start(proxy, workspace, None)?, scripted.transpose()?));
    }
    let mut turns = vec![];
    for (proxy, plain, scripted) in &mut proxies {
        turns.extend(std::iter::once(plain).chain(scripted).map(|variant| (*proxy, variant)));
    }
    turns.iter().try_for_each(|(_, variant)| load.run(&variant.running.target, WARM_UP_SECONDS).map(drop))?;
    for round in 1..=plan.rounds {
        eprintln!("scripts round {round} of {}", plan.rounds);
        turns.reverse();
        for (proxy, variant) in &mut turns {
            variant.samples.push(measure_once(*proxy, &variant.running, &load, plan.seconds)?);
        }
    }
    let costs = proxies.iter().map(|(proxy, plain, scripted)| cost(*proxy, plain, scripted.as_ref()));
    costs.collect::<Result<_>>().map(Report)
}

fn cost(proxy: ProxyUnderTest, plain: &Variant, scripted: Option<&Variant>) -> Result<Cost> {
    let rounds = scripted.iter().flat_map(|scripted| scripted.samples.iter().zip(&plain.samples));
    Ok(Cost {
        proxy,
        plain_micros: plain.median_micros()?,
        scripted_micros: scripted.map(Variant::median_micros).transpose()?,
        added_micros: spread(rounds.map(|(scripted, plain)| scripted.cpu_micros - plain.cpu_micros)),
        plain_kib: plain.resident_kib()?,
        scripted_kib: scripted.map(Variant::resident_kib).transpose()?,
    })
}

impl fmt::Display for Report {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(out, "| proxy | CPU µs/request | with the script | added (range) | resident KiB | with the script |")?;
        writeln!(out, "| --- | --- | --- | --- | --- | --- |")?;
        for Cost { proxy, plain_micros, scripted_micros, added_micros, plain_kib, scripted_kib } in &self.0 {
            let scripted = scripted_micros.map(|micros| format!("{micros:.1}")).unwrap_or_default();
            let added =
                added_micros.map(|[min, median, max]| format!("{median:.1} ({min:.1} – {max:.1})")).unwrap_or_default();
            let scripted_kib = scripted_kib.map(|kib| kib.to_string()).unwrap_or_default();
            writeln!(
                out,
                "| {} | {plain_micros:.1} | {scripted} | {added} | {plain_kib} | {scripted_kib} |",
                proxy.name()
            )?;
        }
        Ok(())
    }
}
