//! `isthmus rollout`.

use clap::{Args, Subcommand};
use isthmus_mesh::name::ClusterName;
use isthmus_output::OutputArgs;

use super::{
    completion::{complete_cluster, complete_service},
    failover::{ControlSelector, QueryArgs},
};

#[derive(Debug, Subcommand)]
pub enum RolloutCommand {
    /// Show each cluster's revision and canary weight, and which clusters it waits for.
    ///
    /// One cluster is enough to ask. Exits with 1 if the current revision of a cluster was rolled back, or if the
    /// service has no rollout.
    Status {
        /// The only service to show, as reviews.bookinfo or bookinfo/reviews.
        #[arg(add = complete_service())]
        service: Option<String>,
        #[command(flatten)]
        query: QueryArgs,
    },
    /// Let the revisions that wait for a cluster go on without it.
    ///
    /// It counts in each cluster that the command reaches, and in the clusters of which those are operators. The next
    /// revision waits for the cluster again. Exits with 1 if no revision waits.
    Skip(SkipArgs),
}

#[derive(Debug, Args)]
pub struct SkipArgs {
    /// The cluster that is no longer waited for, and whose failure no longer counts.
    #[arg(add = complete_cluster())]
    pub cluster: ClusterName,
    /// The only service to release, as reviews.bookinfo or bookinfo/reviews.
    #[arg(long, add = complete_service())]
    pub service: Option<String>,
    /// Wait for the cluster again.
    #[arg(long)]
    pub undo: bool,
    /// The reason, for the log of control.
    #[arg(long, default_value = "", hide_default_value = true)]
    pub reason: String,
    #[command(flatten)]
    pub selector: ControlSelector,
    #[command(flatten)]
    pub output: OutputArgs,
}
