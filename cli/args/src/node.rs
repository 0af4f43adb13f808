//! `isthmus node`.

use clap::Subcommand;
use isthmus_output::OutputArgs;

use crate::confirm::ConfirmArgs;

#[derive(Debug, Subcommand)]
pub enum NodeCommand {
    /// List the generations of each node's agent and proxy, and the pods that hold old ones open.
    ///
    /// After an upgrade, the old proxy of a node stays until its last connection ends.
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
    Retire {
        /// The node whose old generations end.
        node: String,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
}
