//! Converts registrations and their pods to the workloads of a compilation. Only the registrations and pods that changed
//! are looked at, and the other workloads stay the same allocation.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use isthmus_config::compile::{SidecarState, Workload, WorkloadSet};
use isthmus_kubernetes::topology::{Workload as Pod, Workloads as Pods};
use isthmus_mesh::name::{EndpointId, qualify_pod};

use super::{Endpoints, RegisteredWorkload, pods};

/// The registered workloads of the last compilation.
#[derive(Debug, Default)]
pub struct RegisteredWorkloads {
    endpoints: Endpoints,
    pods: Option<Arc<Pods>>,
    /// Without the registrations whose pod does not exist.
    workloads: WorkloadSet,
}

impl RegisteredWorkloads {
    /// Returns the workloads for the registrations. Without Kubernetes there are no pods.
    pub fn convert(&mut self, endpoints: &Endpoints, pods: Option<&Arc<Pods>>) -> &WorkloadSet {
        // The first topology concerns every registration.
        if self.pods.is_some() != pods.is_some() {
            *self = Self::default();
        }
        let changed = endpoints.changes_since(&self.endpoints, Arc::ptr_eq);
        let mut outdated: BTreeSet<EndpointId> = changed.map(|(id, _)| id.clone()).collect();
        for (name, _) in pods.iter().zip(&self.pods).flat_map(|(new, old)| new.changes_since(old)) {
            // A sidecar registers under the name of its pod, with or without the namespace.
            let ids = [name.name.parse::<EndpointId>(), qualify_pod(&name.name, &name.namespace).parse()];
            outdated.extend(ids.into_iter().flatten());
        }
        for id in outdated {
            let workload = endpoints.get(&id).and_then(|registered| match pods {
                Some(pods) => pods::find_pod(registered, pods).map(|pod| with_pod(registered, pod)),
                None => Some(on_host(RegisteredWorkload::clone(registered))),
            });
            // The name may have passed to a workload of another namespace.
            let previous = self.endpoints.get(&id).map(|known| (known.identity.namespace().into(), id.clone()));
            if let Some(key) = previous.filter(|key| workload.as_ref().is_none_or(|new| new.key() != *key)) {
                self.workloads.remove(&key);
            }
            workload.into_iter().for_each(|workload| self.workloads.insert(Arc::new(workload)));
        }
        self.endpoints = endpoints.clone();
        self.pods = pods.cloned();
        &self.workloads
    }
}

fn with_pod(registered: &RegisteredWorkload, pod: &Pod) -> Workload {
    let merged = pods::merge_pod(registered.clone(), pod);
    Workload { ports: pod.ports.clone(), pod: Some(pods::details(pod)), ..on_host(merged) }
}

fn on_host(registered: RegisteredWorkload) -> Workload {
    let RegisteredWorkload {
        workload: id,
        identity,
        labels,
        inbound: address,
        locality,
        state,
        weight,
        is_older,
        is_ambient: _,
        captured_ports,
        mtls_at_ports,
    } = registered;
    let sidecar = if is_older { SidecarState::Older } else { SidecarState::Registered };
    let ports = BTreeMap::new();
    Workload {
        id,
        identity,
        labels,
        address,
        locality,
        state,
        weight,
        ports,
        sidecar,
        captured_ports,
        mtls_at_ports,
        pod: None,
    }
}
