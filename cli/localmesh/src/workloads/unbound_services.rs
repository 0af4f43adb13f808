//! Keeps the sidecars of the demo off the ports of users' programs. Such a sidecar listens on the port of every other
//! service, and then no server of the machine can bind that port on all addresses.

use std::collections::BTreeSet;

use anyhow::Result;
use isthmus_mesh::name::ServiceName;
use isthmus_runtime::disk::internal::{Options, Transaction};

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
pub(super) fn stage(
    change: &mut Transaction,
    plan: &Plan,
    state: &StateDir,
    workloads: &[AddedWorkload],
) -> Result<()> {
    let mut lines = BTreeSet::new();
    for AddedWorkload { spec, kind, .. } in workloads {
        if *kind == WorkloadKind::Program && !spec.ports.is_empty() {
            lines.insert(format!("{}\n", ServiceName::new(&spec.namespace, &spec.name)?));
        }
    }
    let text = String::from_iter(lines);
    for sidecar in plan.processes().iter().filter(|process| process.role == Role::Proxy) {
        let file = state.process_dir(&sidecar.cluster, &sidecar.name).join(FILE);
        if !text.is_empty() || file.exists() {
            // Each start writes the list anew, so no program has to wait until it is on the disk.
            change.write(&file, text.as_bytes(), Options::PRIVATE.unsynced())?;
        }
    }
    Ok(())
}
