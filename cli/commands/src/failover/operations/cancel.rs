//! Cancels operations in the clusters that started them, or else in an administering cluster. Names the clusters that
//! apply them for a while longer.

use std::collections::BTreeSet;

use anyhow::{Result, anyhow, bail};
use http::Method;
use isthmus_access::target::MeshTarget;
use isthmus_api::{CancelRequest, Cancelled, LOGIN_REQUIRED, OperationRow};
use isthmus_args::ChangeArgs;
use isthmus_client::admin::ErrorResponse;
use isthmus_mesh::{name::ServiceName, statement::operation::Action};
use isthmus_output::{stdout, time_format};

use super::{author, cancellation::ClusterCancellation, record_failure, refusal_error, text};
use crate::failover::{
    active::{ActiveOperation, merge},
    control_planes::{ControlPlane, ControlPlanes, Responses, TIMEOUT, unreachable_warnings},
};

/// Cancels an operation through the selected clusters, wherever it was started. Cancelling a drain also cancels drills
/// of the cluster.
pub async fn cancel(target: &MeshTarget, action: &Action, change: &ChangeArgs) -> Result<()> {
    let (description, names) = match action {
        Action::Evacuate { service, cluster, .. } => {
            (format!("evacuation of {service} from {cluster}"), vec![action.operation_name()])
        }
        Action::Pin { service, .. } => (format!("pin of {service}"), vec![action.operation_name()]),
        Action::DrainZone { .. } => (action.to_string(), vec![action.operation_name()]),
        Action::Drain { cluster, .. } | Action::Drill { cluster } => {
            let drill = Action::Drill { cluster: cluster.clone() };
            (format!("drain of {cluster}"), vec![action.operation_name(), drill.operation_name()])
        }
    };
    let controls = ControlPlanes::select(target, &change.selector).await?;
    let all_controls = ControlPlanes::all(target, &change.selector).await?;
    let request = CancelRequest { author: author::current_user(), reason: change.reason.clone(), origin: None };
    let (mut cancellations, mut refusals, mut unreachable) = (vec![], vec![], vec![]);
    for control in &controls.0 {
        for name in &names {
            match send_cancel(control, name, &request).await {
                Ok(cancelled) => {
                    cancellations.push(ClusterCancellation { cluster: control.cluster.clone(), cancelled });
                }
                Err(error) => record_failure(control, &error, &mut refusals, &mut unreachable),
            }
        }
    }
    unreachable.dedup_by(|a, b| a.cluster == b.cluster);
    let mut failures = vec![];
    if let Ok(listed) = all_controls.query::<Vec<OperationRow>>("/api/verbs").await {
        for operation in merge(&listed.by_cluster).iter().filter(|operation| names.contains(&operation.name)) {
            let is_cancelled = |done: &ClusterCancellation| {
                done.cluster == operation.origin_cluster && done.cancelled.name == operation.name
            };
            if cancellations.iter().any(is_cancelled) {
                continue;
            }
            match cancel_elsewhere(&controls, operation, &request).await {
                Ok(cancellation) => cancellations.push(cancellation),
                Err(error) => failures.push(explain_failure(operation, &description, &listed, &error)),
            }
        }
    }
    if cancellations.is_empty() {
        if let Some(refusal) = refusals.iter().find(|refusal| refusal.starts_with(LOGIN_REQUIRED)) {
            bail!("{refusal}");
        }
        let mut explained = failures.pop();
        if explained.is_none() && matches!(action, Action::Drain { .. } | Action::DrainZone { .. }) {
            explained = name_other_drains(&all_controls, action, &description).await;
        }
        return Err(explained.unwrap_or_else(|| refusal_error(refusals, &unreachable)));
    }
    remove_informed_clusters(&all_controls, &mut cancellations).await;
    if !change.output.is_table() {
        let json = serde_json::json!({ "taken_back": cancellations, "silent": unreachable });
        stdout::write_line(change.output.document(&json)?);
        return failures.pop().map_or(Ok(()), Err);
    }
    for cancellation in &cancellations {
        stdout::write_text(&text::cancelled(&describe(&cancellation.cancelled.name, &description), cancellation));
    }
    stdout::write_text(&unreachable_warnings(&unreachable));
    failures.pop().map_or(Ok(()), Err)
}

/// Cancels an operation without its origin, in the first of these clusters that lists it and is an operator.
async fn cancel_elsewhere(
    controls: &ControlPlanes,
    operation: &ActiveOperation,
    request: &CancelRequest,
) -> Result<ClusterCancellation> {
    let request = CancelRequest { origin: Some(operation.origin_cluster.parse()?), ..request.clone() };
    let mut refusal = anyhow!("no selected cluster lists it; name an administering cluster with --at");
    for control in controls.0.iter().filter(|control| is_listed_in(operation, &control.cluster)) {
        let cluster = control.cluster.clone();
        refusal = match send_cancel(control, &operation.name, &request).await {
            Ok(cancelled) => return Ok(ClusterCancellation { cluster, cancelled }),
            Err(error) if error.to_string().contains("unknown field `origin`") => {
                anyhow!("{cluster} runs a release before 0.4.0; cancel it with --at {}", operation.origin_cluster)
            }
            Err(error) => error,
        };
    }
    Err(refusal)
}

