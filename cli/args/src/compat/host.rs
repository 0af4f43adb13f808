//! The subcommands of `isthmus host` in two parts: those of release 0.4.0, and the later one.

use clap::Subcommand;

use crate::{HostStartArgs, confirm::ConfirmArgs};

#[derive(Debug, Subcommand)]
pub enum HostCommand {
    /// Make this machine a cluster, which starts a mesh or joins one.
    ///
    /// As root, it installs the systemd service isthmus, with its state in /var/lib/isthmus. Run it again to start a
    /// stopped cluster, to change --advertise, --transit or --vote, or to upgrade the running cluster to this program.
    Start(HostStartArgs),
    /// Stop the cluster until the next start or boot. It stays a member of its mesh.
    Stop,
    /// Leave the mesh, and remove the service and all keys and logs. Your own files are kept.
    Leave {
        /// Remove everything even if the mesh cannot be told.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
    /// Run this machine's cluster in the foreground, as a service manager needs it.
    Serve,
}

#[derive(Debug, Subcommand)]
#[non_exhaustive]
pub enum LaterHostCommand {
    /// Prepare the kernel for a cluster until the next boot, as root.
    ///
    /// It loads tcp_bbr, raises the limits of UDP buffers, and lets nftables record the user of a closed connection.
    /// The service does that at each start.
    Prepare {
        /// Remove the nftables table that the command has added.
        #[arg(long)]
        undo: bool,
    },
}
