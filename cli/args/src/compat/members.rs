//! The subcommands of `isthmus federation` in two parts: those of release 0.4.0, and the later one.

use std::path::PathBuf;

use clap::Subcommand;
use isthmus_output::OutputArgs;

use crate::{MemberSelector, RotateKeyArgs, TakeOverArgs, confirm::ConfirmArgs};

/// The subcommands of `isthmus federation`.
#[derive(Debug, Subcommand)]
pub enum MembersCommand {
    /// List the members of the federation, and whether they replicate with each other.
    Status {
        #[command(flatten)]
        selector: MemberSelector,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Write everything that the federation shares to a file, without stopping anything.
    Backup {
        /// Write to this file; an existing one is replaced.
        file: PathBuf,
        #[command(flatten)]
        selector: MemberSelector,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Go on without voters or administering clusters that are lost for good.
    ///
    /// Run the same command in each surviving cluster within 24 hours. The takeover happens when the last one agrees, and
    /// needs no backup, no token and no key of a lost cluster.
    TakeOver(TakeOverArgs),
    /// Start the federation anew from a backup, after all members have lost their state.
    ///
    /// This cluster becomes an administering cluster, and the others join again with a token. While any member has its
    /// state, `isthmus federation take-over` is simpler.
    Restore {
        /// Read this file, which `isthmus federation backup` has written.
        file: PathBuf,
        #[command(flatten)]
        selector: MemberSelector,
        #[command(flatten)]
        output: OutputArgs,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
}

// The subcommands that were added to `MembersCommand` after release 0.4.0. A doc comment would replace the command's help.
#[derive(Debug, Subcommand)]
#[non_exhaustive]
pub enum LaterMembersCommand {
    /// Replace the federation key of a cluster, without a restart and without failed requests.
    ///
    /// The rotation goes on if this command is interrupted; run it again to follow it. All clusters need release 0.5.0, and
    /// cannot return to an earlier release afterwards. The unused join tokens that the cluster has issued become void.
    RotateKey(RotateKeyArgs),
}
