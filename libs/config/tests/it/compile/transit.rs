//! The clusters that must not give transit to the connections to a service.

use std::sync::Arc;

use isthmus_config::compile::{Compilation, Compiled};
use isthmus_mesh::{model::Resource, statement::Content};

use crate::compile::support::{Cluster, DETAILS, POLICY};

fn excluded(compiled: &Compiled) -> Option<Vec<&str>> {
    match compiled.resources.get("transit/bookinfo/details")?.as_ref() {
        Resource::TransitExclusion(exclusion) => Some(exclusion.clusters.iter().map(|name| name.as_str()).collect()),
        other => panic!("{other:?}"),
    }
}

fn in_region(name: &str, region: &str, files: &[&str]) -> Cluster {
    let mut cluster = Cluster::new(name, files, &["a"]);
    cluster.local_cluster.region = region.into();
    cluster
}

#[test]
fn exclusions_follow_policies_members_and_regions() {
    let mut east = in_region("east", "us", &[]);
    east.import_from(&in_region("north", "us", &[DETAILS]));
    east.import_from(&in_region("west", "us", &[]));
    let mut compilation = Compilation::default();
    let mut expect = |east: &Cluster, clusters: Option<Vec<&str>>| {
        compilation = east.compile_next(std::mem::take(&mut compilation));
        assert_eq!(excluded(&compilation.compiled), clusters);
    };
    expect(&east, None);
    east.set_file("policy", &POLICY.replace("[west]", "[west, east, mars]"));
    expect(&east, Some(vec!["west"]));
    east.set_file("policy", &POLICY.replace("never: [west]", "regions: ['@SameAsImporter@']"));
    expect(&east, Some(vec![]));
    east.import_from(&in_region("paris", "eu", &[]));
    expect(&east, Some(vec!["paris"]));
    east.import_from(&in_region("west", "", &[]));
    expect(&east, Some(vec!["paris", "west"]));
    east.local_cluster.region = "eu".into();
    expect(&east, Some(vec!["north", "west"]));
    east.remote_clusters.retain(|name, _| name.as_str() != "west");
    expect(&east, Some(vec!["north"]));
    east.set_file("policy", "");
    expect(&east, None);
    east.set_file("policy", POLICY);
    east.import_from(&in_region("north", "us", &[]));
    expect(&east, None);
}

#[test]
fn the_constraints_of_an_operator_count_and_its_limit_on_burn_rates_is_none() {
    let compile = |spec: &str| {
        let operator = Cluster::new("operator", &[&POLICY.replace("constraints: {never: [west]}", spec)], &[]);
        let mut east = Cluster::new("east", &[], &[]);
        east.import_from(&Cluster::new("north", &[DETAILS], &["a"]));
        east.import_from(&Cluster::new("west", &[], &[]));
        east.import_from(&operator);
        let name = operator.local_cluster.cluster.clone();
        // In a statement, the limit is encoded as an entry of `constraints.never`.
        let received = |content: &Arc<Content>| -> Arc<Content> {
            Arc::new(serde_json::from_slice(&serde_json::to_vec(&**content).unwrap()).unwrap())
        };
        east.remote_clusters.get_mut(&name).unwrap().contents =
            Arc::new(operator.compile().contents.values().map(received).collect());
        east.operators.push(name);
        east.compile()
    };
    let limit = "leave: {burnRate: {above: 10}}";
    assert_eq!(excluded(&compile(limit)), None);
    assert_eq!(excluded(&compile(&format!("{limit}, constraints: {{never: [west]}}"))), Some(vec!["west"]));
}
