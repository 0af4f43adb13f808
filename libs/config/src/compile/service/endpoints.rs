//! Finds the endpoints of a service: in the local cluster by selector or EndpointSlices, in remote clusters from their
//! summaries.

use std::collections::BTreeMap;

use isthmus_mesh::{
    model::{Endpoint, EndpointState, Endpoints, Group},
    name::{ServiceName, TrustDomain},
    split::{self, PartZone},
    statement::Summary,
};

use super::slices;
use crate::{
    compile::{
        Workload,
        draft::{
            Draft,
            workload_entries::{Candidates, sorted},
        },
        finding::{Finding, Kind},
        inputs::remote::Exported,
    },
    resource::{istio::workload_entry::WorkloadEntrySpec, kubernetes::TargetPort, slice::EndpointSlice},
};

/// Returns all endpoints, also the local ones without a sidecar.
pub(crate) fn build(
    name: &ServiceName,
    draft: Option<&Draft>,
    slices: &[&EndpointSlice],
    candidates: &Candidates<'_>,
    exports: &[Exported<'_>],
) -> Endpoints {
    let mut local = match draft.filter(|draft| draft.defined) {
        None => vec![],
        // Only EndpointSlices name the endpoints of a Service without a selector.
        Some(draft) if draft.selector.is_empty() => {
            slices::endpoints(candidates, &draft.ports, draft.publish_not_ready, slices)
        }
        Some(draft) => select(candidates, draft),
    };
    if draft.is_some_and(|draft| draft.headless && draft.publish_not_ready) {
        // A member hands over to its peers while it terminates. As in Kubernetes, it keeps its name until it is gone.
        for endpoint in local.iter_mut().filter(|endpoint| !endpoint.state.is_usable()) {
            endpoint.state = EndpointState::Ready;
        }
    }
    let remote = exports.iter().filter(|exported| !exported.remote.stale).filter_map(|exported| {
        // A cluster may only name identities of its own trust domain.
        let mut groups = Vec::with_capacity(exported.summaries().count());
        groups.extend(exported.summaries().map(|summary| group(summary, &exported.remote.trust_domain)));
        (!groups.is_empty()).then(|| (exported.cluster.clone(), groups))
    });
    let mut endpoints = Endpoints { service: name.clone(), local, remote: remote.collect() };
    add_last_parts(&mut endpoints, exports);
    endpoints
}

/// Adds the parts that have a weight in other clusters, if the service itself has no usable endpoint anywhere. Flagger gives
/// its canary all requests while it recreates the primary pods, which are the only ones that the Service selects.
fn add_last_parts(endpoints: &mut Endpoints, exports: &[Exported<'_>]) {
    let has_local = endpoints.local.iter().any(|endpoint| endpoint.state.is_usable());
    if has_local || endpoints.remote.values().flatten().any(|group| group.usable > 0) {
        return;
    }
    for exported in exports.iter().filter(|exported| !exported.remote.stale) {
        let Some(details) = &exported.export.details else { continue };
        let first =
            split::accept(&details.splits, &endpoints.service, &exported.remote.trust_domain).into_iter().take(1);
        let weighted = first.flat_map(|split| split.parts).filter(|part| part.weight > 0);
        for PartZone { zone, labels, identities, usable } in weighted.flat_map(|part| part.zones) {
            let group = Group { zone, labels, identities, usable, total: usable, weight: usable };
            endpoints.remote.entry(exported.cluster.clone()).or_default().push(group);
        }
    }
}

fn select(candidates: &Candidates<'_>, draft: &Draft) -> Vec<Endpoint> {
    let workloads = candidates.workloads.into_iter().flat_map(|all| all.select(&draft.selector));
    let entries = candidates.select_entries(&draft.selector).into_iter().filter(|entry| entry.ip().is_some());
    let entries =
        entries.filter_map(|entry| candidates.endpoint(entry, entry.declares_sidecar(), entry_targets(entry, draft)));
    sorted(entries.chain(workloads.filter_map(|workload| from_workload(workload, draft))))
}

/// Returns a WorkloadEntry's port for each port of a Service: its own by the name of the target or of the port, else the
/// number of the target.
fn entry_targets(entry: &WorkloadEntrySpec, draft: &Draft) -> BTreeMap<u16, u16> {
    let targets = draft.ports.iter().filter_map(|port| match draft.targets.get(&port.port)? {
        TargetPort::Number(number) => Some((port.port, *entry.ports.get(&port.name).unwrap_or(number))),
        TargetPort::Name(name) => Some((port.port, *entry.ports.get(name).or(entry.ports.get(&port.name))?)),
    });
    targets.collect()
}

fn from_workload(workload: &Workload, draft: &Draft) -> Option<Endpoint> {
    let number = |target: &TargetPort| match target {
        TargetPort::Number(number) => Some(*number),
        TargetPort::Name(name) => workload.ports.get(name).copied(),
    };
    let state = if draft.publish_not_ready && workload.state == EndpointState::Unready {
        EndpointState::Ready
    } else {
        workload.state
    };
    let targets = draft.targets.iter().filter_map(|(port, target)| Some((*port, number(target)?))).collect();
    // Without a sidecar, a pod that has none of the TCP ports has no address to connect to.
    let has_address = |endpoint: &Endpoint| endpoint.has_sidecar() || !endpoint.targets.is_empty();
    workload.endpoint(state, targets).filter(|endpoint| draft.ports.is_empty() || has_address(endpoint))
}

/// Reports endpoints without a container port of the name that the Service refers to. They get no requests to that
/// port.
pub(crate) fn check_target_ports(draft: &Draft, local: &[Endpoint], findings: &mut Vec<Finding>) {
    if draft.selector.is_empty() {
        return;
    }
    let named = draft.targets.iter().filter_map(|(port, target)| match target {
        TargetPort::Name(name) => Some((port, name)),
        TargetPort::Number(_) => None,
    });
    for (port, name) in named {
        let Some(without) = local.iter().find(|endpoint| !endpoint.targets.contains_key(port)) else { continue };
        findings.push(Finding {
            file: draft.defined_at.0.clone(),
            position: draft.defined_at.1,
            line: 0,
            field: format!("spec.ports[port {port}].targetPort"),
            kind: Kind::Invalid,
            is_advice: true,
            reason: format!(
                "{} has no container port that is named {name:?}, so it gets no requests to port {port}; name the \
                 container's port, or write its number here",
                without.id
            ),
        });
    }
}

fn group(summary: &Summary, domain: &TrustDomain) -> Group {
    let count = summary.count;
    let usable = count.ready.saturating_add(count.unknown);
    Group {
        zone: summary.zone.clone(),
        labels: summary.labels.clone(),
        identities: summary.identities.iter().filter(|id| id.trust_domain() == domain).cloned().collect(),
        usable,
        total: usable.saturating_add(count.draining).saturating_add(count.unready),
        weight: summary.weight,
    }
}
