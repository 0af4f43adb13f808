//! Finds the endpoints of Services without a selector from their EndpointSlices.
//!
//! An address has a sidecar if it belongs to a workload of the mesh in the Service's namespace. Workloads of other
//! namespaces count as mere addresses, because an export would otherwise offer them under a foreign name.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    net::IpAddr,
};

use isthmus_mesh::{
    mcs::PortProtocol,
    model::{Endpoint, EndpointState, Reach},
    request::priority::locality::NODE_LABEL,
    statement::Port,
};

use crate::{
    compile::draft::workload_entries::Candidates,
    resource::{
        istio::workload_entry::WorkloadEntrySpec,
        slice::{self, Conditions, EndpointSlice},
    },
};

/// The entries of EndpointSlices by address. The ports of an address may be spread over several slices.
pub(crate) type Listed<'a> = BTreeMap<IpAddr, Vec<(&'a EndpointSlice, &'a slice::Endpoint)>>;

/// Returns the endpoints of a service from its EndpointSlices.
pub(crate) fn endpoints(
    candidates: &Candidates<'_>,
    ports: &[Port],
    publishes_not_ready: bool,
    slices: &[&EndpointSlice],
) -> Vec<Endpoint> {
    let mut endpoints = BTreeMap::<_, Endpoint>::new();
    for slice in slices {
        let targets = targets(slice, ports);
        for written in &slice.endpoints {
            let listed = written.addresses.iter().filter_map(|address| endpoint_at(candidates, address, &targets));
            for mut endpoint in listed {
                if let Some(node) = &written.node_name {
                    endpoint.labels.entry(NODE_LABEL.into()).or_insert_with(|| node.clone());
                }
                let state = state(endpoint.state, &written.conditions, publishes_not_ready);
                match endpoints.entry(endpoint.id.clone()) {
                    Entry::Vacant(entry) => drop(entry.insert(Endpoint { state, ..endpoint })),
                    // An endpoint's ports may be spread over several slices.
                    Entry::Occupied(mut entry) => entry.get_mut().targets.extend(&targets),
                }
            }
        }
    }
    // A service without TCP ports may still have UDP ports, or name its endpoints in DNS.
    endpoints.into_values().filter(|endpoint| ports.is_empty() || !endpoint.targets.is_empty()).collect()
}

/// Returns the entries of the slices by their addresses, each with its slice.
pub(crate) fn by_address<'a>(slices: &[&'a EndpointSlice]) -> Listed<'a> {
    let mut listed = Listed::new();
    for slice in slices {
        for written in &slice.endpoints {
            for address in written.addresses.iter().filter_map(|address| address.parse().ok()) {
                listed.entry(address).or_default().push((*slice, written));
            }
        }
    }
    listed
}

fn endpoint_at(candidates: &Candidates<'_>, address: &str, targets: &BTreeMap<u16, u16>) -> Option<Endpoint> {
    let entry = WorkloadEntrySpec { address: address.to_owned(), ..WorkloadEntrySpec::default() };
    let address = entry.ip()?;
    match candidates.workloads.and_then(|workloads| workloads.at(address)) {
        Some(workload) => workload.endpoint(workload.state, targets.clone()),
        None => candidates.without_sidecar(&entry, Reach::Address, targets.clone()),
    }
}

/// Maps each port of the service to the slice's port of the same name.
fn targets(slice: &EndpointSlice, ports: &[Port]) -> BTreeMap<u16, u16> {
    let number = |name: &str| slice.ports.iter().find(|port| port.name == name && port.is(PortProtocol::Tcp))?.port;
    ports.iter().filter_map(|port| Some((port.port, number(&port.name)?))).collect()
}

/// Combines the conditions in the slice with the state that the sidecar reports. The slice decides whether the endpoint
/// is ready, but the sidecar knows first that it drains.
fn state(workload_state: EndpointState, conditions: &Conditions, publishes_not_ready: bool) -> EndpointState {
    let is_terminating = conditions.terminating == Some(true);
    let serving = if is_terminating { conditions.serving } else { conditions.ready };
    let is_serving = serving != Some(false);
    let terminating = if is_serving { EndpointState::Terminating } else { EndpointState::Draining };
    match workload_state {
        EndpointState::Draining => EndpointState::Draining,
        EndpointState::Terminating => terminating,
        _ if is_terminating => terminating,
        _ if conditions.ready == Some(false) && !publishes_not_ready => EndpointState::Unready,
        EndpointState::Unknown => EndpointState::Unknown,
        EndpointState::Ready | EndpointState::Unready => EndpointState::Ready,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_is_ready_by_its_slice_and_draining_by_its_sidecar() {
        use EndpointState::{Draining, Ready, Terminating, Unknown, Unready};
        let with = |ready, terminating| Conditions { ready, serving: ready, terminating };
        let cases = [
            (Ready, with(None, None), false, Ready),
            (Unready, with(Some(true), None), false, Ready),
            (Ready, with(Some(false), None), false, Unready),
            (Ready, with(Some(false), None), true, Ready),
            (Ready, with(Some(false), Some(true)), true, Draining),
            (Draining, with(Some(true), None), false, Draining),
            (Ready, Conditions { serving: Some(true), ..with(Some(false), Some(true)) }, false, Terminating),
            (Terminating, with(Some(true), None), false, Terminating),
            (Terminating, with(Some(false), None), false, Draining),
            (Unknown, with(Some(true), None), false, Unknown),
        ];
        for (sidecar_state, conditions, publishes, expected) in cases {
            assert_eq!(
                state(sidecar_state, &conditions, publishes),
                expected,
                "{sidecar_state:?} {conditions:?} {publishes}"
            );
        }
    }
}
