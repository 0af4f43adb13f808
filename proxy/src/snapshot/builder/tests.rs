use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::{
    failover_policy::WhenNothingHealthy,
    model::{
        ALL_CALLERS, CallerRouting, ClusterHealth, Endpoint, Endpoints, Failover, FailoverCluster, FailoverTier, Group,
        ProxyQuotas, RemoteCluster, Resource, Service, TrafficPolicy,
    },
    name::{HostScope, Locality, ServiceName},
};

use super::*;
use crate::snapshot::{
    ServiceState,
    tests::{common, upsert},
};

pub(in crate::snapshot) fn service_name(name: &str) -> ServiceName {
    ServiceName::new("bookinfo", name).unwrap()
}

pub(in crate::snapshot) fn service(name: &str) -> Upsert {
    upsert(Resource::Service(Service {
        name: service_name(name),
        global: false,
        clusterset: true,
        address_index: None,
        clusterset_ip: None,
        cluster_ips: vec![],
        ports: vec![],
        exported: None,
        routes: vec![],
        stream_routes: vec![],
        added_ports: vec![],
        grpc_web_ports: vec![],
        subsets: BTreeMap::new(),
        policy: TrafficPolicy::default(),
    }))
}

pub(in crate::snapshot) fn endpoints(name: &str, clusters: &[&str]) -> Upsert {
    let group = Group {
        zone: "a".into(),
        labels: BTreeMap::new(),
        identities: BTreeSet::new(),
        usable: 2,
        total: 2,
        weight: 2,
    };
    let remote = clusters.iter().map(|cluster| (cluster.parse().unwrap(), vec![group.clone()])).collect();
    upsert(Resource::Endpoints(Endpoints { service: service_name(name), local: vec![], remote }))
}

fn cluster(name: &str, health: ClusterHealth, share: f64) -> Upsert {
    upsert(Resource::Cluster(RemoteCluster {
        name: name.parse().unwrap(),
        region: String::new(),
        trust_domain: format!("{name}.mesh").parse().unwrap(),
        gateways: isthmus_mesh::statement::GatewayAddresses::default(),
        share,
        health,
        rtt_us: 0,
    }))
}

pub(in crate::snapshot) fn failover(name: &str, cluster: &str, share: f64, limit: Option<f64>) -> Upsert {
    let cap = limit.map(|default| ProxyQuotas { per_proxy: BTreeMap::new(), default });
    let members = vec![FailoverCluster { name: cluster.parse().unwrap(), weight: 1.0, proxy_quotas: cap }];
    upsert(Resource::Failover(Failover {
        service: service_name(name),
        tiers: vec![FailoverTier { name: cluster.into(), share, clusters: members }],
        when_nothing_healthy: Some(WhenNothingHealthy::Fail),
    }))
}

/// Builds a snapshot with `details` in west and `ratings` in north, and a failover decision for both.
fn built() -> (Builder, Snapshot) {
    let mut builder = Builder::new(common(), 1);
    let all = vec![
        cluster("west", ClusterHealth::Healthy, 1.0),
        cluster("north", ClusterHealth::Healthy, 1.0),
        service("details"),
        endpoints("details", &["west"]),
        failover("details", "west", 0.2, None),
        service("ratings"),
        endpoints("ratings", &["north"]),
        failover("ratings", "north", 1.0, Some(0.002)),
    ];
    let first = builder.apply(all, &[], true);
    assert_eq!(first.called_services().count(), 0, "no service was called");
    // Requests have used both.
    state(&first, "details");
    state(&first, "ratings");
    (builder, first)
}

fn state(snapshot: &Snapshot, name: &str) -> Arc<ServiceState> {
    snapshot.service(&service_name(name)).unwrap()
}

/// Returns true for each of (`details`, `ratings`) that two snapshots share.
fn unchanged(a: &Snapshot, b: &Snapshot) -> (bool, bool) {
    let same = |name| Arc::ptr_eq(&state(a, name), &state(b, name));
    (same("details"), same("ratings"))
}

fn shares(state: &ServiceState) -> Vec<(String, f64)> {
    let priorities = state.priorities(None).unwrap().for_scope(HostScope::ClusterSet);
    priorities.list.priorities().iter().map(|priority| (priority.scope.to_string(), priority.share)).collect()
}

#[test]
fn a_failover_decision_rebuilds_only_its_service() {
    let (mut builder, first) = built();
    let next = builder.apply(vec![failover("details", "west", 0.4, None)], &[], false);
    assert_eq!(unchanged(&first, &next), (false, true));
    assert_eq!(shares(&state(&next, "details")), [("cluster west".to_owned(), 0.4)]);
    let (by_host, _) = next.service_by_host("details.bookinfo.svc.clusterset.local").unwrap();
    assert!(Arc::ptr_eq(&by_host, &state(&next, "details")), "both by name and by host");
    assert_eq!(first.generation, next.generation, "no listener and no name changed");
    let again = builder.apply(vec![failover("details", "west", 0.4, None)], &[], false);
    assert_eq!(unchanged(&next, &again), (true, true), "a repeated update changes nothing");
}

