//! What the fields of a Service and the state of its pods mean for clients, and the resources of single pods.

use isthmus_config::compile::{Compilation, Compiled, finding::Kind};
use isthmus_mesh::{
    model::{Algorithm, CapturedPorts, EndpointState, HashKey, Resource, TrafficPolicy},
    name::Locality,
    request::priority::{Inputs, PriorityList, locality::NODE_LABEL},
};

use crate::compile::{
    destination_rules::{rule, seen_from},
    support::{Cluster, DETAILS, workload},
};

/// Returns a cluster whose Service has a further field, and a pod on each of the nodes `n0` and `n1`.
fn cluster(field: &str) -> Cluster {
    let service = DETAILS.replace("  selector:", &format!("  {field}\n  selector:"));
    let mut cluster = Cluster::new("east", &[&service], &["a", "a"]);
    for (index, workload) in cluster.workloads.iter_mut().enumerate() {
        workload.labels.insert(NODE_LABEL.into(), format!("n{index}"));
    }
    cluster
}

fn policy(cluster: &Cluster) -> TrafficPolicy {
    seen_from(&cluster.compile(), "shop").policy
}

/// Returns the indexes of the endpoints that a client on a node may use.
fn used_from(cluster: &Cluster, node: &str) -> Vec<usize> {
    let compiled = cluster.compile();
    let Resource::Endpoints(endpoints) = &*compiled.resources["endpoints/bookinfo/details"] else { panic!() };
    let inputs = Inputs {
        client: "curl",
        local_cluster: &cluster.local_cluster.cluster,
        locality: &Locality::default(),
        endpoints,
        failover: None,
        remote_clusters: &Default::default(),
        labels: &Default::default(),
        allow_remote: true,
    };
    let list = PriorityList::with_policy(&inputs, &policy(cluster), &[(NODE_LABEL.into(), node.into())].into());
    list.priorities().iter().flat_map(|priority| priority.endpoints.clone()).collect()
}

fn keys<'a>(compiled: &'a Compiled, prefix: &'a str) -> Vec<&'a str> {
    compiled.resources.with_prefix(prefix).map(|(key, _)| &**key).collect()
}

#[test]
fn a_client_of_a_node_local_service_uses_the_pod_on_its_node_or_none() {
    assert_eq!(used_from(&cluster("internalTrafficPolicy: Cluster"), "n1"), [0, 1]);
    let mut local = cluster("internalTrafficPolicy: Local");
    assert_eq!(["n1", "n2", ""].map(|node| used_from(&local, node)), [vec![1], vec![], vec![0, 1]]);
    assert!(policy(&local).is_as_kube_proxy());
    local.add_file(&rule("bookinfo/details", "trafficPolicy: {loadBalancer: {simple: ROUND_ROBIN}}"));
    assert_eq!(used_from(&local, "n1"), [1]);
    assert!(!policy(&local).is_as_kube_proxy());
    local.workloads[1].state = EndpointState::Unready;
    assert!(used_from(&local, "n1").is_empty());
    local.workloads[1].state = EndpointState::Terminating;
    assert_eq!(used_from(&local, "n1"), [1]);
}

#[test]
fn session_affinity_hashes_the_client_unless_a_rule_has_a_hash_of_its_own() {
    let key = |balancer: &str| {
        let mut cluster = cluster("sessionAffinity: ClientIP");
        cluster.add_file(&rule("bookinfo/details", &format!("trafficPolicy: {{loadBalancer: {balancer}}}")));
        let Algorithm::Hash(hash) = policy(&cluster).load_balancer.algorithm else { panic!("it does not hash") };
        hash.key
    };
    assert_eq!(key("{simple: RANDOM}"), HashKey::SourceAddress);
    assert_eq!(key("{consistentHash: {httpHeaderName: user}}"), HashKey::Header("user".into()));
    let alone = policy(&cluster("sessionAffinity: ClientIP"));
    assert!(alone.load_balancer.session_affinity && alone.is_as_kube_proxy());
    assert_eq!(policy(&cluster("sessionAffinity: None")), TrafficPolicy::default());
}

#[test]
fn a_timeout_of_the_affinity_is_reported_unless_it_is_the_default() {
    let findings = |seconds: u32| {
        let fields =
            format!("sessionAffinity: ClientIP\n  sessionAffinityConfig: {{clientIP: {{timeoutSeconds: {seconds}}}}}");
        Vec::from_iter(cluster(&fields).compile().findings.iter().map(|finding| finding.kind))
    };
    assert_eq!([10_800, 60].map(findings), [vec![], vec![Kind::Unsupported]]);
}

#[test]
fn terminating_endpoints_are_listed_while_there_are_any() {
    let mut cluster = cluster("");
    cluster.workloads[0].state = EndpointState::Terminating;
    let first = cluster.compile_next(Compilation::default());
    let Resource::TerminatingEndpoints(listed) = &*first.compiled.resources["terminating/bookinfo/details"] else {
        panic!()
    };
    assert_eq!(listed.ids, [cluster.workloads[0].id.clone()].into());
    cluster.workloads.remove(0);
    assert!(keys(&cluster.compile_next(first).compiled, "terminating/").is_empty());
}

#[test]
fn each_pod_whose_sidecar_names_its_ports_has_a_resource_also_without_a_service() {
    let mut cluster = Cluster::new("east", &[], &["a"]);
    let mut compilation = Compilation::default();
    for count in [2, 3, 1, 100, 99, 2, 0] {
        cluster.workloads.truncate(1);
        cluster.workloads.extend((1..=count).map(|index| isthmus_config::compile::Workload {
            captured_ports: Some(CapturedPorts::AllExcept([].into())),
            ..workload("east", index, "a")
        }));
        compilation = cluster.compile_next(compilation);
        assert_eq!(keys(&compilation.compiled, "workload/bookinfo/").len(), count);
        assert_eq!(compilation.compiled.resources, cluster.compile().resources);
    }
}
