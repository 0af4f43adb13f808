//! The statements of one cluster, and their effect in another.

use std::sync::Arc;

use isthmus_mesh::{
    failover::operators,
    model::Resource,
    name::{ClusterName, Locality},
    statement::{Consumers, Content},
};

use crate::compile::support::{Cluster, DETAILS, remote_usable, service};

#[test]
fn a_node_without_a_region_has_that_of_its_cluster() {
    let mut east = Cluster::new("east", &[], &[]);
    let at = |region: &str, zone: &str| Locality { region: region.into(), zone: zone.into() };
    let nodes = [("n1", at("", "east-a")), ("n2", at("elsewhere", "east-b")), ("n3", at("", ""))];
    east.local_cluster.nodes = nodes.map(|(name, locality)| (name.to_owned(), locality)).into();
    let nodes = |east: &Cluster| -> Vec<_> {
        let compiled = east.compile();
        let node = |resource: &Resource| match resource {
            Resource::Node(node) => Some((node.name.clone(), node.locality.clone())),
            _ => None,
        };
        compiled.resources.values().map(AsRef::as_ref).filter_map(node).collect()
    };
    let expected = [("n1", at("east", "east-a")), ("n2", at("elsewhere", "east-b")), ("n3", at("east", ""))];
    assert_eq!(nodes(&east), expected.map(|(name, locality)| (name.to_owned(), locality)));
    east.local_cluster.region = String::new();
    assert_eq!(nodes(&east).len(), 2, "the location of the third node is unknown");
}

#[test]
fn an_exported_service_is_usable_in_a_cluster_that_does_not_define_it() {
    let west = Cluster::new("west", &[DETAILS], &["a", "a", "b"]);
    let summaries =
        west.compile().contents.values().filter(|content| matches!(***content, Content::Summary(_))).count();
    assert_eq!(summaries, 2, "one for each zone; the hash of a revision does not split groups");
    let mut east = Cluster::new("east", &[], &[]);
    east.import_from(&west);
    let compiled = east.compile();
    assert!(service(&compiled).clusterset && service(&compiled).exported.is_none());
    assert_eq!(service(&compiled).ports[0].port, 9080);
    assert_eq!(remote_usable(&compiled), 3);
    let Some(Resource::TrustBundles(trust)) = compiled.resources.get("trust").map(AsRef::as_ref) else { panic!() };
    assert_eq!(trust.roots[&"west.mesh.local".parse().unwrap()], ["west root"]);
    assert_eq!(compiled, east.compile(), "equal inputs, equal outputs");
}

#[test]
fn export_and_import_rules_must_both_allow_a_service() {
    let only_north = format!("{}spec: {{consumers: [north]}}\n", DETAILS.trim_start());
    let west = Cluster::new("west", &[&only_north], &["a"]);
    let mut east = Cluster::new("east", &[], &[]);
    east.import_from(&west);
    assert_eq!(remote_usable(&east.compile()), 0, "not exported for east");
    let strict =
        "apiVersion: isthmus.dev/v1alpha1\nkind: MeshCluster\nmetadata: {name: north}\nspec: {consent: strict}\n";
    let mut north = Cluster::new("north", &[strict], &[]);
    north.import_from(&west);
    assert_eq!(remote_usable(&north.compile()), 0, "north accepts only listed clusters");
    let mut open = Cluster::new("north", &[], &[]);
    open.import_from(&west);
    assert_eq!(remote_usable(&open.compile()), 1);
}

#[test]
fn a_region_has_the_clusters_that_the_exporter_lists_whatever_they_claim() {
    let export = format!("{}spec:\n  consumers: [south, region:eu]\n", DETAILS.trim_start());
    let mut east = Cluster::new("east", &[], &[]);
    east.local_cluster.region = "eu".into();
    let compile_west = |regions: &str| {
        let own = format!(
            "apiVersion: isthmus.dev/v1alpha1\nkind: MeshCluster\nmetadata: {{name: west}}\nspec: {{regions: {regions}}}\n"
        );
        let mut west = Cluster::new("west", &[&export, &own], &["a"]);
        west.import_from(&east);
        west.compile()
    };
    let only = |names: &[&str]| Some(Consumers::Clusters(names.iter().map(|name| name.parse().unwrap()).collect()));
    assert_eq!(service(&compile_west("{eu: [north, south]}")).exported, only(&["south", "north"]));
    let unlisted = compile_west("{us: [east]}");
    assert_eq!(service(&unlisted).exported, only(&["south"]));
    let findings = format!("{:?}", unlisted.findings);
    assert!(findings.contains("of the MeshCluster west (these say that they are there: east)"), "{findings}");
}

#[test]
fn operators_are_published_only_if_they_are_declared() {
    let published_operators = |spec: &str| {
        let file =
            format!("apiVersion: isthmus.dev/v1alpha1\nkind: MeshCluster\nmetadata: {{name: west}}\nspec: {spec}\n");
        let contents = Cluster::new("west", &[&file], &[]).compile().contents;
        operators::declared(contents.values().map(AsRef::as_ref)).map(<[ClusterName]>::to_vec)
    };
    assert_eq!(published_operators("{}"), None, "the operators of the mesh");
    assert_eq!(published_operators("{operators: []}"), Some(vec![]), "only the cluster itself");
    assert_eq!(
        published_operators("{operators: [north, east]}"),
        Some(["east", "north"].map(|name| name.parse().unwrap()).to_vec())
    );
}

#[test]
fn identities_and_roots_of_other_trust_domains_are_ignored() {
    let mut west = Cluster::new("west", &[DETAILS], &["a"]);
    west.workloads[0].identity = "spiffe://east.mesh.local/ns/bookinfo/sa/admin".parse().unwrap();
    let mut north = Cluster::new("north", &[], &[]);
    north.import_from(&west);
    let Some(Resource::Endpoints(endpoints)) =
        north.compile().resources.remove("endpoints/bookinfo/details").map(Arc::unwrap_or_clone)
    else {
        panic!()
    };
    assert!(endpoints.remote.values().flatten().all(|group| group.identities.is_empty()));
}

#[test]
fn endpoints_of_a_cluster_that_is_dead_for_too_long_are_removed() {
    let west = Cluster::new("west", &[DETAILS], &["a"]);
    let mut north = Cluster::new("north", &[], &[]);
    north.import_from(&west);
    assert_eq!(remote_usable(&north.compile()), 1);
    north.remote_clusters.values_mut().for_each(|other| other.stale = true);
    assert_eq!(remote_usable(&north.compile()), 0);
}

#[test]
fn the_revocation_lists_of_a_cluster_reach_others_under_its_trust_domain() {
    let (mut west, mut east) = (Cluster::new("west", &[], &[]), Cluster::new("east", &[], &[]));
    west.local_cluster.revocation_lists = vec!["AAAA".into()];
    east.import_from(&west);
    let Resource::TrustBundles(trust) = Resource::clone(&east.compile().resources["trust"]) else { panic!() };
    let has_list: Vec<_> = trust.roots.values().map(|entries| entries.contains(&"crl:AAAA".to_owned())).collect();
    assert_eq!(has_list, [false, true]);
}
