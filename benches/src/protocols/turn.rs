//! One measurement: the load of a row on the proxies of one kind, and their CPU time meanwhile.
//!
//! A measurement of long-lived connections begins when the load has run for a moment, and ends before the load does. It
//! thus leaves out their handshakes and the transfers that are cut off at the end, which would weigh more the shorter
//! it is.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    thread,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context, Result, ensure};

use crate::{
    backend::{self, Backend},
    case::{ProxyUnderTest, Role},
    cpu_clock::Reading,
    h2load::Load,
    link::Tunnels,
    load::LoadGenerator,
    measure::Sample,
    proxies::Deployment,
    traffic::{Pattern, Traffic},
    workspace::Workspace,
};

/// The time from the start of a load to the start of its measurement.
pub const WARM_UP: Duration = Duration::from_millis(200);

/// The same with lanes. A stream that was idle asks for its lane at its second tick, after 2 s.
pub const LANES_WARM_UP: Duration = Duration::from_secs(3);

/// What is measured.
pub(super) struct Turn<'a> {
    pub workspace: &'a Workspace,
    pub backend: &'a Backend,
    pub proxy: ProxyUnderTest,
    pub deployment: &'a Deployment,
    pub traffic: Traffic,
    pub duration: Duration,
}

/// What happened in the measured interval.
struct Interval {
    length: Duration,
    cpu: BTreeMap<Role, Duration>,
    requests: u64,
    p50: u64,
    p99: u64,
}

impl Turn<'_> {
    /// Runs the load. Fails if a request does, or if the traffic took another tunnel than the expected one.
    #[expect(clippy::cast_precision_loss, reason = "counts of a run are far below 2^52")]
    pub(super) fn measure(&self) -> Result<Sample> {
        let tunnels = self.deployment.tunnels.as_ref();
        let carried_before = tunnels.map(Tunnels::carried_bytes).transpose()?;
        // h2load restarts its timer with each new connection, and so would never end.
        let uses_wrk = self.traffic.pattern == Pattern::NewConnections;
        let Interval { length, cpu, requests, p50, p99 } = if uses_wrk { self.run_wrk()? } else { self.run_h2load()? };
        if let Some((tunnels, before)) = tunnels.zip(carried_before) {
            // A gateway leaves QUIC by itself if TCP carries much more.
            tunnels.check_ready()?;
            let carried = tunnels.carried_bytes()?.saturating_sub(before);
            let payload = requests * self.traffic.bytes as u64;
            ensure!(
                carried >= payload,
                "the tunnels over {:?} carried {carried} of {payload} bytes; the gateway has changed its transport",
                tunnels.transport
            );
        }
        let per_request = cpu.into_iter().map(|(role, time)| (role, time.as_secs_f64() * 1e6 / requests as f64));
        let cpu_micros_by_role: BTreeMap<_, _> = per_request.collect();
        Ok(Sample {
            proxy: self.proxy,
            requests,
            cpu_micros: cpu_micros_by_role.values().sum(),
            cpu_micros_by_role,
            rate: requests as f64 / length.as_secs_f64(),
            p50,
            p99,
        })
    }

    fn run_h2load(&self) -> Result<Interval> {
        let lanes = self.deployment.tunnels.as_ref().filter(|tunnels| tunnels.has_lanes);
        let warm_up = if lanes.is_some() { LANES_WARM_UP } else { WARM_UP };
        let duration = self.duration + warm_up - WARM_UP;
        let deadline = Instant::now() + duration;
        let load = Load::start(self.workspace, self.backend, self.address(), self.traffic, duration)?;
        thread::sleep(warm_up);
        let on_lanes_before = lanes.map(Tunnels::bytes_on_lanes).transpose()?;
        let start = SystemTime::now();
        let before = self.read_clocks()?;
        // The timer of h2load began a little later, so the load outlasts this sleep.
        thread::sleep(deadline.saturating_duration_since(Instant::now()));
        let end = SystemTime::now();
        let cpu = self.cpu_since(&before)?;
        let latencies = load.finish(&(start..end))?;
        if let Some((tunnels, before)) = lanes.zip(on_lanes_before) {
            let carried = tunnels.bytes_on_lanes()?.saturating_sub(before);
            let payload = latencies.count() * self.traffic.bytes as u64;
            // A pool may begin to use another connection at any time, and that starts in the tunnel.
            ensure!(carried >= payload / 5 * 4, "lanes carried only {carried} of {payload} bytes");
        }
        let percentile =
            |percent| latencies.percentile(percent).context("no request ended during the measurement; raise --seconds");
        Ok(Interval {
            length: end.duration_since(start)?,
            cpu,
            requests: latencies.count(),
            p50: percentile(50)?,
            p99: percentile(99)?,
        })
    }

    /// The handshakes are what this load measures, so all of it counts.
    fn run_wrk(&self) -> Result<Interval> {
        let load = LoadGenerator::new(&self.workspace.tools.wrk, &self.workspace.directory("wrk")?)?;
        let url = format!("http://{}{}", self.address(), backend::path(self.traffic));
        // wrk takes whole seconds.
        let seconds = self.duration.as_secs().max(1).try_into()?;
        let before = self.read_clocks()?;
        let outcome = load.run_without_keep_alive(&url, self.traffic, seconds)?;
        Ok(Interval {
            length: Duration::from_micros(outcome.micros),
            cpu: self.cpu_since(&before)?,
            requests: outcome.requests,
            p50: outcome.p50,
            p99: outcome.p99,
        })
    }

    fn address(&self) -> SocketAddr {
        SocketAddr::new(self.deployment.running.target.address.ip(), self.traffic.protocol.port())
    }

    fn read_clocks(&self) -> Result<Vec<Reading>> {
        self.deployment.running.measured.iter().map(|(_, process)| Reading::take(process.id())).collect()
    }

    fn cpu_since(&self, before: &[Reading]) -> Result<BTreeMap<Role, Duration>> {
        let roles = self.deployment.running.measured.iter().map(|(role, _)| *role);
        let times = self.read_clocks()?.into_iter().zip(before).map(|(now, before)| now.since(before));
        Ok(roles.zip(times).collect())
    }
}
