//! Measures the resident memory that an idle connection costs in each sidecar and each gateway.
//!
//! Each connection goes to another cluster and has carried one response, so that its buffers have grown. Each protocol
//! gets new processes, because an allocator would reuse what the connections before have freed.

mod connections;

use std::{collections::BTreeMap, net::SocketAddr, thread, time::Duration};

use anyhow::{Context, Result};
use comfy_table::{Table, presets::ASCII_MARKDOWN};
use serde::Serialize;

pub use self::connections::RESPONSE_BYTES;
use crate::{
    backend::Backend,
    case::{ProxyUnderTest, Role},
    measure::Plan,
    proxies::{self, Deployment},
    rows::Way,
    traffic::Protocol,
    workspace::Workspace,
};

/// The most that an idle connection should cost in one process, in kB.
pub const GOAL_KB: f64 = 40.0;

/// The time for which the connections are idle before the memory is read.
pub const IDLE_TIME: Duration = Duration::from_secs(5);

/// Connections that are opened and closed first, so that what a process allocates once is not counted.
const WARM_UP_CONNECTIONS: usize = 32;

/// The results of one protocol.
#[derive(Debug, Serialize)]
pub struct Report {
    /// `memory/tcp` or `memory/http1`.
    #[serde(rename = "case")]
    pub name: String,
    /// The number of idle connections.
    pub connections: usize,
    /// The goal in kB.
    pub goal_kb: f64,
    /// The results of each build.
    #[serde(rename = "lines")]
    pub results: Vec<BuildResult>,
}

/// The results of one build of Isthmus.
#[derive(Debug, Serialize)]
pub struct BuildResult {
    /// The build.
    #[serde(rename = "contender")]
    pub proxy: ProxyUnderTest,
    /// The growth of each process for each connection, in kB of 1,000 bytes.
    pub kb_by_role: BTreeMap<Role, f64>,
    /// Whether every process is within the goal.
    pub meets_goal: bool,
}

/// Measures the builds of Isthmus in `plan` with `wanted` connections, or with as many as the limit of open files
/// allows; progress is printed to standard error.
///
/// # Errors
/// Fails if a process does not start, a request fails, or a connection does not stay open.
pub fn run(wanted: usize, plan: &Plan, workspace: &Workspace) -> Result<Vec<Report>> {
    let open_files = isthmus_runtime::open_files::raise_limit();
    let connections = wanted.min(most_connections(open_files));
    if connections < wanted {
        eprintln!(
            "memory: a limit of {open_files} open files allows {connections} of {wanted} connections; \
             raise it to {} with `ulimit -n`",
            wanted * 3
        );
    }
    let backend = Backend::start(workspace)?;
    let mut reports = Vec::new();
    for protocol in [Protocol::Tcp, Protocol::Http1] {
        let name = format!("memory/{}", protocol.name());
        let mut results = Vec::new();
        for proxy in plan.proxies.iter().copied().filter(|proxy| proxy.is_isthmus()) {
            eprintln!("{name}: opening {connections} connections through {}", proxy.name());
            let kb_by_role = proxies::deploy(proxy, Way::Remote, workspace, &backend)
                .and_then(|deployment| measure(&deployment, protocol, connections))
                .with_context(|| format!("cannot measure {name} of {}", proxy.name()))?;
            results.push(BuildResult::new(proxy, kb_by_role));
        }
        reports.push(Report { name, connections, goal_kb: GOAL_KB, results });
    }
    Ok(reports)
}

/// A gateway gives three eighths of its open files to the streams of one direction. Some are left for pools.
fn most_connections(open_files: usize) -> usize {
    open_files / 20 * 7
}

fn measure(deployment: &Deployment, protocol: Protocol, count: usize) -> Result<BTreeMap<Role, f64>> {
    let address = SocketAddr::new(deployment.running.target.address.ip(), protocol.port());
    let processes = &deployment.running.measured;
    let resident = || processes.iter().map(|(_, process)| process.memory_kib("VmRSS")).collect::<Result<Vec<_>>>();
    drop(connections::open(address, WARM_UP_CONNECTIONS)?);
    let before = resident()?;
    let mut idle = connections::open(address, count)?;
    thread::sleep(IDLE_TIME);
    let after = resident()?;
    connections::check_open(&mut idle, address)?;
    let growth = before.into_iter().zip(after).map(|(before, after)| kb_per_connection(before, after, count));
    Ok(processes.iter().map(|(role, _)| *role).zip(growth).collect())
}

#[expect(clippy::cast_precision_loss, reason = "sizes and counts are far below 2^52")]
fn kb_per_connection(before_kib: u64, after_kib: u64, connections: usize) -> f64 {
    // A process that keeps nothing for a connection may shrink a little.
    after_kib.saturating_sub(before_kib) as f64 * 1.024 / connections as f64
}

impl BuildResult {
    fn new(proxy: ProxyUnderTest, kb_by_role: BTreeMap<Role, f64>) -> Self {
        let meets_goal = kb_by_role.values().all(|kb| *kb <= GOAL_KB);
        Self { proxy, kb_by_role, meets_goal }
    }
}

/// The results as a Markdown table.
#[must_use]
pub fn table(reports: &[Report]) -> String {
    let mut table = Table::new();
    table.load_style(ASCII_MARKDOWN);
    let headings = ["kB/connection", "build", "connections"].into_iter().chain(Role::ALL.map(Role::name));
    table.set_header(headings);
    for report in reports {
        for result in &report.results {
            let kb = |role| result.kb_by_role.get(&role).map_or_else(|| "-".to_owned(), |kb| format!("{kb:.1}"));
            let mut cells = vec![report.name.clone(), result.proxy.name().to_owned(), report.connections.to_string()];
            cells.extend(Role::ALL.map(kb));
            table.add_row(cells);
        }
    }
    table.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_is_divided_among_the_connections_in_decimal_units() {
        assert!((kb_per_connection(5_000, 105_000, 10_000) - 10.24).abs() < 1e-9);
        assert!(kb_per_connection(5_000, 4_000, 10_000).abs() < 1e-9);
    }

    #[test]
    fn one_process_above_the_goal_misses_it() {
        let result = |kb| {
            BuildResult::new(ProxyUnderTest::Isthmus, [(Role::ClientSidecar, 9.0), (Role::ServerGateway, kb)].into())
        };
        let results = vec![result(40.0), result(40.5)];
        assert!(results[0].meets_goal && !results[1].meets_goal);
        let table = table(&[Report { name: "memory/tcp".to_owned(), connections: 10, goal_kb: GOAL_KB, results }]);
        let rows: Vec<_> = table.lines().skip(2).collect();
        assert!(rows[0].contains("40.0") && rows[1].contains("40.5"), "{table}");
    }
}
