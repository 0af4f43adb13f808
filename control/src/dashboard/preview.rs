//! What the traffic would meet after an operation of the dashboard. A drill does not start into a known loss. Any other
//! operation may be urgent, so its findings are only warnings.

use std::time::Duration;

use axum::http::StatusCode;
use isthmus_dashboard::api::{ReadinessFinding, ReadinessReport, Scenario};
use isthmus_mesh::statement::operation::Action;

use super::refusal::Refusal;
use crate::observe::Observer;

/// How long the start of a drill waits for the forecast.
const DRILL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the response to any other start waits for the forecast.
const WARNING_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_WARNINGS: usize = 5;

/// Returns the warnings for a drill that may start.
///
/// # Errors
/// If requests would fail or a service would be unprotected.
pub(super) async fn check_drill(observer: &Observer, drill: &Action) -> Result<Vec<String>, Refusal> {
    let report = forecast(observer, drill, DRILL_TIMEOUT).await;
    if let Some(obstacle) = report.iter().flat_map(ReadinessReport::obstacles).next() {
        let error = format!("the {drill} was not started: {}", describe(obstacle));
        return Err(Refusal::new(StatusCode::CONFLICT, error).remedy("repair that first, or force the drill"));
    }
    Ok(to_warnings(report))
}

/// Returns the warnings for an operation that starts in any case.
pub(super) async fn warnings(observer: &Observer, action: &Action) -> Vec<String> {
    to_warnings(forecast(observer, action, WARNING_TIMEOUT).await)
}

async fn forecast(observer: &Observer, action: &Action, timeout: Duration) -> Result<ReadinessReport, String> {
    let cluster = Some(action.cluster().to_string());
    let service = action.service().map(ToString::to_string);
    let scenario = match action {
        Action::Pin { .. } => Scenario { pinned: cluster, service, ..Scenario::default() },
        _ => Scenario { drained: cluster, service, ..Scenario::default() },
    };
    match tokio::time::timeout(timeout, observer.readiness_of(scenario)).await {
        Ok(report) => report.map_err(|error| error.to_string()),
        Err(_) => Err(format!("the forecast took longer than {timeout:?}")),
    }
}

fn to_warnings(report: Result<ReadinessReport, String>) -> Vec<String> {
    let report = match report {
        Ok(report) => report,
        Err(reason) => return vec![format!("failover readiness was not checked: {reason}")],
    };
    let mut findings = report.findings.iter().filter(|finding| !finding.state.is_ready());
    let mut warnings: Vec<_> = findings.by_ref().take(MAX_WARNINGS).map(describe).collect();
    if findings.next().is_some() {
        warnings.push("`isthmus failover simulate` lists further findings".into());
    }
    warnings
}

fn describe(finding: &ReadinessFinding) -> String {
    let reporter = finding.reported_by.as_ref().map(|cluster| format!(" (found by {cluster})")).unwrap_or_default();
    let separator = if finding.remedy.is_empty() { "" } else { "; " };
    format!("{}{reporter}{separator}{}", finding.text, finding.remedy)
}
