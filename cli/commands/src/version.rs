//! `isthmus version`: the release and commit of this program, and those of each cluster's control plane.

use std::time::Duration;

use anyhow::{Context, Result};
use isthmus_access::{json::text_at, target::MeshTarget};
use isthmus_args::{ContextArgs, ControlSelector, StateDirArg, VersionArgs};
use isthmus_kubernetes::kubectl::kubeconfig::current_context;
use isthmus_mesh::selector::RELEASE;
use isthmus_output::{
    stderr::{self, format_error},
    stdout,
    table::{self, Column, field},
};
use serde_json::{Value, json};

use crate::inspect::listing;

/// The wait for a mesh that the user has not named. The current context may be a cluster that no longer exists.
const UNNAMED_MESH_TIMEOUT: Duration = Duration::from_secs(3);

const COLUMNS: [Column; 3] = [
    ("CLUSTER", |row| field(row, "name")),
    ("VERSION", |row| field(row, "version")),
    ("COMMIT", |row| field(row, "commit")),
];

/// Prints the versions. `build` is that of this program.
///
/// # Errors
/// Fails if the user has named a Kubernetes cluster whose control plane does not respond.
pub async fn run(contexts: ContextArgs, state: StateDirArg, args: &VersionArgs, build: &str) -> Result<()> {
    if args.output.is_table() {
        stdout::write_line(format_args!("isthmus {build}"));
    }
    let clusters = if args.client {
        vec![]
    } else if contexts.is_given() {
        clusters_of(&MeshTarget::kubernetes(contexts)).await?
    } else {
        // Scripts call this command to learn the version of the program, so it succeeds without a mesh.
        clusters_of_unnamed_mesh(state).await.unwrap_or_else(|error| {
            stderr::write_line(format_args!("The versions of the clusters are not known: {}", format_error(&error)));
            vec![]
        })
    };
    if !args.output.is_table() {
        let client = json!({ "version": RELEASE, "commit": isthmus_runtime::version::commit() });
        stdout::write_line(args.output.document(&json!({ "client": client, "clusters": clusters }))?);
    } else if !clusters.is_empty() {
        stdout::write_line("");
        table::print(&clusters.into(), args.output, &COLUMNS)?;
    }
    Ok(())
}

/// Asks the mesh on this machine, or else the one of the current context. The list is empty if there is neither.
async fn clusters_of_unnamed_mesh(state: StateDirArg) -> Result<Vec<Value>> {
    let target = if state.has_mesh() {
        MeshTarget::Local(state.resolve()?)
    } else if let Some(context) = current_context() {
        MeshTarget::kubernetes(ContextArgs { context: vec![context], kubeconfig: None })
    } else {
        return Ok(vec![]);
    };
    let answer = tokio::time::timeout(UNNAMED_MESH_TIMEOUT, clusters_of(&target)).await;
    answer.ok().context("the mesh did not respond in time; --context waits longer, and --client does not ask it")?
}

/// Every cluster publishes its version to the others, so one control plane knows all.
async fn clusters_of(target: &MeshTarget) -> Result<Vec<Value>> {
    let rows = listing::fetch(target, &ControlSelector::default(), "/api/clusters").await?;
    let version_of = |row: &Value| {
        json!({
            "name": text_at(row, "/name"),
            "version": text_at(row, "/release"),
            "commit": text_at(row, "/commit"),
        })
    };
    Ok(rows.as_array().into_iter().flatten().map(version_of).collect())
}
