//! Where a client in `region1/zone1` sends its requests under a locality setting. Each region is a cluster.

use std::collections::BTreeMap;

use isthmus_config::compile::Compiled;
use isthmus_mesh::{
    failover::tiers::Tier,
    model::{EndpointState, Failover, FailoverCluster, FailoverTier, Resource},
    name::Locality,
    request::priority::{Inputs, PriorityList, Scope, health_share, locality::NODE_LABEL},
};

use crate::compile::{
    destination_rules::{rule, seen_from},
    support::{Cluster, DETAILS, POLICY},
};

const FAILOVER: &str = "failover: [{from: region1, to: region3}]";
const DISTRIBUTE: &str =
    "distribute: [{from: region1/zone1/*, to: {region1/zone1/*: 70, region1/zone2/*: 20, region3/zone4/*: 10}}]";

/// Returns the client's cluster. Each zone has one endpoint, which is unready if the zone is `down`.
fn mesh(files: &[&str], down: &[&str]) -> Cluster {
    let cluster = |name, zones: &[&str]| {
        let mut cluster = Cluster::new(name, &[DETAILS], zones);
        let workloads = cluster.workloads.iter_mut().filter(|one| down.contains(&one.locality.zone.as_str()));
        workloads.for_each(|workload| workload.state = EndpointState::Unready);
        cluster
    };
    let mut own = cluster("region1", &["zone1", "zone2"]);
    own.local_cluster.zones = vec!["zone1".into()];
    own.import_from(&cluster("region2", &["zone3"]));
    own.import_from(&cluster("region3", &["zone4", "zone5"]));
    files.iter().for_each(|file| own.add_file(file));
    own
}

fn setting(fields: &str) -> String {
    rule("bookinfo/near", &format!("trafficPolicy: {{loadBalancer: {{localityLbSetting: {{{fields}}}}}}}"))
}

/// Returns control's decision while it lets these parts of the requests through to the three clusters.
fn decision(compiled: &Compiled, admitted: [f64; 3]) -> Failover {
    let (service, failover) = compiled.failover.iter().next().unwrap();
    let tier = |tier: &Tier| {
        let cluster = &tier.clusters[0];
        let number: usize = cluster.name.as_str().trim_start_matches("region").parse().unwrap();
        let share = admitted[number - 1] * health_share(cluster.healthy, cluster.total);
        let clusters = vec![FailoverCluster { name: cluster.name.clone(), weight: share, proxy_quotas: None }];
        FailoverTier { name: tier.name.clone(), share, clusters }
    };
    Failover {
        service: service.clone(),
        tiers: failover.tier_list.tiers.iter().map(tier).collect(),
        when_nothing_healthy: None,
    }
}

fn priorities(compiled: &Compiled, admitted: [f64; 3], subset: &[(&str, &str)]) -> PriorityList {
    let Resource::Endpoints(endpoints) = &*compiled.resources["endpoints/bookinfo/details"] else { panic!() };
    let remote = compiled.resources.values().filter_map(|resource| match &**resource {
        Resource::Cluster(cluster) => Some((cluster.name.clone(), cluster.clone())),
        _ => None,
    });
    let inputs = Inputs {
        client: "curl",
        local_cluster: &"region1".parse().unwrap(),
        locality: &Locality { region: "region1".into(), zone: "zone1".into() },
        endpoints,
        failover: Some(&decision(compiled, admitted)),
        remote_clusters: &remote.collect(),
        labels: &subset.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect(),
        allow_remote: true,
    };
    PriorityList::with_policy(&inputs, &seen_from(compiled, "shop").policy, &[(NODE_LABEL.into(), "n1".into())].into())
}

/// Describes the priorities that get requests, with their percentages.
fn describe(list: &PriorityList) -> String {
    let used = list.priorities().iter().enumerate().filter(|(index, _)| list.traffic(*index) > 0.001);
    let parts = used.map(|(index, priority)| {
        let name = match (&priority.scope, &priority.selector) {
            (_, Some(selector)) if !selector.zone.is_empty() => selector.zone.clone(),
            (Scope::Remote(cluster), _) => cluster.to_string(),
            _ => priority.endpoints.iter().map(|index| format!("zone{}", index + 1)).collect::<Vec<_>>().join("+"),
        };
        format!("{name} {:.0}", list.traffic(index) * 100.0)
    });
    parts.collect::<Vec<_>>().join(", ")
}

fn traffic(files: &[&str], down: &[&str]) -> String {
    describe(&priorities(&mesh(files, down).compile(), [1.0; 3], &[]))
}

#[test]
fn requests_fail_over_to_the_region_then_to_the_named_one_then_to_the_rest() {
    let zones = ["zone1", "zone2", "zone4", "zone5"];
    let steps = [0, 1, 2, 4].map(|down| traffic(&[&setting(FAILOVER)], &zones[..down]));
    assert_eq!(steps, ["zone1 100", "zone2 100", "region3 100", "region2 100"]);
}

#[test]
fn percentages_reach_single_zones_of_other_clusters_and_no_unlisted_one() {
    let rule = setting(DISTRIBUTE);
    assert_eq!(traffic(&[&rule], &[]), "zone1 70, zone2 20, zone4 10");
    assert_eq!(traffic(&[&rule], &["zone1"]), "zone2 67, zone4 33");
    assert_eq!(traffic(&[&rule], &["zone1", "zone2", "zone4"]), "");
    assert_eq!(traffic(&[&setting("enabled: false")], &[]), "zone1+zone2 40, region2 20, region3 40");
}

