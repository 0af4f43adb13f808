//! The statements of the local cluster: cluster info, trust bundle and import rules.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use isthmus_mesh::{
    name::ClusterName,
    selector::{COMMIT_PROPERTY, RELEASE, RELEASE_PROPERTY},
    statement::{ClusterInfo, Content, ImportRules, REVOCATION_LIST_PREFIX, TrustBundle},
};

use super::{Inputs, inputs::local_objects::LocalObjects};
use crate::resource::{
    Body,
    kubernetes::{Consent, MeshClusterSpec},
};

/// Returns the specifications of the local cluster's MeshCluster objects.
pub(super) fn local_specs<'a>(
    inputs: &'a Inputs<'_>,
    objects: &'a LocalObjects,
) -> impl Iterator<Item = &'a MeshClusterSpec> {
    objects.shared().filter_map(|located| match &located.object.body {
        Body::MeshCluster(spec) if located.object.metadata.name == inputs.local_cluster.cluster.as_str() => Some(spec),
        // A stand-in whose name cannot be read may be for this cluster.
        Body::MeshCluster(spec) if located.object.source.is_partial && located.object.metadata.name.is_empty() => {
            Some(spec)
        }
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
        operation_ends: None,
        single_active: Default::default(),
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

/// Returns true for labels that do not separate groups: those that differ by revision or node, and those that the mesh
/// sets itself. A group has its zone already.
pub(crate) fn is_ignored_label(label: &str) -> bool {
    let of_revision = [
        "pod-template-hash",
        "controller-revision-hash",
        "pod-template-generation",
        "statefulset.kubernetes.io/pod-name",
    ];
    of_revision.contains(&label)
        || label == "apps.kubernetes.io/pod-index"
        || label == isthmus_mesh::request::priority::locality::NODE_LABEL
        || label.starts_with("topology.kubernetes.io/")
        || label.starts_with("isthmus.dev/")
}
