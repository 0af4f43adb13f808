//! `isthmus node`.

use clap::Subcommand;
use isthmus_output::OutputArgs;

use crate::confirm::ConfirmArgs;

#[derive(Debug, Subcommand)]
pub enum NodeCommand {
    /// List the generations of each node's agent and proxy, and the pods that hold old ones open.
    ///
    /// A generation is one pod of the DaemonSet isthmus-node. After an upgrade, the old one is retiring until its last
    /// connection ends, or until the kubelet ends it at its deadline.
    Status {
        /// The nodes to show [default: all].
        #[arg(value_name = "NODE")]
        nodes: Vec<String>,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// End the old generations of a node now, and with them the connections that they carry.
    ///
    /// Use it after an upgrade with a security fix. A generation that still takes new connections is not ended.
    /// Exits with 1 if an old generation is left after 60 s.
    Retire {
        /// The node whose old generations end.
        node: String,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
}
