//! `isthmus failover` without regions.

use std::time::Duration;

use clap::{Args, Subcommand};
use isthmus_mesh::name::ClusterName;

use crate::{
    QueryArgs,
    completion::{complete_cluster, complete_service},
    duration::parse_duration,
};

#[derive(Debug, Subcommand)]
pub enum FailoverCommand {
    /// Show where each cluster sends the requests for each service, why, and what would change it.
    Status {
        /// Show only this service, with every cluster that can serve it.
        #[arg(add = complete_service())]
        service: Option<String>,
        #[command(flatten)]
        query: QueryArgs,
    },
    /// List active drains, evacuations, pins and drills, with author, reason and expiry.
    #[command(alias = "verbs")]
    Operations(QueryArgs),
    /// List past failovers and operations, the oldest first.
    History(QueryArgs),
    /// Predict what would fail or be unprotected if clusters failed or were drained, and where traffic would go.
    ///
    /// Without --down and --drained, it tries the loss of each cluster and each region. Changes nothing.
    Simulate {
        #[command(flatten)]
        scenario: ScenarioArgs,
        /// Exit with 1 if requests would fail, a service would be overloaded or unprotected, or something was not checked.
        #[arg(long)]
        fail_on_loss: bool,
        #[command(flatten)]
        query: QueryArgs,
    },
    /// Test the failure of clusters or a region: drain them at once, watch error rates, and print a report.
    ///
    /// It does not start if `isthmus failover simulate --drained` predicts a loss.
    /// Traffic returns when error rates rise, at Ctrl-C, after --for, or with `isthmus cluster undrain`.
    /// Exits with 1 unless other clusters have served all traffic as well as before. So a drill needs traffic to pass.
    Drill {
        /// Choose the cluster.
        #[arg(add = complete_cluster())]
        cluster: ClusterName,
        /// Let the drill expire after this time, such as 30s, 5m or 1h, even if this command was killed.
        #[arg(long = "for", value_name = "DURATION", default_value = "5m", value_parser = parse_duration)]
        duration: Duration,
        /// Close open connections and streams gradually once the traffic has moved, so that their clients reconnect.
        #[arg(long)]
        close_connections: bool,
        /// Record this reason in the history.
        #[arg(long, default_value = "", hide_default_value = true)]
        reason: String,
        #[command(flatten)]
        query: QueryArgs,
    },
}

#[derive(Debug, Args)]
pub struct ScenarioArgs {
    /// Assume that these clusters have failed, with their clients; separate them with commas, or write region:NAME.
    #[arg(long, value_name = "CLUSTERS", value_delimiter = ',', add = complete_cluster())]
    pub down: Vec<ClusterName>,
    /// Assume that these clusters or regions are drained; their clients keep running and call other clusters.
    #[arg(long, value_name = "CLUSTERS", value_delimiter = ',', add = complete_cluster())]
    pub drained: Vec<ClusterName>,
}
