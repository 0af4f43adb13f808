//! `isthmus rollout`: the releases that Flagger or Argo Rollouts take through the clusters.

mod skip;
mod status;

use anyhow::Result;
use isthmus_access::target::MeshTarget;
use isthmus_args::RolloutCommand;

/// Runs `isthmus rollout`.
pub async fn run(target: &MeshTarget, command: RolloutCommand) -> Result<()> {
    match command {
        RolloutCommand::Status { service, query } => status::run(target, service.as_deref(), &query).await,
        RolloutCommand::Skip(args) => skip::run(target, args).await,
    }
}
