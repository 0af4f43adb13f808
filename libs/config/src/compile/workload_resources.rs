//! Keeps a resource for each pod with a sidecar, by which clients that call the pod's address use mutual TLS. The
//! resource has no state and no labels, so it changes only when the pod comes and goes.

use isthmus_mesh::model::{self, Resource};

use super::{Resources, Workload, inputs::workload_changes::WorkloadChange};

/// Updates the resource of a workload that has changed.
pub(super) fn update(resources: &mut Resources, change: &WorkloadChange) {
    let Some(workload) = change.new.as_ref().or(change.old.as_ref()) else { return };
    let key = model::Workload::key(workload.identity.namespace(), &workload.id);
    resources.set(key.into(), change.new.as_deref().and_then(resource));
}

fn resource(workload: &Workload) -> Option<Resource> {
    let ports = workload.captured_ports.clone()?;
    Some(Resource::Workload(Box::new(model::Workload {
        id: workload.id.clone(),
        address: workload.address,
        identity: workload.identity.clone(),
        ports,
        mtls_at_ports: workload.mtls_at_ports,
        second_address: workload.second_address(),
        port_mappings: workload.pod.as_ref().map(|pod| pod.port_mappings.clone()).unwrap_or_default(),
    })))
}
