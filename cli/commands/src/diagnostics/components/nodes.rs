//! The components that stand behind ambient pods. Such a pod has no process of the mesh, so its log and its log level are
//! those of its node's proxy.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use isthmus_access::ambient::generation::{self, has_proxy, name_of};
use isthmus_kubernetes::Client;
use isthmus_mesh::name::SYSTEM_NAMESPACE;
use serde_json::Value;

use super::{Component, NODE, NODE_PROXY, Place};

/// Returns the generations among the mesh's own pods by node, in a form that the pods of a node can share.
pub(super) fn shared_generations(system: &[Value]) -> BTreeMap<String, Arc<[Value]>> {
    let nodes = generation::by_node(system).into_iter();
    nodes.map(|(node, generations)| (node.to_owned(), generations.into_iter().cloned().collect())).collect()
}

/// Returns the agent or the proxy of a generation, by its role.
pub(super) fn of_generation(cluster: &str, client: &Client, generation: &Value, role: &str) -> Component {
    Component {
        cluster: cluster.to_owned(),
        name: format!("{SYSTEM_NAMESPACE}/{}", name_of(generation)),
        role: role.to_owned(),
        place: Place::Pod { client: client.clone(), pod: generation.clone() },
    }
}

/// Returns the components with one of these roles, [`NODE`] or [`NODE_PROXY`], that run on the nodes of the ambient pods
/// among `components`, and that `components` lacks.
pub fn behind_ambient_pods(components: &[Component], roles: &[&str]) -> Vec<Component> {
    let present = components.iter().filter(|one| [NODE, NODE_PROXY].contains(&one.role.as_str()));
    let mut seen: BTreeSet<_> = present
        .map(|one| (one.cluster.as_str(), one.name.rsplit('/').next().unwrap_or_default(), one.role.as_str()))
        .collect();
    let mut found = vec![];
    for component in components {
        let Place::Ambient { client, generations, .. } = &component.place else { continue };
        for generation in generations.iter().filter(|generation| has_proxy(generation)) {
            for &role in roles {
                if seen.insert((component.cluster.as_str(), name_of(generation), role)) {
                    found.push(of_generation(&component.cluster, client, generation, role));
                }
            }
        }
    }
    found
}
