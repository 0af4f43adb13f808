//! Measures every row: each protocol and size, in a cluster and between clusters.
//!
//! The proxies of a way start once and get the load of each row in turn.

pub mod report;
pub mod tables;
mod turn;

use std::{collections::BTreeMap, time::Duration};

use anyhow::Result;

pub use self::turn::{LANES_WARM_UP, WARM_UP};
use self::{
    report::{Failure, RowReport},
    turn::Turn,
};
use crate::{
    access_logs::AccessLog,
    backend::Backend,
    case::ProxyUnderTest,
    measure::Plan,
    proxies::{self, Deployment},
    rows::{Row, Way},
    workspace::Workspace,
};

/// Measures `rows`; progress is printed to standard error. A proxy that fails in a row has no figures in that row, and
/// the other rows are still measured.
///
/// # Errors
/// Fails if a proxy does not start or exits.
pub fn run(rows: &[Row], plan: &Plan, workspace: &Workspace) -> Result<Vec<RowReport>> {
    let backend = Backend::start(workspace)?;
    let bench = Bench { plan, workspace, backend: &backend };
    let mut reports = Vec::new();
    for way in Way::ALL.into_iter().filter(|way| rows.iter().any(|row| row.way == *way)) {
        let mut deployments = bench.deploy(way)?;
        for row in rows.iter().filter(|row| row.way == way) {
            let report = bench.measure_row(*row, &deployments)?;
            eprintln!("[{}/{}] {}", reports.len() + 1, rows.len(), report.progress());
            reports.push(report);
            deployments.values_mut().try_for_each(|deployment| deployment.running.check())?;
        }
    }
    Ok(reports)
}

/// What all measurements share.
struct Bench<'a> {
    plan: &'a Plan,
    workspace: &'a Workspace,
    backend: &'a Backend,
}

impl Bench<'_> {
    fn deploy(&self, way: Way) -> Result<BTreeMap<ProxyUnderTest, Deployment>> {
        let mut deployments = BTreeMap::new();
        for proxy in self.plan.proxies.iter().copied().filter(|proxy| *proxy != ProxyUnderTest::Nginx) {
            // The rows of `remote` have HAProxy and the baseline, which may be a release without lanes.
            if way == Way::Lanes && matches!(proxy, ProxyUnderTest::Baseline | ProxyUnderTest::Haproxy) {
                continue;
            }
            eprintln!("{}: starting {}", way.name(), proxy.name());
            match proxies::deploy(proxy, way, self.workspace, self.backend) {
                Ok(deployment) => {
                    deployments.insert(proxy, deployment);
                }
                // Early releases have no tunnel over TCP.
                Err(error) if proxy == ProxyUnderTest::Baseline && way == Way::TcpTunnel => {
                    eprintln!("{}: left out the baseline, which seems to need UDP: {error:#}", way.name());
                }
                Err(error) => return Err(error.context(format!("cannot start {} for {}", proxy.name(), way.name()))),
            }
        }
        Ok(deployments)
    }

    fn measure_row(&self, row: Row, deployments: &BTreeMap<ProxyUnderTest, Deployment>) -> Result<RowReport> {
        let mut turns: Vec<_> = deployments.iter().filter(|(proxy, _)| row.includes(**proxy)).collect();
        let mut samples = Vec::new();
        let mut failures = Vec::new();
        for deployment in deployments.values() {
            deployment.running.access_logs.iter().try_for_each(AccessLog::clear)?;
        }
        for _ in 0..self.plan.rounds {
            // Each proxy comes before and after each other one equally often.
            turns.reverse();
            for (proxy, deployment) in &turns {
                let turn = Turn {
                    workspace: self.workspace,
                    backend: self.backend,
                    proxy: **proxy,
                    deployment,
                    traffic: row.traffic,
                    duration: self.duration(row, **proxy),
                };
                match turn.measure() {
                    Ok(sample) => samples.push(sample),
                    Err(error) => failures.push(Failure::new(**proxy, &error)),
                }
            }
            turns.retain(|(proxy, _)| failures.iter().all(|failure| failure.proxy != **proxy));
        }
        for (proxy, deployment) in turns {
            let own = samples.iter().filter(|sample| sample.proxy == *proxy);
            let lines = own.map(|sample| row.traffic.log_lines(sample.requests)).sum();
            if let Err(error) = deployment.running.access_logs.iter().try_for_each(|log| log.check(lines)) {
                failures.push(Failure::new(*proxy, &error));
            }
        }
        Ok(RowReport::new(row, samples, failures))
    }

    /// Figures that no bound depends on get half the time, which keeps a run short.
    fn duration(&self, row: Row, proxy: ProxyUnderTest) -> Duration {
        let full = Duration::from_secs(self.plan.seconds.into());
        if row.bounds().is_some() && proxy != ProxyUnderTest::Haproxy { full } else { full / 2 }
    }
}
