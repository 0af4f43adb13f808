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

use crate::reconciler::RehearsalInputs;

/// The revisions of the local cluster.
pub(super) struct Revisions {
    /// The digest of `services`. The summary announces it.
    pub(super) cluster: u64,
    /// The revision of each exported service.
    pub(super) services: BTreeMap<ServiceName, u64>,
}

impl Revisions {
    pub(super) fn new(inputs: &RehearsalInputs, key: &RandomState) -> Self {
        let of_mesh = key.hash_one(policies(inputs, None));
        let mut of_namespaces = BTreeMap::new();
        let mut services = BTreeMap::new();
        for service in inputs.exports() {
            let namespace = service.namespace();
            let parts = [
                of_mesh,
                *of_namespaces.entry(namespace).or_insert_with(|| key.hash_one(policies(inputs, Some(namespace)))),
                key.hash_one(json(&inputs.resource(&format!("service/{service}")))),
                key.hash_one(json(&inputs.resource(&format!("unmeshed/{service}")))),
                key.hash_one(endpoints(inputs, service)),
                key.hash_one(inputs.needs(service)),
                // A cluster that asked before its export had arrived here was refused, and must ask again.
                key.hash_one(Vec::from_iter(inputs.exporters(service))),
            ];
            services.insert(service.clone(), key.hash_one(parts));
        }
        Self { cluster: key.hash_one(&services), services }
    }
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
