//! Options of `isthmus capture` and `isthmus wait`.

use clap::Args;
use isthmus_capture::{Backend, Options};

#[derive(Debug, Args)]
pub struct CaptureArgs {
    #[command(flatten)]
    pub options: Options,
    /// Select the program that applies the rules
    #[arg(long, value_enum, default_value_t = Backend::Auto)]
    pub with: Backend,
    /// Print the rules without applying them
    #[arg(long)]
    pub print: bool,
}

#[derive(Debug, Args)]
pub struct WaitArgs {
    #[command(flatten)]
    pub options: Options,
    /// Wait for the proxy of the node; the pod's annotations say what is captured
    #[arg(long, exclusive = true)]
    pub ambient: bool,
}
