//! Compiles what belongs to no service: the settings of the mesh, trust bundles, clusters, nodes, and what this cluster
//! publishes about itself.

use std::collections::BTreeMap;

use isthmus_mesh::{
    model::{Mesh, Node, RemoteCluster, Resource, TrustBundles},
    name::{ClusterName, Locality},
    statement::{ClusterInfo, Content, TrustBundle},
};

use super::{Inputs, LocalCluster, RemoteInput, context::Context, inputs::local_objects::LocalObjects, statements};

pub(super) fn resources(inputs: &Inputs<'_>) -> Vec<Resource> {
    let mut resources =
        vec![Resource::Mesh(mesh_settings(inputs.local_cluster)), Resource::TrustBundles(trust_bundles(inputs))];
    resources.extend(inputs.remote_clusters.iter().map(|(name, other)| Resource::Cluster(remote_cluster(name, other))));
    resources
}

/// Returns what the cluster publishes about itself, without its policies.
pub(super) fn contents(inputs: &Inputs<'_>, objects: &LocalObjects, context: &Context) -> Vec<Content> {
    statements::cluster_contents(inputs, objects, &context.import_rules)
}

/// Returns the policies of this cluster, as it publishes them.
pub(super) fn policies(context: &Context) -> Vec<Content> {
    context.policies.local_policies().map(|policy| Content::FailoverPolicy(Box::new(policy.clone()))).collect()
}

/// Returns the nodes whose location is known.
pub(super) fn nodes(local_cluster: &LocalCluster) -> impl Iterator<Item = Node> + '_ {
    let region = |declared: &String| if declared.is_empty() { local_cluster.region.clone() } else { declared.clone() };
    let node = move |(name, declared): (&String, &Locality)| Node {
        name: name.clone(),
        locality: Locality { region: region(&declared.region), zone: declared.zone.clone() },
    };
    local_cluster.nodes.iter().map(node).filter(|node| node.locality != Locality::default())
}

fn mesh_settings(local_cluster: &LocalCluster) -> Mesh {
    Mesh {
        domain: local_cluster.mesh.clone(),
        cluster: local_cluster.cluster.clone(),
        gateways: local_cluster.gateways.clone(),
        federation_member: local_cluster.federation_member,
    }
}

/// Returns the root certificates of all trust domains. For a remote cluster they come from its trust bundle or, until
/// it publishes one, from its join entry.
fn trust_bundles(inputs: &Inputs<'_>) -> TrustBundles {
    let local = inputs.local_cluster;
    let mut roots = BTreeMap::from([(local.cluster.trust_domain(&local.mesh), statements::bundle_entries(local))]);
    for other in inputs.remote_clusters.values() {
        let bundle = other.contents.others().find_map(|content| match content.as_ref() {
            // A cluster may publish roots only for its own trust domain.
            Content::TrustBundle(TrustBundle { trust_domain, roots })
                if *trust_domain == other.trust_domain && !roots.is_empty() =>
            {
                Some(roots.clone())
            }
            _ => None,
        });
        roots.entry(other.trust_domain.clone()).or_insert_with(|| bundle.unwrap_or_else(|| other.roots.clone()));
    }
    TrustBundles { roots }
}

fn remote_cluster(name: &ClusterName, input: &RemoteInput) -> RemoteCluster {
    let cluster_info = input.contents.get("card").and_then(|content| content.cluster_info());
    let ClusterInfo { region, gateways, .. } = cluster_info.cloned().unwrap_or_default();
    RemoteCluster {
        name: name.clone(),
        region,
        trust_domain: input.trust_domain.clone(),
        gateways,
        share: input.share,
        health: input.health,
        rtt_us: input.rtt_us,
    }
}
