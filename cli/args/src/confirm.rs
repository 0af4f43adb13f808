//! `--yes`, for commands whose change cannot be taken back.

use clap::Args;

#[derive(Clone, Copy, Debug, Args)]
pub struct ConfirmArgs {
    /// Do not ask for confirmation in a terminal.
    #[arg(short, long)]
    pub yes: bool,
}
