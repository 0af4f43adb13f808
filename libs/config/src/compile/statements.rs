//! The statements of the local cluster: cluster info, trust bundle, import rules, exports and summaries.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use isthmus_core::{
    hash::fnv1a,
    model::{Endpoint, EndpointState},
    name::{ClusterName, ServiceName, SpiffeId},
    selector::{COMMIT_PROPERTY, RELEASE, RELEASE_PROPERTY},
    split::MAX_PARTS,
    statement::{ClusterInfo, Content, Export, ImportRules, REVOCATION_LIST_PREFIX, StateCount, Summary, TrustBundle},
};

use super::{
    Inputs,
    inputs::local_objects::LocalObjects,
    service::{draft::Draft, export::LocalExport},
};
use crate::resource::{
    Body,
    kubernetes::{Consent, MeshClusterSpec},
    rollout::POD_HASH_LABEL,
};

/// The maximum number of groups of a service that are published to other clusters. The rest are merged.
pub const MAX_GROUPS: usize = 16;

/// Returns the specifications of the local cluster's MeshCluster objects.
pub(super) fn local_specs<'a>(
    inputs: &'a Inputs<'_>,
    objects: &'a LocalObjects,
) -> impl Iterator<Item = &'a MeshClusterSpec> {
    objects.shared().filter_map(|located| match &located.object.body {
        Body::MeshCluster(spec) if located.object.metadata.name == inputs.local_cluster.cluster.as_str() => Some(spec),
        _ => None,
    })
}

pub(super) fn import_rules(inputs: &Inputs<'_>, objects: &LocalObjects) -> ImportRules {
    let mut rules = ImportRules::default();
    for spec in local_specs(inputs, objects) {
        rules.strict |= spec.consent == Consent::Strict;
        rules.namespaces.extend(spec.imports.clone());
    }
    rules
}

/// Returns the properties from its MeshCluster, and its release and commit.
pub(super) fn properties(inputs: &Inputs<'_>, objects: &LocalObjects) -> BTreeMap<String, String> {
    let mut properties: BTreeMap<_, _> =
        local_specs(inputs, objects).flat_map(|spec| spec.properties.clone()).collect();
    properties.insert(RELEASE_PROPERTY.to_owned(), RELEASE.to_owned());
    let commit = &inputs.local_cluster.commit;
    if !commit.is_empty() {
        properties.insert(COMMIT_PROPERTY.to_owned(), commit.clone());
    }
    properties
}

/// Returns the time after which the endpoints of a cluster that is down are removed.
pub(super) fn stale_after(inputs: &Inputs<'_>, objects: &LocalObjects) -> Option<Duration> {
    local_specs(inputs, objects).find_map(|spec| spec.stale_after)
}

pub(super) fn cluster_contents(inputs: &Inputs<'_>, objects: &LocalObjects, rules: &ImportRules) -> Vec<Content> {
    let local_cluster = inputs.local_cluster;
    let cluster_info = ClusterInfo {
        region: local_cluster.region.clone(),
        zones: local_cluster.zones.clone(),
        gateways: local_cluster.advertised_gateways.clone(),
        properties: properties(inputs, objects),
        // Control adds its operations when it publishes.
        zone_drains: None,
    };
    let trust_domain = local_cluster.cluster.trust_domain(&local_cluster.mesh);
    let mut contents = vec![Content::ClusterInfo(cluster_info)];
    if !local_cluster.roots.is_empty() {
        contents.push(Content::TrustBundle(TrustBundle { trust_domain, roots: bundle_entries(local_cluster) }));
    }
    contents.push(Content::ImportRules(rules.clone()));
    contents.extend(operators(inputs, objects).map(|clusters| Content::Operators { clusters }));
    contents
}

/// Returns the entries of its trust bundle: the roots, then the revocation lists.
pub(super) fn bundle_entries(cluster: &super::LocalCluster) -> Vec<String> {
    let lists = cluster.revocation_lists.iter().map(|list| format!("{REVOCATION_LIST_PREFIX}{list}"));
    cluster.roots.iter().cloned().chain(lists).collect()
}

/// Returns the operators that its MeshCluster declares, if it does.
pub(super) fn operators(inputs: &Inputs<'_>, objects: &LocalObjects) -> Option<Vec<ClusterName>> {
    let declared: Vec<_> = local_specs(inputs, objects).filter_map(|spec| spec.operators.clone()).collect();
    let all: BTreeSet<_> = declared.iter().flatten().cloned().collect();
    (!declared.is_empty()).then(|| all.into_iter().collect())
}

