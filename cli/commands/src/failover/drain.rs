//! `isthmus cluster drain` and `undrain`.

use std::time::Duration;

use anyhow::{Result, bail};
use clap::Args;
use isthmus_access::target::MeshTarget;
use isthmus_args::{
    ChangeArgs, ClusterSelector, OperationArgs,
    internal::{complete_cluster_or_region, parse_duration},
};
use isthmus_mesh::statement::operation::Action;

use super::{
    control_planes::ControlPlanes,
    operations,
    regions::{self, Clusters},
};

/// The default of `--over`, as for an evacuation.
const DEFAULT_DRAIN_TIME: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
pub struct DrainArgs {
    /// The clusters; region:NAME stands for all clusters of a region.
    #[arg(required = true, value_name = "CLUSTER", num_args = 1.., value_delimiter = ',', add = complete_cluster_or_region())]
    pub clusters: Vec<ClusterSelector>,
    /// The only zone of the cluster to drain, such as us-east-a; its traffic moves at once.
    #[arg(long)]
    pub zone: Option<String>,
    /// Move traffic away gradually over this time, such as 10m; 0s moves it at once [default: 1m].
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub over: Option<Duration>,
    #[command(flatten)]
    pub operation: OperationArgs,
}

#[derive(Debug, Args)]
pub struct UndrainArgs {
    /// The clusters; region:NAME stands for all clusters of a region.
    #[arg(required = true, value_name = "CLUSTER", num_args = 1.., value_delimiter = ',', add = complete_cluster_or_region())]
    pub clusters: Vec<ClusterSelector>,
    /// The zone whose drain ends, instead of the drain of the whole cluster.
    #[arg(long)]
    pub zone: Option<String>,
    #[command(flatten)]
    pub change: ChangeArgs,
}

/// Runs `isthmus cluster drain`.
pub async fn start(target: &MeshTarget, args: &DrainArgs) -> Result<()> {
    let zone = args.zone.as_deref();
    if zone.is_some() && args.over.is_some_and(|over| !over.is_zero()) {
        bail!("a zone is drained at once, and its open requests finish; remove --over, or drain the whole cluster");
    }
    let controls = ControlPlanes::select(target, &args.operation.change.selector).await?;
    let clusters = regions::expand(&controls, &args.clusters, zone, args.operation.change.output).await?;
    let actions = drains(clusters, zone, args.over.unwrap_or(DEFAULT_DRAIN_TIME));
    operations::start(target, &controls, &actions, &args.operation).await
}

/// Runs `isthmus cluster undrain`.
pub async fn end(target: &MeshTarget, args: &UndrainArgs) -> Result<()> {
    let controls = ControlPlanes::select(target, &args.change.selector).await?;
    // The zone does not narrow a region here, because a drained zone may have lost all its workloads.
    let clusters = regions::expand(&controls, &args.clusters, None, args.change.output).await?;
    let actions = drains(clusters, args.zone.as_deref(), Duration::ZERO);
    operations::cancel(target, &controls, &actions, &args.change).await
}

fn drains(clusters: Clusters, zone: Option<&str>, over: Duration) -> Vec<Action> {
    let drain = |cluster| match zone {
        Some(zone) => Action::DrainZone { cluster, zone: zone.to_owned() },
        None => Action::Drain { cluster, over },
    };
    clusters.into_iter().map(drain).collect()
}
