//! The commands for failover and operations: `isthmus failover`, `isthmus service`, `isthmus cluster drain` and
//! `undrain`.
//!
//! | module | content |
//! | --- | --- |
//! | [`control_planes`] | queries several control planes, and names those that do not answer |
//! | [`operations`] | starts, lists and cancels operations |
//! | [`active`] | pure: merges what each cluster knows of the active operations |
//! | [`status`] | where requests go, and why |
//! | [`system_services`] | pure: the Services of Kubernetes and of the mesh that tables leave out |
//! | [`history`] | past events of all clusters |
//! | [`regions`] | expands `region:NAME` |
//! | [`forecast`], [`findings`] | asks a control plane for its simulation; what that has found, as text |
//! | [`simulate`] | the forecast for one scenario, or for the loss of each cluster and region |
//! | [`preview`] | the forecast for operations that are about to start |
//! | [`drill`] | a drain that is monitored, and stopped if requests fail |

mod active;
mod control_planes;
mod drill;
mod findings;
mod forecast;
mod history;
mod open_connections;
mod operations;
mod preview;
mod regions;
mod rejected_policies;
mod simulate;
mod status;
mod system_services;

use std::time::Duration;

use anyhow::Result;
use isthmus_access::target::MeshTarget;
use isthmus_args::{
    ChangeArgs, ClusterSelector, DrainArgs, FailoverCommand, FailoverOptions, ListCommand, OperationArgs, ScenarioArgs,
    ServiceCommand, parse_service,
};
use isthmus_mesh::{name::ClusterName, statement::operation::Action};

use crate::inspect::listing;

pub use self::control_planes::{ControlPlanes, TIMEOUT, unreachable_warnings};

/// Runs `isthmus failover`.
pub async fn run(target: &MeshTarget, command: FailoverCommand, options: &FailoverOptions) -> Result<()> {
    match command {
        FailoverCommand::Status { service, query } => status::run(target, service.as_deref(), &query).await,
        FailoverCommand::Operations(query) => operations::list(target, &query).await,
        FailoverCommand::History(query) => history::run(target, &query).await,
        FailoverCommand::Simulate { scenario: ScenarioArgs { down, drained }, fail_on_loss, query } => {
            let down = selectors(&options.down, down);
            let drained = selectors(&options.drained, drained);
            let request = simulate::SimulationRequest { down: &down, drained: &drained, fail_on_loss };
            simulate::run(target, request, &query).await
        }
        FailoverCommand::Drill { cluster, duration, close_connections, reason, query } => {
            let clusters = selectors(&options.clusters, [cluster]);
            let request = drill::DrillRequest { clusters, duration, close_connections, reason, force: options.force };
            drill::run(target, request, &query).await
        }
    }
}

/// Runs `isthmus service`.
pub async fn service(target: &MeshTarget, command: ServiceCommand) -> Result<()> {
    match command {
        ServiceCommand::List(args) => listing::run(target, ListCommand::Services(args)).await,
        ServiceCommand::Evacuate { service, from, transition, operation } => {
            let action = Action::Evacuate { service: parse_service(&service)?, cluster: from, over: transition.over };
            start_one(target, action, &operation).await
        }
        ServiceCommand::Restore { service, from, change } => {
            let action = Action::Evacuate { service: parse_service(&service)?, cluster: from, over: Duration::ZERO };
            cancel_one(target, action, &change).await
        }
        ServiceCommand::Pin { service, to, operation } => {
            start_one(target, Action::Pin { service: parse_service(&service)?, cluster: to }, &operation).await
        }
        ServiceCommand::Unpin { service, change } => {
            // The name of a pin does not depend on its cluster.
            let action = Action::Pin { service: parse_service(&service)?, cluster: "any".parse()? };
            cancel_one(target, action, &change).await
        }
    }
}

async fn start_one(target: &MeshTarget, action: Action, operation: &OperationArgs) -> Result<()> {
    let controls = ControlPlanes::select(target, &operation.change.selector).await?;
    operations::start(target, &controls, &[action], operation).await
}

async fn cancel_one(target: &MeshTarget, action: Action, change: &ChangeArgs) -> Result<()> {
    let controls = ControlPlanes::select(target, &change.selector).await?;
    operations::cancel(target, &controls, &[action], change).await
}

/// The default of `--over`, as for an evacuation.
const DEFAULT_DRAIN_TIME: Duration = Duration::from_secs(60);

/// Runs `isthmus cluster drain`.
pub async fn drain(target: &MeshTarget, arguments: DrainArgs, options: &FailoverOptions) -> Result<()> {
    let DrainArgs { cluster, zone, over, operation } = arguments;
    if zone.is_some() && over.is_some_and(|over| !over.is_zero()) {
        anyhow::bail!(
            "a zone is drained at once, and its open requests finish; remove --over, or drain the whole cluster"
        );
    }
    let controls = ControlPlanes::select(target, &operation.change.selector).await?;
    let selected = selectors(&options.clusters, [cluster]);
    let clusters = regions::expand(&controls, &selected, zone.as_deref(), operation.change.output).await?;
    let actions = drains(clusters, zone.as_deref(), over.unwrap_or(DEFAULT_DRAIN_TIME));
    operations::start(target, &controls, &actions, &operation).await
}

/// Runs `isthmus cluster undrain`.
pub async fn undrain(
    target: &MeshTarget,
    cluster: ClusterName,
    zone: Option<String>,
    change: &ChangeArgs,
    options: &FailoverOptions,
) -> Result<()> {
    let controls = ControlPlanes::select(target, &change.selector).await?;
    // The zone does not narrow a region here, because a drained zone may have lost all its workloads.
    let clusters = regions::expand(&controls, &selectors(&options.clusters, [cluster]), None, change.output).await?;
    operations::cancel(target, &controls, &drains(clusters, zone.as_deref(), Duration::ZERO), change).await
}

fn drains(clusters: regions::Clusters, zone: Option<&str>, over: Duration) -> Vec<Action> {
    let drain = |cluster| match zone {
        Some(zone) => Action::DrainZone { cluster, zone: zone.to_owned() },
        None => Action::Drain { cluster, over },
    };
    clusters.into_iter().map(drain).collect()
}

/// Returns what was typed. A program that was written for release 0.4.0 fills only the released fields.
fn selectors(later: &[ClusterSelector], released: impl IntoIterator<Item = ClusterName>) -> Vec<ClusterSelector> {
    if later.is_empty() { released.into_iter().map(ClusterSelector::Cluster).collect() } else { later.to_vec() }
}
