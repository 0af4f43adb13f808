//! The commands for failover and operations: `isthmus failover`, `isthmus service`, `isthmus cluster drain` and
//! `undrain`.
//!
//! | module | content |
//! | --- | --- |
//! | [`control_planes`] | queries several control planes, and names those that do not answer |
//! | [`operations`] | starts, lists and cancels operations |
//! | [`active`] | pure: merges what each cluster knows of the active operations |
//! | [`status`] | where requests go, and why |
//! | [`history`] | past events of all clusters |
//! | [`simulate`] | a forecast of traffic if clusters fail |
//! | [`drill`] | a drain that is monitored, and stopped if requests fail |

mod active;
mod control_planes;
mod drill;
mod history;
mod open_connections;
mod operations;
mod rejected_policies;
mod simulate;
mod status;

use std::time::Duration;

use anyhow::Result;
use isthmus_access::target::MeshTarget;
use isthmus_args::{ChangeArgs, DrainArgs, FailoverCommand, ListCommand, ScenarioArgs, ServiceCommand, parse_service};
use isthmus_mesh::{name::ClusterName, statement::operation::Action};

use crate::inspect::listing;

pub use self::{
    control_planes::{ControlPlanes, TIMEOUT, unreachable_warnings},
    operations::{current_user, send_with_login},
};

/// Runs `isthmus failover`.
pub async fn run(target: &MeshTarget, command: FailoverCommand) -> Result<()> {
    match command {
        FailoverCommand::Status { service, query } => status::run(target, service.as_deref(), &query).await,
        FailoverCommand::Operations(query) => operations::list(target, &query).await,
        FailoverCommand::History(query) => history::run(target, &query).await,
        FailoverCommand::Simulate { scenario: ScenarioArgs { down, drained }, fail_on_loss, query } => {
            let request = simulate::SimulationRequest { down: &down, drained: &drained, fail_on_loss };
            simulate::run(target, request, &query).await
        }
        FailoverCommand::Drill { cluster, duration, close_connections, reason, query } => {
            drill::run(target, drill::DrillRequest { cluster, duration, close_connections, reason }, &query).await
        }
    }
}

/// Runs `isthmus service`.
pub async fn service(target: &MeshTarget, command: ServiceCommand) -> Result<()> {
    match command {
        ServiceCommand::List(args) => listing::run(target, ListCommand::Services(args)).await,
        ServiceCommand::Evacuate { service, from, transition, operation } => {
            let action = Action::Evacuate { service: parse_service(&service)?, cluster: from, over: transition.over };
            operations::start(target, action, operation).await
        }
        ServiceCommand::Restore { service, from, change } => {
            let action = Action::Evacuate { service: parse_service(&service)?, cluster: from, over: Duration::ZERO };
            operations::cancel(target, &action, &change).await
        }
        ServiceCommand::Pin { service, to, operation } => {
            operations::start(target, Action::Pin { service: parse_service(&service)?, cluster: to }, operation).await
        }
        ServiceCommand::Unpin { service, change } => operations::unpin(target, parse_service(&service)?, &change).await,
    }
}

/// The default of `--over`, as for an evacuation.
const DEFAULT_DRAIN_TIME: Duration = Duration::from_secs(60);

/// Runs `isthmus cluster drain`.
pub async fn drain(target: &MeshTarget, DrainArgs { cluster, zone, over, operation }: DrainArgs) -> Result<()> {
    let action = match zone {
        Some(_) if over.is_some_and(|over| !over.is_zero()) => {
            anyhow::bail!(
                "a zone is drained at once, and its open requests finish; remove --over, or drain the whole cluster"
            )
        }
        Some(zone) => Action::DrainZone { cluster, zone },
        None => Action::Drain { cluster, over: over.unwrap_or(DEFAULT_DRAIN_TIME) },
    };
    operations::start(target, action, operation).await
}

/// Runs `isthmus cluster undrain`.
pub async fn undrain(
    target: &MeshTarget,
    cluster: ClusterName,
    zone: Option<String>,
    change: &ChangeArgs,
) -> Result<()> {
    let action = match zone {
        Some(zone) => Action::DrainZone { cluster, zone },
        None => Action::Drain { cluster, over: Duration::ZERO },
    };
    operations::cancel(target, &action, change).await
}
