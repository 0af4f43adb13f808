//! The proxies to compare. Each module starts its proxy for a case in front of the backend.

mod chain;
pub mod envoy;
mod haproxy;
pub mod isthmus;
pub mod nginx;

use std::{collections::BTreeMap, net::SocketAddr};

use anyhow::{Result, bail};
use serde_json::Value;

use crate::{
    access_logs::AccessLog,
    backend::{self, Backend},
    case::{Case, ProxyUnderTest, Role},
    counters::Counter,
    http::{self, Target},
    link::{self, Tunnels},
    process::Process,
    rows::Way,
    workspace::{self, Workspace},
};

/// A proxy that answers requests.
#[derive(Debug)]
pub struct RunningProxy {
    /// Where requests are sent.
    pub target: Target,
    /// The processes whose CPU time is measured.
    pub measured: Vec<(Role, Process)>,
    /// Processes that are needed, but that no request passes through.
    pub unmeasured: Vec<Process>,
    /// The counter of each measured process. All of them must count, or the comparison would not be fair.
    pub counters: Vec<Counter>,
    /// The access logs that must have a line for each request.
    pub access_logs: Vec<AccessLog>,
}

/// The proxies of one way, with what is known about their link between clusters.
#[derive(Debug)]
pub struct Deployment {
    /// The proxies.
    pub running: RunningProxy,
    /// The tunnels of the client's gateway, if it is a gateway of Isthmus.
    pub tunnels: Option<Tunnels>,
    /// The gateways' listeners for TCP from other clusters, if TCP carries the traffic.
    pub tcp_gateways: Vec<SocketAddr>,
}

impl RunningProxy {
    /// CPU time of the measured processes since their start, in seconds.
    ///
    /// # Errors
    /// Fails if one of them has ended.
    pub fn cpu(&self) -> Result<BTreeMap<Role, f64>> {
        self.measured.iter().map(|(role, process)| Ok((*role, process.cpu()?))).collect()
    }

    /// Checks that all processes still run.
    ///
    /// # Errors
    /// Fails with the end of the log of one that has exited.
    pub fn check(&mut self) -> Result<()> {
        let measured = self.measured.iter_mut().map(|(_, process)| process);
        self.unmeasured.iter_mut().chain(measured).try_for_each(Process::check)
    }
}

/// Starts a proxy for a case and waits until it returns the response of the backend.
///
/// # Errors
/// Fails if it does not start, exits, or returns another response.
pub fn start(proxy: ProxyUnderTest, case: Case, workspace: &Workspace) -> Result<RunningProxy> {
    let mut running = match proxy {
        ProxyUnderTest::Isthmus => isthmus::start(case, workspace, &isthmus::Build::current(workspace)),
        ProxyUnderTest::Baseline => isthmus::start(case, workspace, &isthmus::Build::baseline(workspace)),
        ProxyUnderTest::Envoy => envoy::start(case, workspace),
        ProxyUnderTest::Nginx => nginx::start(case, workspace),
        ProxyUnderTest::Haproxy => bail!("HAProxy is measured in `protocols` only"),
    }?;
    http::wait_for_body(&running.target.clone(), &workspace::body(), || running.check())?;
    Ok(running)
}

/// Starts the proxies of a way in front of `backend`, and waits until they forward its protocols.
///
/// # Errors
/// Fails if they do not start or return another response, or if their TCP segments would not fit on a link.
pub fn deploy(proxy: ProxyUnderTest, way: Way, workspace: &Workspace, backend: &Backend) -> Result<Deployment> {
    let deploy_isthmus = |build| isthmus::protocols::deploy(way, workspace, backend, &build);
    let mut deployment = match proxy {
        ProxyUnderTest::Isthmus => deploy_isthmus(isthmus::Build::current(workspace)),
        ProxyUnderTest::Baseline => deploy_isthmus(isthmus::Build::baseline(workspace)),
        ProxyUnderTest::Envoy => envoy::protocols::deploy(way, workspace, backend),
        ProxyUnderTest::Haproxy => haproxy::deploy(way, workspace, backend),
        ProxyUnderTest::Nginx => bail!("nginx is measured in `hop` and `pair` only"),
    }?;
    backend::wait_until_reachable(deployment.running.target.address.ip(), || deployment.running.check())?;
    deployment.tcp_gateways.iter().copied().try_for_each(link::check_segment_size)?;
    Ok(deployment)
}

/// Sets a value of a configuration.
fn set(config: &mut Value, key: &str, value: Value) {
    if let Some(object) = config.as_object_mut() {
        object.insert(key.to_owned(), value);
    }
}