/// Returns the export of a service and the summaries of its endpoints.
pub(super) fn export_contents(name: &ServiceName, draft: &Draft, local: &LocalExport) -> Vec<Content> {
    let export = Export {
        service: name.clone(),
        ports: draft.ports.clone(),
        consumers: local.consumers.clone(),
        labels: draft.labels.clone(),
        capacity: draft.capacity,
        details: Some(Box::new(local.details.clone())),
    };
    let mut contents = vec![Content::Export(export)];
    contents.extend(summaries(name, draft, local).into_iter().map(Content::Summary));
    contents
}

type GroupKey = (String, String, BTreeMap<String, String>);

/// Returns one summary for each combination of zone, service account and labels. If there are more than [`MAX_GROUPS`],
/// the last ones are merged by zone. They keep only the hash of a Rollout, if a subset selects by it.
fn summaries(name: &ServiceName, draft: &Draft, local: &LocalExport) -> Vec<Summary> {
    let mut groups = BTreeMap::<GroupKey, Vec<&Endpoint>>::new();
    for endpoint in &local.published {
        let labels = endpoint.labels.iter().filter(|(label, _)| !is_ignored_label(label));
        let labels = labels.map(|(label, value)| (label.clone(), value.clone())).collect();
        let key = (endpoint.locality.zone.clone(), endpoint.identity.service_account().to_owned(), labels);
        groups.entry(key).or_default().push(endpoint);
    }
    let mut merged = BTreeMap::<GroupKey, Vec<&Endpoint>>::new();
    let hashes = draft.routing.subsets().filter_map(|subset| subset.labels.get(POD_HASH_LABEL));
    let hashes: BTreeSet<_> = hashes.take(MAX_PARTS).collect();
    for (index, (mut key, members)) in groups.into_iter().enumerate() {
        if index + 1 >= MAX_GROUPS {
            let (_, account, labels) = &mut key;
            account.clear();
            labels.retain(|label, value| label == POD_HASH_LABEL && hashes.contains(value));
        }
        merged.entry(key).or_default().extend(members);
    }
    merged.into_iter().map(|(key, members)| summary(name, &key, &members, local)).collect()
}

fn summary(name: &ServiceName, key: &GroupKey, members: &[&Endpoint], local: &LocalExport) -> Summary {
    let (zone, _, labels) = key;
    let mut count = StateCount::default();
    for endpoint in members {
        let state = match endpoint.state {
            EndpointState::Ready => &mut count.ready,
            EndpointState::Draining | EndpointState::Terminating => &mut count.draining,
            EndpointState::Unready => &mut count.unready,
            EndpointState::Unknown => &mut count.unknown,
        };
        *state += 1;
    }
    let usable = members.iter().filter(|endpoint| endpoint.state.is_usable());
    let pods = usable.clone().filter_map(|endpoint| local.pods.get(&endpoint.id).cloned()).collect();
    let identities: BTreeSet<SpiffeId> = members.iter().map(|endpoint| endpoint.identity.clone()).collect();
    Summary {
        service: name.clone(),
        zone: zone.clone(),
        group: group_name(key),
        labels: labels.clone(),
        identities: identities.into_iter().collect(),
        count,
        weight: usable.map(|endpoint| endpoint.weight).fold(0, u32::saturating_add),
        pods,
    }
}

/// Returns a short name that is the same in every run and release: FNV-1a of service account and labels.
fn group_name((_, account, labels): &GroupKey) -> String {
    let texts = labels.iter().flat_map(|(label, value)| [label.as_str(), value.as_str()]);
    let texts = std::iter::once(account.as_str()).chain(texts);
    format!("{:016x}", fnv1a(texts.flat_map(|text| text.bytes().chain([0]))))
}

/// Returns true for labels that do not separate groups: those that differ by revision or node, and those that the mesh
/// sets itself. A group has its zone already.
pub(super) fn is_ignored_label(label: &str) -> bool {
    let of_revision = [
        "pod-template-hash",
        "controller-revision-hash",
        "pod-template-generation",
        "statefulset.kubernetes.io/pod-name",
    ];
    of_revision.contains(&label)
        || label == "apps.kubernetes.io/pod-index"
        || label == isthmus_core::request::priority::locality::NODE_LABEL
        || label.starts_with("topology.kubernetes.io/")
        || label.starts_with("isthmus.dev/")
}
