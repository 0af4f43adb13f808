//! What a workload's labels select, before and after they change.

use isthmus_mesh::{
    model::{EndpointState, Endpoints, LocalityOrder, LocalitySetting, Subset, TrafficPolicy, WorkloadRules},
    name::HostScope,
};
use isthmus_runtime::feed::Upsert;
use serde_json::{from_value, json};

use super::*;
use crate::snapshot::{
    CatalogBuilder,
    builder::tests::{service, service_name},
    tests::{common, upsert},
};

fn stage(name: &str) -> BTreeMap<String, String> {
    [("stage".into(), name.into())].into()
}

/// Reads the snapshots of one version of the catalog while the workload is blue, green, and blue again.
fn while_relabelled<T>(upserts: Vec<Upsert>, read: impl Fn(Snapshot) -> T) -> [T; 3] {
    let config = json!({"common": common(), "control": "c:1", "namespace": "shop", "service_account": "cart",
        "application": "127.0.0.1", "labels": stage("blue")});
    let config = from_value(config).unwrap();
    let labels = Labels::of(&config);
    let mut view = View::of(&config, &labels);
    let mut builder = CatalogBuilder::default();
    builder.stage(upserts, &[], true);
    let (catalog, mut changes) = builder.publish();
    ["blue", "green", "blue"].map(|name| {
        labels.replace(stage(name));
        read(view.follow(&catalog, &std::mem::take(&mut changes)))
    })
}

fn details_with(policy: TrafficPolicy) -> Upsert {
    let Resource::Service(mut details) = service("details").resource else { panic!("it is a service") };
    details.policy = policy;
    upsert(Resource::Service(details))
}

fn details(snapshot: &Snapshot) -> Arc<ServiceState> {
    snapshot.service(&service_name("details")).unwrap()
}

#[test]
fn another_sidecar_object_applies_in_a_new_generation() {
    let scopes = vec![SidecarScope { selector: stage("green"), registry_only: true, ..SidecarScope::default() }];
    let sidecars = upsert(Resource::Sidecars(Sidecars { namespace: Some("shop".into()), scopes }));
    let seen = while_relabelled(vec![sidecars], |snapshot| (snapshot.generation, snapshot.scope.registry_only));
    assert_eq!(seen, [(1, false), (2, true), (3, false)]);
}

#[test]
fn another_destination_rule_applies_to_a_service_that_is_in_use() {
    let subsets = [("v1".into(), Subset::default())].into();
    let rules =
        WorkloadRules { namespace: "shop".into(), labels: stage("green"), subsets, policy: TrafficPolicy::default() };
    let service = details_with(TrafficPolicy { workloads: vec![rules], ..TrafficPolicy::default() });
    let has_subset = while_relabelled(vec![service], |snapshot| details(&snapshot).priorities(Some("v1")).is_some());
    assert_eq!(has_subset, [false, true, false]);
}

#[test]
fn failover_priority_prefers_the_endpoints_with_the_new_labels() {
    let order = LocalityOrder::Failover { labels: vec!["stage".into()], regions: BTreeMap::new() };
    let mut policy = TrafficPolicy::default();
    policy.load_balancer.locality = Some(Box::new(LocalitySetting { source: "a".into(), order }));
    let endpoint = |name: &str, address: &str| Endpoint {
        id: name.parse().unwrap(),
        address: address.parse().unwrap(),
        locality: common().locality,
        labels: stage(name),
        identity: "spiffe://east.mesh/ns/bookinfo/sa/details".parse().unwrap(),
        weight: 1,
        state: EndpointState::Ready,
        targets: BTreeMap::new(),
        reach: Default::default(),
    };
    let local = vec![endpoint("blue", "10.0.0.1:15006"), endpoint("green", "10.0.0.2:15006")];
    let endpoints = Endpoints { service: service_name("details"), local, remote: BTreeMap::new() };
    let preferred = while_relabelled(vec![details_with(policy), upsert(Resource::Endpoints(endpoints))], |snapshot| {
        details(&snapshot).priorities(None).unwrap().for_scope(HostScope::Cluster).list.priorities()[0]
            .endpoints
            .clone()
    });
    assert_eq!(preferred, [[0], [1], [0]]);
}
