//! `isthmus bug-report`: one archive with what is needed to understand a fault.
//!
//! [`collect`] reads from a fixed list of sources, none of which holds the mesh's keys or tokens. [`archive`] passes
//! everything through [`redact`] all the same, because users put secrets into resources and URLs. What cannot be read is
//! listed in the archive, since a report is most needed when parts of the mesh are down.

mod archive;
mod collect;
mod redact;

use std::collections::BTreeMap;

use anyhow::Result;
use futures_util::{StreamExt, stream};
use isthmus_access::{node_agents::MAX_AGENTS, target::MeshTarget};
use isthmus_args::BugReportArgs;
use isthmus_output::{stderr, stdout};
use serde_json::json;

use self::archive::{Archive, Content};
use super::components::{CONCURRENCY, Component, Inventory, NODE, NODE_PROXY, PROXY, nodes};

/// Runs the command.
pub async fn run(target: &MeshTarget, args: &BugReportArgs) -> Result<()> {
    let now = chrono::Utc::now();
    let name = format!("isthmus-bug-report-{}", now.format("%Y%m%dT%H%M%SZ"));
    let path = args.file.clone().unwrap_or_else(|| format!("{name}.tar.gz").into());
    stderr::write_line("looking for the components of the mesh");
    let Inventory { mut components, clusters, mut failures } = Inventory::find(target, &args.selector).await?;
    let skipped = limit_role(&mut components, PROXY, args.max_sidecars);
    // What concerns an ambient pod is in the logs of its node.
    components.extend(nodes::behind_ambient_pods(&components, &[NODE, NODE_PROXY]));
    let skipped_agents = limit_role(&mut components, NODE, MAX_AGENTS);
    // The proxies come in the order of their agents, so the count of the agents stands for both.
    limit_role(&mut components, NODE_PROXY, MAX_AGENTS);
    let mut archive = Archive::create(&path, name)?;
    for (cluster, resources) in &clusters {
        stderr::write_line(format!("reading the resources of {cluster}"));
        failures.extend(archive.add(&[cluster, "resources"], collect::resources(resources).await)?);
    }
    let collected = stream::iter(&components).map(async |one| (one, collect::component(one, args.log_lines).await));
    let mut collected = collected.buffer_unordered(CONCURRENCY).enumerate();
    while let Some((index, (Component { cluster, name, role, .. }, files))) = collected.next().await {
        let missing = archive.add(&[cluster, role, name], files)?;
        let note = if missing.is_empty() { "" } else { " (incomplete)" };
        stderr::write_line(format!("[{}/{}] {name}@{cluster}{note}", index + 1, components.len()));
        failures.extend(missing);
    }
    let summary = json!({
        "file": path.display().to_string(), "created": now.to_rfc3339(), "version": env!("CARGO_PKG_VERSION"),
        "components": components.len(), "skipped_sidecars": skipped, "skipped_node_agents": skipped_agents,
        "failures": failures,
    });
    archive.add(&[], vec![("summary.json".into(), Ok(Content::Json(summary.clone())))])?;
    archive.finish()?;
    if args.output.is_table() {
        print_gaps(failures.len(), skipped, skipped_agents);
        stdout::write_line(format!("wrote {}; it has names and addresses, but no keys or tokens", path.display()));
    } else {
        stdout::write_line(args.output.document(&summary)?);
    }
    Ok(())
}

/// Keeps the first processes of a role in each cluster, and returns the number of the others.
fn limit_role(components: &mut Vec<Component>, role: &str, limit: usize) -> usize {
    let all = components.len();
    let mut seen = BTreeMap::<String, usize>::new();
    components.retain(|one| {
        one.role != role || *seen.entry(one.cluster.clone()).and_modify(|count| *count += 1).or_insert(1) <= limit
    });
    all - components.len()
}

fn print_gaps(failures: usize, skipped: usize, skipped_agents: usize) {
    if failures > 0 {
        stdout::write_line(format!("parts that could not be read: {failures}; summary.json in the archive says why"));
    }
    if skipped > 0 {
        stdout::write_line(format!(
            "sidecars and ambient pods left out: {skipped}; name their workloads, or raise --max-sidecars"
        ));
    }
    if skipped_agents > 0 {
        stdout::write_line(format!(
            "node agents left out, with their proxies: {skipped_agents}; choose those of a node with node=NAME"
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::diagnostics::components::Place;

    #[test]
    fn a_limit_holds_for_one_role_in_each_cluster() {
        let component = |(cluster, role): (&str, &str)| {
            let place = Place::Host { admin: "127.0.0.1:0".parse().unwrap(), files: None, namespace: None };
            Component { cluster: cluster.into(), name: String::new(), role: role.into(), place }
        };
        let all = [("a", NODE), ("a", NODE), ("a", PROXY), ("a", PROXY), ("b", NODE)];
        let mut components = Vec::from(all.map(component));
        assert_eq!(limit_role(&mut components, NODE, 1), 1);
        assert_eq!(components.iter().map(|one| one.role.as_str()).collect::<Vec<_>>(), [NODE, PROXY, PROXY, NODE]);
    }
}
