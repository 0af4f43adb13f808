//! `isthmus failover drill`: drains a cluster at once, prints each second what has moved and what fails, and reports.
//!
//! The drill stops when a cluster stops it because requests fail, when a service is left without a cluster that can
//! serve it, or at Ctrl-C. If this command is killed, the operation expires on its own.
//!
//! | module | content |
//! | --- | --- |
//! | [`monitor`] | pure: what moved and what failed, from the rows of all importing clusters |
//! | [`rates`] | pure: request rates of services and importing clusters |
//! | [`report`] | the report, as `-o json` prints it |
//! | [`text`] | start, progress and report as text |

mod monitor;
mod rates;
mod report;
mod text;

use std::time::Duration;

use anyhow::{Result, bail};
use isthmus_access::target::MeshTarget;
use isthmus_api::{FailoverRow, OperationRow, StartRequest, Started};
use isthmus_args::QueryArgs;
use isthmus_dashboard::api::overview::Problem;
use isthmus_mesh::{name::ClusterName, statement::operation::Action};
use isthmus_output::{stdout, time_format::format_time_from_now};
use tokio::time::Instant;

use self::{monitor::DrillMonitor, report::DrillEnd};
use super::{
    control_planes::{ControlPlane, ControlPlanes, Responses},
    operations,
};
use crate::{dashboard::headline, shutdown::ShutdownSignal};

/// The interval between queries until all traffic has moved, so that the report has precise times.
const FAST_POLL: Duration = Duration::from_millis(200);
/// The interval after that.
const SLOW_POLL: Duration = Duration::from_secs(1);

/// The options of the command.
#[derive(Clone, Debug)]
pub struct DrillRequest {
    /// The cluster to drain.
    pub cluster: ClusterName,
    /// The duration of the drill.
    pub duration: Duration,
    /// True if open connections are closed.
    pub close_connections: bool,
    /// The reason, for the history.
    pub reason: String,
}

/// # Errors
/// If the drill cannot be started, or [has not passed](report::Report::failure).
pub async fn run(target: &MeshTarget, request: DrillRequest, query: &QueryArgs) -> Result<()> {
    // Signals are handled from the start: the process must not end between starting the drill and cancelling it.
    let mut shutdown = ShutdownSignal::listen()?;
    let controls = ControlPlanes::select(target, &query.selector).await?;
    let controls = operations::in_preference_order(target, controls, &query.selector, &request.cluster).await;
    // `--at` selects where the drill is started. All clusters are observed.
    let observed = ControlPlanes::all(target, &query.selector).await?;
    let mut monitor = DrillMonitor::new(&request.cluster, &query_failover(&observed).await?.by_cluster);
    let start = StartRequest {
        action: Action::Drill { cluster: request.cluster.clone() },
        duration: Some(request.duration),
        author: operations::current_user(),
        reason: request.reason.clone(),
        close_connections: request.close_connections,
    };
    let requested_at = Instant::now();
    let (control, started) = operations::send_to_first(&controls, &start).await?;
    let prints_progress = query.output.is_table();
    if prints_progress {
        let expires_at = format_time_from_now(request.duration);
        stdout::write_text(&text::started(&start, &control.cluster, &started, &expires_at));
    }
    let drill = Drill {
        observed: &observed,
        control,
        started: &started,
        requested_at,
        started_at: Instant::now(),
        duration: request.duration,
        prints_progress,
    };
    let end = drill.run(&mut monitor, &mut shutdown).await;
    let cancelled = operations::cancel_by_name(control, &started.name, &end.reason()).await;
    let mut report = monitor.into_report(&control.cluster, drill.started_at.elapsed(), end);
    report.problems = new_problems(control, requested_at.elapsed()).await;
    match prints_progress {
        true => stdout::write_text(&text::report(&report)),
        false => stdout::write_line(query.output.document(&report)?),
    }
    cancelled?;
    report.failure().map_or(Ok(()), |failure| bail!(failure))
}

/// Returns the problems that a control plane has found within this time. A drill must end even if it does not answer.
async fn new_problems(control: &ControlPlane, within: Duration) -> Vec<Problem> {
    let Some(mesh) = headline::in_time(control).await else { return vec![] };
    let began_ms = mesh.at_ms.saturating_sub(within.as_millis() as u64);
    mesh.summary.problems.into_iter().filter(|problem| problem.since_ms >= began_ms).collect()
}

async fn query_failover(controls: &ControlPlanes) -> Result<Responses<Vec<FailoverRow>>> {
    controls.query("/api/failover").await
}

/// A drill in progress.
struct Drill<'a> {
    observed: &'a ControlPlanes,
    control: &'a ControlPlane,
    started: &'a Started,
    /// Control counts the duration from some moment between this and `started_at`, when its response arrived.
    requested_at: Instant,
    started_at: Instant,
    duration: Duration,
    prints_progress: bool,
}

impl Drill<'_> {
    /// Monitors the drill until its end, and returns how it ended.
    async fn run(&self, monitor: &mut DrillMonitor, shutdown: &mut ShutdownSignal) -> DrillEnd {
        let mut last_printed_second = 0;
        loop {
            let is_settled = monitor.has_moved() || self.started_at.elapsed() > 10 * SLOW_POLL;
            let interval = if is_settled { SLOW_POLL } else { FAST_POLL };
            let remaining = self.duration.saturating_sub(self.started_at.elapsed());
            tokio::select! {
                () = tokio::time::sleep(interval.min(remaining)) => {}
                () = shutdown.received() => return DrillEnd::Interrupted,
            }
            if let Some(end) = self.poll(monitor).await {
                return end;
            }
            let elapsed = self.started_at.elapsed();
            if self.prints_progress && elapsed.as_secs() > last_printed_second {
                stdout::write_text(&text::progress(elapsed, monitor));
                last_printed_second = elapsed.as_secs();
            }
            if elapsed >= self.duration {
                return DrillEnd::Completed;
            }
        }
    }

    /// Queries all clusters once. Returns how the drill ended, if it has.
    async fn poll(&self, monitor: &mut DrillMonitor) -> Option<DrillEnd> {
        let operations = self.observed.query::<Vec<OperationRow>>("/api/verbs");
        let (failover, operations) = tokio::join!(query_failover(self.observed), operations);
        if let Ok(failover) = failover {
            monitor.update(self.started_at.elapsed(), &failover.by_cluster, failover.unreachable);
        }
        if let Some((importer, service)) = monitor.service_without_fallback() {
            let reason = format!("no other cluster can serve {service}");
            return Some(DrillEnd::Aborted { cluster: importer.into(), reason });
        }
        let operations = operations.ok()?.by_cluster;
        let is_this_drill = |row: &&OperationRow| row.name == self.started.name;
        for (cluster, rows) in &operations {
            if let Some(reason) = rows.iter().filter(is_this_drill).find_map(|row| row.aborted.clone()) {
                return Some(DrillEnd::Aborted { cluster: cluster.clone(), reason });
            }
        }
        // Only the cluster that started the drill knows for certain whether it was cancelled.
        let (_, of_origin) = operations.iter().find(|(cluster, _)| *cluster == self.control.cluster)?;
        let has_ended = !of_origin.iter().any(|row| is_this_drill(&row));
        (has_ended && self.requested_at.elapsed() < self.duration).then_some(DrillEnd::Cancelled)
    }
}
