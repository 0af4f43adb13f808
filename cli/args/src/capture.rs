//! Options of `isthmus capture` and `isthmus wait`.

use clap::Args;
#[cfg(target_os = "linux")]
use isthmus_capture::{Backend, Options};

#[derive(Debug, Args)]
pub struct CaptureArgs {
    #[cfg(target_os = "linux")]
    #[command(flatten)]
    pub options: Options,
    /// Select the program that applies the rules
    #[cfg(target_os = "linux")]
    #[arg(long, value_enum, default_value_t = Backend::Auto)]
    pub with: Backend,
    /// Print the rules without applying them
    #[arg(long)]
    pub print: bool,
}

#[derive(Debug, Args)]
pub struct WaitArgs {
    #[cfg(target_os = "linux")]
    #[command(flatten)]
    pub options: Options,
    /// Wait for the proxy of the node; the pod's annotations say what is captured
    #[arg(long, exclusive = true)]
    pub ambient: bool,
}
