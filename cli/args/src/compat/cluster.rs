//! `isthmus cluster` with one cluster to drain.

use std::time::Duration;

use clap::{Args, Subcommand};
use isthmus_mesh::name::ClusterName;

use crate::{
    AddressArgs, ChangeArgs, FaultArgs, MemberSelector, OperationArgs, ProcessArgs, QueryArgs,
    completion::complete_cluster, confirm::ConfirmArgs, duration::parse_duration,
};

#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// List the clusters, as `isthmus clusters` does.
    List(QueryArgs),
    /// Kill the processes of a cluster on this machine; they stay down until `cluster start`.
    Kill(ProcessArgs),
    /// Start the processes that `cluster kill` has killed.
    Start(ProcessArgs),
    /// Restart the processes of a cluster on this machine one by one, as an upgrade does.
    ///
    /// Each process finishes its open requests first. The next one follows when it is ready again.
    Restart(ProcessArgs),
    /// Make a service on this machine hang, fail or run out of capacity in one cluster, or work again.
    ///
    /// It is a service of the demo or a program of your own, and stays ready. The fault affects HTTP and gRPC, and for
    /// your programs also TCP. It lasts until `none` or until the workload is restarted.
    Fault(FaultArgs),
    /// Move traffic away from clusters, a region or a zone, for example before maintenance; expires after --for.
    Drain(DrainArgs),
    /// End the drain or the drill of clusters or a region, so that traffic returns.
    Undrain {
        /// Choose the cluster.
        #[arg(add = complete_cluster())]
        cluster: ClusterName,
        /// The zone whose drain ends, instead of the drain of the whole cluster.
        #[arg(long)]
        zone: Option<String>,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Remove a cluster from the mesh; it can only return with a new key and a new token.
    ///
    /// Only administering clusters can do this; `isthmus cluster operators` lists them.
    Eject {
        /// Choose the cluster.
        #[arg(add = complete_cluster())]
        cluster: ClusterName,
        /// Eject it even if the federation has no quorum without its vote.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        selector: MemberSelector,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
    /// Tell a cluster the new address of another one that it has lost; this needs no quorum.
    ///
    /// The address is dialled until the other cluster publishes new ones, also after a restart. Whoever answers there
    /// still has to prove its identity. Exits with 1 if the other cluster is not reached there.
    Address(AddressArgs),
    /// Make a cluster the only voter in a mesh of two clusters.
    ///
    /// The mesh accepts changes as long as the voter runs.
    Vote {
        /// Choose the cluster.
        #[arg(add = complete_cluster())]
        cluster: ClusterName,
        #[command(flatten)]
        selector: MemberSelector,
    },
    /// List or replace the administering clusters, whose policies apply to the others.
    Operators {
        /// Replace the list with these clusters [default: only print it].
        #[arg(add = complete_cluster())]
        clusters: Vec<ClusterName>,
        #[command(flatten)]
        selector: MemberSelector,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
}

#[derive(Debug, Args)]
pub struct DrainArgs {
    /// Choose the cluster.
    #[arg(add = complete_cluster())]
    pub cluster: ClusterName,
    /// The only zone of the cluster to drain, such as us-east-a; its traffic moves at once.
    #[arg(long)]
    pub zone: Option<String>,
    /// Move traffic away gradually over this time, such as 10m; 0s moves it at once [default: 1m].
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub over: Option<Duration>,
    #[command(flatten)]
    pub operation: OperationArgs,
}
