//! The commands that install, with the options of `isthmus upgrade` in two parts.

use clap::{Args, Subcommand};

use crate::{InstallArgs, RolloutArgs, UninstallArgs};

#[derive(Debug, Subcommand)]
pub enum InstallCommand {
    /// Install the mesh in a Kubernetes cluster.
    ///
    /// Creates the same objects as the Helm chart. Connect clusters with `isthmus token create` and `isthmus join`.
    Install(InstallArgs),
    /// Upgrade the mesh in a Kubernetes cluster, with its CRDs, to this program's version.
    ///
    /// Keeps the settings of the installation, except for those given here. Sidecars are upgraded when their pods restart.
    Upgrade(UpgradeArgs),
    /// Remove the mesh from a Kubernetes cluster, and print what remains.
    ///
    /// Removes the webhooks first, so that pods can always start.
    Uninstall(UninstallArgs),
}

#[derive(Debug, Args)]
pub struct UpgradeArgs {
    #[command(flatten)]
    pub rollout: RolloutArgs,
    /// Reset a value of the Helm chart to its default, such as gateway.service.loadBalancerClass; can be repeated.
    #[arg(long, value_name = "KEY")]
    pub unset: Vec<String>,
}

#[derive(Debug, Default, Args)]
#[non_exhaustive]
pub struct UpgradeOptions {
    /// Upgrade even if the new release would deny running traffic in the place of a guard that it cannot use.
    #[arg(long)]
    pub force: bool,
}
