//! The digests of everything that the answers of this cluster depend on. Policies may hold secrets, so the digests have a
//! key that never leaves the process. After a restart or an upgrade, other clusters therefore ask everything again.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{BuildHasher as _, RandomState},
};

use isthmus_mesh::{
    model::{Resource, Sidecars, filter::Filters, ingress, istio, security::Security},
    name::ServiceName,
};
use serde::Serialize;

use super::changes::Changes;
use crate::reconciler::RehearsalInputs;

/// The revisions of the local cluster.
pub(super) struct Revisions {
    /// The digest of `services`. The summary announces it.
    pub(super) cluster: u64,
    /// The revision of each exported service.
    pub(super) services: BTreeMap<ServiceName, u64>,
}

/// Makes the revisions. It remembers a digest of each service, so that one change does not encode all services again.
pub(super) struct Reviser {
    key: RandomState,
    /// What the revision of a service depends on, apart from the policies of its namespace and of the mesh.
    digests: BTreeMap<ServiceName, u64>,
}

impl Reviser {
    pub(super) fn new() -> Self {
        Self { key: RandomState::new(), digests: BTreeMap::new() }
    }

    /// Forgets the digests that changes of the inputs may have outdated.
    pub(super) fn forget(&mut self, changes: &Changes) {
        match changes {
            Changes::Of(services) => self.digests.retain(|service, _| !services.contains(service)),
            Changes::Any => self.digests.clear(),
        }
    }

    pub(super) fn revisions(&mut self, inputs: &RehearsalInputs) -> Revisions {
        let Self { key, digests } = self;
        // What such a service needs depends on routes and on other services too.
        for service in inputs.calls.calling_or_visited() {
            digests.remove(service);
        }
        let of_mesh = key.hash_one(policies(inputs, None));
        let mut of_namespaces = BTreeMap::new();
        let revision = |service: &ServiceName| {
            let namespace = service.namespace();
            if !of_namespaces.contains_key(namespace) {
                of_namespaces.insert(namespace.to_owned(), key.hash_one(policies(inputs, Some(namespace))));
            }
            let of_service = *digests.entry(service.clone()).or_insert_with(|| digest(inputs, service, key));
            (service.clone(), key.hash_one((of_mesh, of_namespaces.get(namespace), of_service)))
        };
        let services: BTreeMap<_, _> = inputs.exports().map(revision).collect();
        Revisions { cluster: key.hash_one(&services), services }
    }
}

fn digest(inputs: &RehearsalInputs, service: &ServiceName, key: &RandomState) -> u64 {
    key.hash_one((
        json(&inputs.resource(&format!("service/{service}"))),
        json(&inputs.resource(&format!("unmeshed/{service}"))),
        endpoints(inputs, service),
        inputs.needs(service),
        // A cluster that asked before its export had arrived here was refused, and must ask again.
        Vec::from_iter(inputs.exporters(service)),
    ))
}

fn policies(inputs: &RehearsalInputs, namespace: Option<&str>) -> Vec<u8> {
    let keys = [
        Security::key(namespace),
        Filters::key(namespace),
        Sidecars::key(namespace),
        istio::Settings::KEY.into(),
        ingress::Settings::KEY.into(),
    ];
    let resources = keys.map(|key| inputs.resource(&key));
    [json(&resources), json(&inputs.configuration.missing_authorizers(namespace))].concat()
}

/// Leaves out the numbers of pods in other clusters. Otherwise one new pod would change the revision of every exporter.
fn endpoints(inputs: &RehearsalInputs, service: &ServiceName) -> Vec<u8> {
    match inputs.resource(&format!("endpoints/{service}")) {
        // A cluster without pods answers for pods like those of the others.
        Some(Resource::Endpoints(endpoints)) if endpoints.local.is_empty() => {
            json(&BTreeSet::from_iter(endpoints.remote.values().flatten().map(|group| &group.labels)))
        }
        Some(Resource::Endpoints(endpoints)) => json(&endpoints.local),
        _ => vec![],
    }
}

fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).unwrap_or_else(|error| {
        tracing::error!(%error, "a resource cannot be encoded, so other clusters do not learn of its changes");
        vec![]
    })
}
