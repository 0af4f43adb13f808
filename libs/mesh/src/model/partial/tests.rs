use std::collections::BTreeMap;

use super::*;
use crate::model::{
    ClusterHealth, Endpoint, EndpointState, FailoverCluster, FailoverTier, Group, RemoteCluster, TransitExclusion,
};

fn service() -> ServiceName {
    ServiceName::new("shop", "cart").unwrap()
}

fn endpoints(local: &[&str], remote: &[&str]) -> Resource {
    let endpoint = |id: &&str| Endpoint {
        id: id.parse().unwrap(),
        address: "10.1.0.1:15006".parse().unwrap(),
        locality: crate::name::Locality::default(),
        labels: BTreeMap::new(),
        identity: "spiffe://east.mesh.test/ns/shop/sa/cart".parse().unwrap(),
        weight: 1,
        state: EndpointState::Ready,
        targets: BTreeMap::new(),
        reach: Default::default(),
    };
    let group = Group {
        zone: "a".into(),
        labels: BTreeMap::new(),
        identities: ["spiffe://west.mesh.test/ns/shop/sa/cart".parse().unwrap()].into(),
        usable: 2,
        total: 2,
        weight: 2,
    };
    Resource::Endpoints(Endpoints {
        service: service(),
        local: local.iter().map(endpoint).collect(),
        remote: remote.iter().map(|name| (name.parse().unwrap(), vec![group.clone()])).collect(),
    })
}

fn failover(clusters: &[&str]) -> Resource {
    let member = |name: &&str| FailoverCluster { name: name.parse().unwrap(), weight: 1.0, proxy_quotas: None };
    let members = clusters.iter().map(member).collect();
    let tiers = vec![FailoverTier { name: "first".into(), share: 1.0, clusters: members }];
    Resource::Failover(Failover { service: service(), tiers, when_nothing_healthy: None })
}

fn cluster() -> Resource {
    let name: crate::name::ClusterName = "west".parse().unwrap();
    Resource::Cluster(RemoteCluster {
        trust_domain: name.trust_domain(&"mesh.test".parse().unwrap()),
        name,
        region: "r".into(),
        gateways: crate::statement::GatewayAddresses::default(),
        share: 1.0,
        health: ClusterHealth::Healthy,
        rtt_us: 1,
    })
}

fn trust(domains: &[(&str, &str)]) -> Resource {
    let roots = domains.iter().map(|(domain, root)| (domain.parse().unwrap(), vec![(*root).to_owned()]));
    Resource::TrustBundles(TrustBundles { roots: roots.collect() })
}

fn merged(had: &[Resource], upserts: Vec<Resource>, removals: &[&str]) -> (Vec<Resource>, Vec<String>) {
    let had: BTreeMap<_, _> = had.iter().map(|resource| (resource.key(), resource)).collect();
    merge_partial(|key| had.get(key).copied(), upserts, removals.iter().map(|key| (*key).to_owned()).collect())
}

#[test]
fn a_partial_update_replaces_only_the_local_part() {
    let had = [endpoints(&["a"], &["west"]), failover(&["east", "west"]), trust(&[("east.t", "1"), ("west.t", "2")])];
    let (upserts, removals) =
        merged(&had, vec![endpoints(&["b"], &[]), failover(&["east"]), trust(&[("east.t", "3")])], &[]);
    let wanted =
        [endpoints(&["b"], &["west"]), failover(&["east", "west"]), trust(&[("east.t", "3"), ("west.t", "2")])];
    assert_eq!((upserts, removals), (wanted.into(), vec![]));
}

#[test]
fn a_partial_update_removes_nothing_of_remote_clusters() {
    let had = [cluster(), endpoints(&[], &["west"]), failover(&["west"])];
    let (upserts, removals) =
        merged(&had, vec![], &["cluster/west", "endpoints/shop/cart", "failover/shop/cart", "node/n1"]);
    assert_eq!((upserts, removals), (vec![endpoints(&[], &["west"])], vec!["node/n1".to_owned()]));
}

#[test]
fn a_partial_update_allows_no_transit_that_was_ruled_out() {
    let exclusion = |clusters: &[&str]| {
        let clusters = clusters.iter().map(|name| name.parse().unwrap()).collect();
        Resource::TransitExclusion(TransitExclusion { service: service(), clusters })
    };
    let had = [exclusion(&["west"])];
    assert_eq!(merged(&had, vec![exclusion(&[])], &[]), (had.to_vec(), vec![]));
    assert_eq!(merged(&had, vec![], &["transit/shop/cart"]), (vec![], vec![]));
}

#[test]
fn a_partial_update_keeps_the_canary_weights_of_other_clusters() {
    let splits = |local: usize, remote: &[&str]| {
        let split = crate::split::Split { ports: [80].into(), parts: vec![] };
        let remote = remote.iter().map(|name| (name.parse().unwrap(), vec![split.clone()])).collect();
        Resource::Splits(Splits { service: service(), local: vec![split; local], remote })
    };
    let had = [splits(1, &["west"])];
    assert_eq!(merged(&had, vec![splits(2, &[])], &[]), (vec![splits(2, &["west"])], vec![]));
    assert_eq!(merged(&had, vec![], &["split/shop/cart"]), (vec![splits(0, &["west"])], vec![]));
    assert_eq!(merged(&[splits(1, &[])], vec![], &["split/shop/cart"]).1, ["split/shop/cart"]);
}

#[test]
fn a_partial_update_keeps_the_routing_of_a_service_that_only_other_clusters_have() {
    let routing = Resource::CallerRouting(crate::model::CallerRouting::new("*", service(), Default::default()));
    let removals = |endpoints| merged(&[routing.clone(), endpoints], vec![], &[&routing.key()]).1;
    assert!(removals(endpoints(&[], &["west"])).is_empty());
    assert_eq!(removals(endpoints(&["a"], &["west"])), [routing.key()]);
}

#[test]
fn purely_local_resources_can_be_removed() {
    let keys = ["endpoints/shop/cart", "failover/shop/cart"];
    let (upserts, removals) = merged(&[endpoints(&["a"], &[]), failover(&["east"])], vec![], &keys);
    assert_eq!((upserts, removals), (vec![], keys.map(str::to_owned).into()));
}

#[test]
fn a_receiver_without_resources_accepts_all() {
    let all = vec![endpoints(&["a"], &[]), failover(&["east"]), trust(&[("east.t", "1")])];
    assert_eq!(merged(&[], all.clone(), &[]), (all, vec![]));
}
