//! Commands for troubleshooting. They talk to each process itself, so they work while control does not.
//!
//! | module | content |
//! | --- | --- |
//! | [`components`] | finds the processes of a mesh, on hosts and on Kubernetes |
//! | [`log_level`] | `log-level` |
//! | [`bug_report`] | `bug-report` |

mod bug_report;
mod components;
mod log_level;

use anyhow::Result;

use crate::{args::DiagnosticsCommand, target::MeshTarget};

/// Runs one of the commands.
pub async fn run(target: &MeshTarget, command: DiagnosticsCommand) -> Result<()> {
    match command {
        DiagnosticsCommand::LogLevel(args) => log_level::run(target, &args).await,
        DiagnosticsCommand::BugReport(args) => bug_report::run(target, &args).await,
    }
}