#[test]
fn a_change_of_cluster_health_rebuilds_the_services_with_endpoints_there() {
    let (mut builder, first) = built();
    let ramp = builder.apply(vec![cluster("north", ClusterHealth::Healthy, 0.3)], &[], false);
    assert_eq!(unchanged(&first, &ramp), (true, true), "shares come with the services");
    let before = ["details", "ratings"].map(|name| (name, state(&ramp, name)));
    let blind = builder.apply(vec![cluster("north", ClusterHealth::ControlUnreachable, 0.3)], &[], false);
    assert_eq!(before.map(|(name, old)| Arc::ptr_eq(&old, &state(&blind, name))), [true, false]);
    let gone = builder.apply(vec![], &["cluster/north".into()], false);
    assert_eq!(shares(&state(&gone, "ratings")), []);
}

#[test]
fn without_a_failover_decision_no_remote_cluster_is_used_and_a_removed_service_has_no_host() {
    let (mut builder, _) = built();
    let next = builder.apply(vec![], &["failover/bookinfo/details".into(), "service/bookinfo/ratings".into()], false);
    assert_eq!(shares(&state(&next, "details")), []);
    assert!(next.service_by_host("ratings.bookinfo.svc.clusterset.local").is_none());
    assert!(next.service_by_host("ratings.bookinfo.svc.cluster.local").is_none());
    assert!(next.service(&service_name("ratings")).is_none());
}

#[test]
fn an_exhausted_rate_limit_stays_exhausted_in_the_next_snapshot() {
    let (mut builder, first) = built();
    let start_attempt = |snapshot: &Snapshot| {
        let state = state(snapshot, "ratings");
        let priorities = state.priorities(None).unwrap().for_scope(HostScope::ClusterSet);
        priorities.get(0).unwrap().1.start_attempt(0).map(drop)
    };
    assert_eq!(start_attempt(&first), Ok(()));
    let next = builder.apply(vec![failover("ratings", "north", 0.9, Some(0.001))], &[], false);
    assert_eq!((unchanged(&first, &next), start_attempt(&next)), ((true, false), Err(0.001)));
    let counts: Vec<_> = state(&next, "ratings")
        .upstream_clusters
        .iter()
        .filter_map(|upstream_cluster| upstream_cluster.take_counts())
        .collect();
    assert_eq!(
        counts.iter().map(|upstream_cluster| (upstream_cluster.demand, upstream_cluster.limited)).collect::<Vec<_>>(),
        [(2, 1)]
    );
    let free = builder.apply(vec![failover("ratings", "north", 0.9, None)], &[], false);
    assert_eq!(start_attempt(&free), Ok(()));
}

/// Returns a local endpoint in a zone.
fn local(name: &str, zone: &str) -> Endpoint {
    Endpoint {
        id: format!("{name}-{zone}").parse().unwrap(),
        address: "10.0.0.1:15006".parse().unwrap(),
        locality: Locality { region: "r".into(), zone: zone.into() },
        labels: BTreeMap::new(),
        identity: "spiffe://local.mesh.test/ns/bookinfo/sa/details".parse().unwrap(),
        weight: 1,
        state: isthmus_mesh::model::EndpointState::Ready,
        targets: BTreeMap::new(),
        reach: Default::default(),
    }
}

#[test]
fn the_sidecars_locality_comes_from_its_node_and_else_from_its_configuration() {
    let mut builder = Builder::new(common(), 1);
    let endpoints = Endpoints {
        service: service_name("details"),
        local: vec![local("details", "a"), local("details", "b")],
        remote: BTreeMap::new(),
    };
    let scopes = |snapshot: &Snapshot| -> Vec<String> {
        shares(&state(snapshot, "details")).into_iter().map(|(scope, _)| scope).collect()
    };
    let first = builder.apply(vec![service("details"), upsert(Resource::Endpoints(endpoints))], &[], true);
    assert_eq!(scopes(&first).len(), 1, "without a zone: {:?}", scopes(&first));
    let locality = Locality { region: "r".into(), zone: "a".into() };
    let node = isthmus_mesh::model::Node { name: "n1".into(), locality };
    let at_node = builder.apply(vec![upsert(Resource::Node(node))], &[], false);
    assert_eq!(scopes(&at_node)[0], "same zone");
    assert_eq!(scopes(&at_node).len(), 2, "{:?}", scopes(&at_node));
    let gone = builder.apply(vec![], &["node/n1".to_owned()], false);
    assert_eq!(scopes(&gone), scopes(&first));
}