fn is_listed_in(operation: &ActiveOperation, cluster: &str) -> bool {
    operation.applies_to.iter().chain(&operation.not_applied_to).any(|listing| listing == cluster)
}

/// Cancels the pin of a service.
pub async fn unpin(target: &MeshTarget, service: ServiceName, change: &ChangeArgs) -> Result<()> {
    // The name of a pin does not depend on its cluster.
    let any_cluster = "any".parse()?;
    cancel(target, &Action::Pin { service, cluster: any_cluster }, change).await
}

/// Returns the description, or that of the drill if a drill was cancelled together with a drain.
fn describe(name: &str, description: &str) -> String {
    name.strip_prefix("drill-").map_or_else(|| description.to_owned(), |cluster| format!("drill of {cluster}"))
}

async fn send_cancel(control: &ControlPlane, name: &str, request: &CancelRequest) -> Result<Cancelled> {
    let body = serde_json::to_value(request)?;
    let response = author::send(control, Method::DELETE, &format!("/api/verbs/{name}"), &body, TIMEOUT).await?;
    Ok(serde_json::from_value(response)?)
}

/// Removes from `still_active_in` and `ignored_by` the clusters that no longer list the operation.
async fn remove_informed_clusters(controls: &ControlPlanes, cancellations: &mut [ClusterCancellation]) {
    if cancellations.iter().all(|one| one.cancelled.still_active_in.is_empty() && one.cancelled.ignored_by.is_empty()) {
        return;
    }
    let Ok(responses) = controls.query::<Vec<OperationRow>>("/api/verbs").await else { return };
    for ClusterCancellation { cluster, cancelled } in cancellations {
        let origin = cancelled.origin.as_ref().map_or_else(|| cluster.clone(), ToString::to_string);
        let lists_it =
            |rows: &[OperationRow]| rows.iter().any(|row| row.name == cancelled.name && row.origin == origin);
        let informed = responses.by_cluster.iter().filter(|(_, rows)| !lists_it(rows));
        let informed: BTreeSet<_> = informed.map(|(cluster, _)| cluster.as_str()).collect();
        cancelled.still_active_in.retain(|cluster| !informed.contains(cluster.as_str()));
        cancelled.ignored_by.retain(|cluster, _| !informed.contains(cluster.as_str()));
    }
}

/// Explains why an operation stays in force, and how it ends.
fn explain_failure(
    operation: &ActiveOperation,
    description: &str,
    listed: &Responses<Vec<OperationRow>>,
    refusal: &anyhow::Error,
) -> anyhow::Error {
    let expires_in = time_format::format_duration(operation.expires_in_seconds);
    let origin = &operation.origin_cluster;
    let description = describe(&operation.name, description);
    if let Some(silent) = listed.unreachable.iter().find(|control| control.cluster == *origin) {
        return anyhow!(
            "the {description} was started in {origin}, and control there does not answer ({}). {refusal:#}, or wait \
             until it expires in {expires_in}. If all operators are lost, use `isthmus federation take-over`",
            silent.reason
        );
    }
    if listed.by_cluster.iter().any(|(cluster, _)| cluster == origin) && !is_listed_in(operation, origin) {
        let others = [operation.applies_to.as_slice(), operation.not_applied_to.as_slice()].concat().join(", ");
        return anyhow!(
            "the {description} was already cancelled in {origin}, but not yet in {others}: it ends there when they \
             receive that, or when it expires in {expires_in}"
        );
    }
    anyhow!("the {description} was started in {origin}, and {refusal:#}, or wait until it expires in {expires_in}")
}

/// Names the commands that end the drains of a cluster and its zones, if it has any but not the one that was asked for.
async fn name_other_drains(controls: &ControlPlanes, action: &Action, description: &str) -> Option<anyhow::Error> {
    let mut responses = controls.query::<Vec<OperationRow>>("/api/verbs").await.ok()?;
    for (_, rows) in &mut responses.by_cluster {
        rows.retain(|row| row.cluster == action.cluster().as_str() && row.service.is_none());
    }
    let others: Vec<_> = merge(&responses.by_cluster)
        .iter()
        .map(|other| format!("the {} ends with `{}`", other.description, other.cancel_command))
        .collect();
    (!others.is_empty()).then(|| anyhow!("no {description} is in force; {}", others.join("; ")))
}

/// Cancels an operation without output. It is no error if the operation does not exist any more.
///
/// # Errors
/// If the control plane does not answer.
pub async fn cancel_by_name(control: &ControlPlane, name: &str, reason: &str) -> Result<()> {
    let request = CancelRequest { author: author::current_user(), reason: reason.to_owned(), origin: None };
    match send_cancel(control, name, &request).await {
        Err(error) if error.downcast_ref::<ErrorResponse>().is_none() => {
            bail!("{name} could not be cancelled in {}: {error:#}; it expires on its own", control.cluster)
        }
        _ => Ok(()),
    }
}
