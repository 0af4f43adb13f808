//! `isthmus trust`: shows the roots of the mesh, and rotates that of a cluster.

mod rotate;
mod show;

use anyhow::Result;
use isthmus_access::target::MeshTarget;
use isthmus_args::TrustCommand;

pub(crate) use self::rotate::find_control;

/// Runs a subcommand of `isthmus trust`.
pub async fn run(target: &MeshTarget, command: TrustCommand) -> Result<()> {
    match command {
        TrustCommand::Show(query) => show::run(target, &query).await,
        TrustCommand::Rotate(args) => rotate::run(target, &args).await,
    }
}
