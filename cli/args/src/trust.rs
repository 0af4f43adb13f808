//! `isthmus trust`.

use std::{net::SocketAddr, time::Duration};

use clap::{Args, Subcommand};
use isthmus_mesh::name::ClusterName;
use isthmus_output::OutputArgs;

use super::{completion::complete_cluster, confirm::ConfirmArgs, duration::parse_simple_duration, failover::QueryArgs};

#[derive(Debug, Subcommand)]
pub enum TrustCommand {
    /// List the roots of all clusters, who accepts them, and when they expire.
    #[command(visible_alias = "status")]
    Show(QueryArgs),
    /// Replace the root of a cluster and all its certificates, without failing a request.
    ///
    /// Announces the new root, waits until all clusters acknowledge it, switches to it, and retires the old one once nobody
    /// needs it. The new root is the CA in cacerts if there is one, or else self-signed. The control plane takes the steps:
    /// after an interruption, run the command again to follow the same rotation.
    Rotate(RotateArgs),
}

#[derive(Debug, Args)]
pub struct RotateArgs {
    /// Choose the cluster.
    #[arg(add = complete_cluster())]
    pub cluster: ClusterName,
    /// Return from a plugged-in CA to a root of the cluster's own; remove the CA from cacerts first.
    #[arg(long)]
    pub self_signed: bool,
    /// Do not wait for this CLUSTER or PROCESS@CLUSTER, which may be cut off as a result; can be repeated.
    #[arg(long, value_name = "NAME", add = complete_cluster())]
    pub ignore: Vec<String>,
    /// Exit with 1 after this time, and name what the rotation still waits for.
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = parse_simple_duration)]
    pub timeout: Duration,
    /// Send the command to the control plane with this admin address, such as 127.1.1.1:15000.
    #[arg(long, value_name = "ADDRESS")]
    pub control: Option<SocketAddr>,
    #[command(flatten)]
    pub output: OutputArgs,
    #[command(flatten)]
    pub confirm: ConfirmArgs,
}
