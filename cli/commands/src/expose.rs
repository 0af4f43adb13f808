//! `isthmus expose` and `forward`. Each stores workloads whose applications run by themselves: servers, or the clients of
//! some local ports.

mod forwards;
mod listing;
mod servers;
mod stored;

use anyhow::Result;
use isthmus_access::stored_workloads::rejected_files;
use isthmus_localmesh::state::StateDir;
use isthmus_output::stderr;

use self::stored::Side;
use crate::expose_args::{ExposeArgs, ForwardArgs};

/// Runs `isthmus expose`.
pub async fn expose(state: &StateDir, args: ExposeArgs) -> Result<()> {
    match stored::base_spec(state, &args.workload)? {
        Some(spec) if args.workload.remove => stored::remove(state, Side::Server, &spec).await?,
        Some(spec) => servers::set(state, spec, &args).await?,
        None => {}
    }
    let mut workloads = stored::list(state, Side::Server)?;
    listing::servers(state, &workloads, args.workload.output).await?;
    // The listing has waited until control knows the new Service, so control has seen the files that were saved before.
    let plan = state.plan()?;
    workloads.sort_by_key(|workload| workload.spec.cluster.clone());
    workloads.dedup_by_key(|workload| workload.spec.cluster.clone());
    for workload in &workloads {
        for (file, reason) in rejected_files(&plan, workload).await {
            let file = state.config_dir(&workload.spec.cluster).join(file);
            stderr::write_line(format!("warning: the cluster cannot use {}: {reason}", file.display()));
        }
    }
    Ok(())
}

/// Runs `isthmus forward`.
pub async fn forward(state: &StateDir, args: ForwardArgs) -> Result<()> {
    match stored::base_spec(state, &args.workload)? {
        Some(spec) if args.workload.remove => stored::remove(state, Side::Client, &spec).await?,
        Some(spec) => forwards::set(state, spec, &args).await?,
        None => {}
    }
    listing::forwards(state, &stored::list(state, Side::Client)?, args.workload.output).await
}
