//! `isthmus migrate check`: says for each namespace of a running Istio what blocks its move, and what would differ.
//!
//! ```text
//! collect ──► objects ──► mesh: Istio, its workloads, their calls ──► checks ──► findings ──► report
//! ```
//! Only [`collect`] talks to a cluster. It lists objects, never Secrets, and needs no installation of this mesh. Everything
//! else is a pure function of those objects. The checks use the mesh's own compiler and injector, so they refuse exactly
//! what an installation would refuse.
//!
//! | module | content |
//! | --- | --- |
//! | [`collect`], [`objects`] | the objects of a cluster |
//! | [`istio`] | Istio's control plane, with its `meshConfig` |
//! | [`workload`] | the workloads in Istio's mesh |
//! | [`calls`] | the calls between namespaces that the objects show |
//! | [`values`] | the values of the chart that continue Istio's settings |
//! | [`mesh`] | all of these for one cluster |
//! | [`finding`], [`checks`] | what blocks a move, and what would differ |
//! | [`order`] | the order of the namespaces |
//! | [`report`], [`text`], [`sarif`] | the result, and its forms |

mod calls;
mod checks;
mod collect;
mod finding;
mod istio;
mod mesh;
mod objects;
mod order;
mod report;
mod sarif;
#[cfg(test)]
mod tests;
mod text;
mod values;
mod workload;

use anyhow::{Result, bail};

use super::check::join_some;
use crate::{
    args::{ContextArgs, MigrateCheckArgs, MigrateCommand, ReportFormat},
    output::stdout,
};

/// Runs a command of `isthmus migrate`.
///
/// # Errors
/// Fails if a cluster cannot be read or has no Istio, or if something blocks a move.
pub async fn run(contexts: ContextArgs, command: MigrateCommand) -> Result<()> {
    match command {
        MigrateCommand::Check(args) => check(contexts, &args).await,
    }
}

async fn check(contexts: ContextArgs, args: &MigrateCheckArgs) -> Result<()> {
    let clusters = collect::clusters(contexts).await?;
    let report = report::build(&clusters, &args.namespaces)?;
    match args.output {
        ReportFormat::Text => stdout::write_line(text::render(&report)),
        ReportFormat::Json => stdout::write_line(serde_json::to_string_pretty(&report)?),
        ReportFormat::Sarif => stdout::write_line(serde_json::to_string_pretty(&sarif::log(&report))?),
    }
    let blocked = report.blocked_namespaces();
    if !blocked.is_empty() {
        bail!("errors block the move of {}", join_some(&blocked));
    }
    Ok(())
}
