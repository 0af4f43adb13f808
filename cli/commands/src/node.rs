//! `isthmus node`: the generations of the agent and the proxy on each node.
//!
//! | module | content |
//! | --- | --- |
//! | [`status`] | `node status` |
//! | [`retire`] | `node retire` |

mod retire;
mod status;

use anyhow::{Result, bail};
use isthmus_access::target::MeshTarget;
use isthmus_args::NodeCommand;

/// Runs one of the commands.
///
/// # Errors
/// Fails if the cluster cannot be reached, or if a node has no generation.
pub async fn run(target: &MeshTarget, command: NodeCommand) -> Result<()> {
    let MeshTarget::Kubernetes(kubernetes) = target else { bail!("a mesh on this machine has no nodes") };
    let client = kubernetes.single_client().await?;
    match command {
        NodeCommand::Status { nodes, output } => status::run(&client, &nodes, output).await,
        NodeCommand::Retire { node, .. } => retire::run(&client, &node).await,
    }
}