#[test]
fn labels_of_the_topology_order_endpoints_and_select_subsets() {
    let rule = setting("failoverPriority: [topology.istio.io/cluster=region3, topology.kubernetes.io/zone=zone5]");
    assert_eq!([traffic(&[&rule], &[]), traffic(&[&rule], &["zone5"])], ["zone5 100", "zone4 100"]);
    let subset = priorities(&mesh(&[], &[]).compile(), [1.0; 3], &[("topology.istio.io/cluster", "region2")]);
    assert_eq!(describe(&subset), "region2 100");
    assert_eq!(subset.priorities()[0].selector.as_ref().unwrap().labels, BTreeMap::new());
}

#[test]
fn keys_stay_in_their_cluster_when_distances_change() {
    let rule = setting("enabled: false").replace("localityLb", "consistentHash: {useSourceIp: true}, localityLb");
    let [before, after] = [[10_000, 90_000], [90_000, 10_000]].map(|round_trips| {
        let mut cluster = mesh(&[&rule], &[]);
        cluster.remote_clusters.values_mut().zip(round_trips).for_each(|(remote, rtt_us)| remote.rtt_us = rtt_us);
        describe(&priorities(&cluster.compile(), [1.0; 3], &[]))
    });
    assert_eq!(before, after);
}

#[test]
fn a_failover_policy_comes_first_and_the_status_says_what_decides() {
    let (rule, never) = (setting(DISTRIBUTE), POLICY.replace("west", "region3"));
    let tiers = POLICY.replace("constraints: {never: [west]}", "tiers: [{name: nearest, clusters: [region2]}]");
    assert_eq!(traffic(&[&rule, &never], &[]), "zone1 78, zone2 22");
    assert_eq!(traffic(&[&rule, &tiers], &[]), "region2 100");
    assert_eq!(traffic(&[&rule, &tiers], &["zone3"]), "zone1 70, zone2 20, zone4 10");
    let status = |files: &[&str]| {
        let compiled = mesh(files, &[]).compile();
        compiled.failover.values().next().unwrap().locality.as_ref().unwrap().explain(&decision(&compiled, [1.0; 3]))
    };
    let decides = "localityLbSetting of DestinationRule bookinfo/near decides between clusters and zones";
    assert_eq!(status(&[&rule]), [decides, "from region1/zone1: region1 90 %, region3 10 %"]);
    assert!(status(&[&rule, &tiers])[0].starts_with("the failover policy or a pin decides on region2;"));
}

#[test]
fn no_request_is_lost_and_no_cluster_gets_more_than_control_lets_through() {
    let mut random = fastrand::Rng::with_seed(3);
    for fields in [FAILOVER, DISTRIBUTE, "enabled: false"] {
        let compiled = mesh(&[&setting(fields)], &[]).compile();
        let locality = compiled.failover.values().next().unwrap().locality.clone().unwrap();
        for _ in 0..100 {
            let mut admitted = [(); 3].map(|()| f64::from(random.u8(..=4)) / 4.0);
            admitted[2 * random.usize(..2)] = 1.0;
            let split = locality.traffic_split(&decision(&compiled, admitted));
            assert!((split.values().sum::<f64>() - 1.0).abs() < 1e-6);
            for (name, admitted) in ["region1", "region2", "region3"].into_iter().zip(admitted) {
                assert!(split.iter().all(|(own, part)| own.as_str() != name || *part < admitted + 1e-6), "{split:?}");
            }
        }
    }
}

#[test]
fn a_service_or_its_namespace_keeps_requests_on_the_node_unless_a_rule_says_otherwise() {
    let service = DETAILS.replace("spec:", "spec:\n  trafficDistribution: PreferSameNode");
    let namespace = "{apiVersion: v1, kind: Namespace, metadata: {name: bookinfo, \
                     annotations: {networking.istio.io/traffic-distribution: PreferSameNode}}}";
    for (service, other, first) in
        [(&*service, "", &[1][..]), (DETAILS, namespace, &[1]), (&service, &setting(""), &[0, 1])]
    {
        let mut cluster = Cluster::new("region1", &[service, other], &["zone1", "zone1"]);
        cluster.workloads[1].labels.insert(NODE_LABEL.into(), "n1".into());
        assert_eq!(priorities(&cluster.compile(), [1.0; 3], &[]).priorities()[0].endpoints, first);
    }
}

#[test]
fn a_region_that_no_cluster_has_is_reported() {
    for (fields, count) in [
        ("failover: [{from: region1, to: mars}]", 1),
        ("distribute: [{from: '*', to: {mars/a/*: 30, mars/b/*: 30, region2/*: 40}}]", 1),
        ("enabled: false, failover: [{from: region1, to: mars}]", 0),
        (DISTRIBUTE, 0),
    ] {
        let compiled = mesh(&[&setting(fields)], &[]).compile();
        let found = compiled.findings.iter().filter(|finding| finding.reason.contains("is in the region"));
        assert_eq!(found.count(), count, "{fields}");
    }
}
