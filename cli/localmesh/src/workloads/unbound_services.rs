//! Keeps the sidecars of the demo off the ports of users' programs. Such a sidecar listens on the port of every other
//! service, and then no server of the machine can bind that port on all addresses.

use std::{collections::BTreeSet, fs};

use anyhow::{Context, Result};
use isthmus_mesh::name::ServiceName;

use crate::{
    plan::{
        Plan,
        process::Role,
        workload_spec::{AddedWorkload, WorkloadKind},
    },
    state::StateDir,
};

/// A sidecar reads this file of its state directory whenever it learns of a service.
const FILE: &str = "unbound-services";

/// Lists the services of the programs for each sidecar of the plan. That must precede their publication.
pub(super) fn write(plan: &Plan, state: &StateDir, workloads: &[AddedWorkload]) -> Result<()> {
    let mut lines = BTreeSet::new();
    for AddedWorkload { spec, kind, .. } in workloads {
        if *kind == WorkloadKind::Program && !spec.ports.is_empty() {
            lines.insert(format!("{}\n", ServiceName::new(&spec.namespace, &spec.name)?));
        }
    }
    let text = String::from_iter(lines);
    for sidecar in plan.processes().iter().filter(|process| process.role == Role::Proxy) {
        let file = state.process_dir(&sidecar.cluster, &sidecar.name).join(FILE);
        if fs::read_to_string(&file).unwrap_or_default() != text {
            // Each start writes the list anew, so no program has to wait until it is on the disk.
            let draft = file.with_extension("new");
            let written = fs::write(&draft, &text).and_then(|()| fs::rename(&draft, &file));
            written.with_context(|| format!("cannot write {}", file.display()))?;
        }
    }
    Ok(())
}
