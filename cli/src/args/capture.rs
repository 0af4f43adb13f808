//! Options of `isthmus capture`.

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
