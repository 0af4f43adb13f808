//! `isthmus migrate`: moves a cluster from a running Istio, one namespace at a time.
//!
//! `check` says for each namespace what blocks its move, and what would differ:
//!
//! ```text
//! collect ──► objects ──► mesh: Istio, its workloads, their calls ──► checks ──► findings ──► report
//! ```
//! For it, only `collect` talks to a cluster. It lists objects, never Secrets, and needs no installation of this mesh. Everything
//! else is a pure function of those objects. The checks use the mesh's own compiler and injector, so they refuse exactly
//! what an installation would refuse.
//!
//! | module | content |
//! | --- | --- |
//! | `collect`, `objects` | the objects of a cluster |
//! | `istio` | Istio's control plane, with its `meshConfig` |
//! | `workload` | the workloads in Istio's mesh |
//! | `calls` | the calls between namespaces that the objects show |
//! | `values` | the values of the chart that continue Istio's settings |
//! | `mesh` | all of these for one cluster |
//! | `finding`, `checks` | what blocks a move, and what would differ |
//! | `order` | the order of the namespaces |
//! | `report`, `text`, `sarif` | the result, and its forms |
//!
//! `move` and `back` change the labels of a namespace and restart its workloads. Their whole state is in the cluster: two
//! annotations of the namespace, and the pods themselves.
//!
//! ```text
//! mesh ──► plan ──► mover: labels, then for each workload: restart ──► watch ──► tally ──► next, or back
//! ```
//!
//! | module | content |
//! | --- | --- |
//! | `commands` | `move`, `back`, `status` and `finish`, from their arguments to their output |
//! | `api` | their requests to a cluster |
//! | `side`, `record` | pure: the mesh of a pod; the labels and annotations of a namespace |
//! | `plan` | pure: whether and how a namespace moves |
//! | `restart` | pure: which workloads a restart moves, and how far it is |
//! | `mover`, `watch` | carry out a plan, and collect the errors of the new pods |
//! | `metrics`, `tally`, `access` | pure: the errors in a proxy's metrics, without the callers that Istio denies too |
//! | `status` | the pods of each mesh, and the connections between the two |
//! | `finish` | pure: what keeps a migration from its end, and how Istio is removed |

mod access;
mod api;
mod calls;
mod checks;
mod collect;
mod commands;
mod finding;
mod finish;
mod istio;
mod mesh;
mod metrics;
mod mover;
mod objects;
mod order;
mod plan;
mod record;
mod report;
mod restart;
mod sarif;
mod side;
mod status;
mod tally;
#[cfg(test)]
mod tests;
mod text;
mod values;
mod watch;
mod workload;

use anyhow::{Result, bail};
use isthmus_args::{ContextArgs, MigrateCheckArgs, MigrateCommand, ReportFormat};
use isthmus_output::{list::join_some, stdout};

/// Runs a command of `isthmus migrate`.
///
/// # Errors
/// Fails if a cluster cannot be read or has no Istio, if something blocks a move, or if a move has gone back.
pub async fn run(contexts: ContextArgs, command: MigrateCommand) -> Result<()> {
    match command {
        MigrateCommand::Check(args) => check(contexts, &args).await,
        MigrateCommand::Move(args) => commands::forward(contexts, &args).await,
        MigrateCommand::Back(args) => commands::back(contexts, &args).await,
        MigrateCommand::Status(output) => commands::status(contexts, output).await,
        MigrateCommand::Finish(args) => commands::finish(contexts, &args).await,
    }
}

async fn check(contexts: ContextArgs, args: &MigrateCheckArgs) -> Result<()> {
    let clusters = collect::clusters(contexts).await?;
    let report = report::build(&clusters, &args.namespaces)?;
    match args.output {
        ReportFormat::Text => stdout::write_line(text::render(&report)),
        ReportFormat::Json | ReportFormat::Yaml => stdout::write_line(args.output.syntax().document(&report)?),
        ReportFormat::Sarif => stdout::write_line(args.output.syntax().document(&sarif::log(&report))?),
    }
    let blocked = report.blocked_namespaces();
    if !blocked.is_empty() {
        bail!("errors block the move of {}", join_some(&blocked));
    }
    Ok(())
}
