//! Commands for troubleshooting. They talk to each process itself, so they work while control does not.
//!
//! | module | content |
//! | --- | --- |
//! | [`components`] | finds the processes of a mesh, on hosts and on Kubernetes |
//! | [`tap`] | `tap` |
//! | [`log_level`] | `log-level` |
//! | [`bug_report`] | `bug-report` |
//! | [`link_test`] | `link test` |

mod bug_report;
pub mod components;
pub mod link_test;
mod log_level;
mod tap;

use anyhow::Result;
use isthmus_access::target::MeshTarget;
use isthmus_args::DiagnosticsCommand;

/// Runs one of the commands.
pub async fn run(target: &MeshTarget, command: DiagnosticsCommand) -> Result<()> {
    match command {
        DiagnosticsCommand::Tap(args) => tap::run(target, &args).await,
        DiagnosticsCommand::LogLevel(args) => log_level::run(target, &args).await,
        DiagnosticsCommand::BugReport(args) => bug_report::run(target, &args).await,
    }
}