#[test]
fn the_state_of_a_service_is_built_by_its_first_request_and_dropped_when_unused() {
    let (builder, snapshot) = built();
    let is_built = || snapshot.called_services().map(|state| state.service.name.clone()).collect::<Vec<_>>();
    let open_request = state(&snapshot, "details");
    for _ in 0..20 {
        builder.release_unused();
    }
    assert_eq!(is_built(), [service_name("details")], "a request uses it");
    drop(open_request);
    state(&snapshot, "details");
    builder.release_unused();
    assert_eq!(is_built().len(), 1, "it was used lately");
    for _ in 0..20 {
        builder.release_unused();
    }
    assert_eq!(is_built(), []);
    assert_eq!(shares(&state(&snapshot, "details")), [("cluster west".to_owned(), 0.2)]);
}

#[test]
fn a_service_counts_as_called_although_unused_ones_were_released_during_its_first_request() {
    let mut builder = Builder::new(common(), 1);
    let snapshot = builder.apply(vec![service("details"), endpoints("details", &["west"])], &[], true);
    let retained = snapshot.context.retained(&service_name("details"));
    std::thread::scope(|scope| {
        let _stops_the_build = retained.lock();
        scope.spawn(|| state(&snapshot, "details"));
        // The list of called services, this test and the request each have a reference.
        while std::sync::Arc::strong_count(&retained) < 3 {
            std::thread::yield_now();
        }
        builder.release_unused();
    });
    assert_eq!(snapshot.called_services().count(), 1);
}

#[test]
fn a_service_that_was_not_called_follows_all_changes_too() {
    let mut builder = Builder::new(common(), 1);
    let failover = || failover("details", "west", 0.2, None);
    builder.apply(vec![service("details"), endpoints("details", &["west"]), failover()], &[], true);
    let next = builder.apply(vec![cluster("west", ClusterHealth::Healthy, 1.0)], &[], false);
    assert_eq!(shares(&state(&next, "details")), [("cluster west".to_owned(), 0.2)]);
    let keys: Vec<_> = next.resources().into_keys().collect();
    assert_eq!(
        keys,
        ["cluster/west", "endpoints/bookinfo/details", "failover/bookinfo/details", "service/bookinfo/details"]
    );
}

#[test]
fn a_hidden_service_cannot_be_called_or_routed_to_and_is_still_served() {
    let name = service_name("details");
    let host = name.cluster_host();
    let exported_to = |namespace: &str| {
        let routing = CallerRouting::new(ALL_CALLERS, name.clone(), Default::default());
        Resource::CallerRouting(CallerRouting { export_to: Some([namespace.to_owned()].into()), ..routing })
    };
    let is_known = |snapshot: &Snapshot| {
        assert!(snapshot.service(&name).is_some(), "inbound connections need the service");
        [
            snapshot.callable(&name, 80).is_some(),
            snapshot.callable_host(&host, 80).is_some(),
            snapshot.routable(&name).is_some(),
        ]
    };
    let mut builder = Builder::new(common(), 1).in_namespace("shop");
    let hidden = builder.apply(vec![service("details"), upsert(exported_to("bank"))], &[], true);
    assert_eq!(is_known(&hidden), [false; 3]);
    assert!(hidden.why_unknown(&host).contains("add shop to its networking.istio.io/exportTo"));
    assert_eq!(is_known(&builder.apply(vec![endpoints("details", &["west"])], &[], false)), [false; 3]);
    assert_eq!(is_known(&builder.apply(vec![upsert(exported_to("shop"))], &[], false)), [true; 3]);
    assert_eq!(is_known(&builder.apply(vec![upsert(exported_to("bank"))], &[], false)), [false; 3]);
    assert_eq!(is_known(&builder.apply(vec![], &[exported_to("bank").key()], false)), [true; 3]);
}

#[test]
fn callers_use_the_routing_for_their_own_namespace() {
    let subsets = BTreeMap::from([("v1".to_owned(), isthmus_mesh::model::Subset::default())]);
    let routing = |namespace: &str| {
        let (routes, policy) = Default::default();
        let (namespace, service) = (namespace.to_owned(), service_name("details"));
        Resource::CallerRouting(CallerRouting {
            namespace,
            service,
            routes,
            subsets: subsets.clone(),
            policy,
            complete: None,
            export_to: None,
        })
    };
    let mut builder = Builder::new(common(), 1).in_namespace("shop");
    let has_subset = |snapshot: Snapshot| state(&snapshot, "details").priorities(Some("v1")).is_some();
    assert!(!has_subset(builder.apply(vec![service("details"), upsert(routing("bank"))], &[], true)));
    assert!(has_subset(builder.apply(vec![upsert(routing("shop"))], &[], false)));
    assert!(!has_subset(builder.apply(vec![], &[routing("shop").key()], false)));
}
