//! How DestinationRules merge, and what is reported on them.

use isthmus_config::{
    compile::{Compiled, finding::Kind},
    resource::parse_documents,
};
use isthmus_mesh::model::{Algorithm, Service, TrafficPolicy};

use crate::compile::support::{Cluster, DETAILS, finding_fields, service};

/// Returns a rule for details with the name `namespace/name`.
pub fn rule(name: &str, fields: &str) -> String {
    let (namespace, name) = name.split_once('/').unwrap();
    format!(
        "{{apiVersion: networking.istio.io/v1, kind: DestinationRule, metadata: {{name: {name}, namespace: {namespace}}}, \
         spec: {{host: details.bookinfo.svc.cluster.local, {fields}}}}}"
    )
}

fn compile(rules: &[String]) -> Compiled {
    let mut cluster = Cluster::new("west", &[DETAILS], &["a"]);
    rules.iter().for_each(|rule| cluster.add_file(rule));
    cluster.compile()
}

pub fn seen_from(compiled: &Compiled, namespace: &str) -> Service {
    compiled.service_for(namespace, &"bookinfo/details".parse().unwrap()).unwrap()
}

fn timeout(seconds: u64) -> String {
    format!("trafficPolicy: {{connectionPool: {{tcp: {{connectTimeout: {seconds}s}}}}}}")
}

#[test]
fn the_first_of_two_policies_counts_whole_and_both_rules_say_so() {
    let first = "trafficPolicy: {outlierDetection: {consecutive5xxErrors: 3}}";
    let second = "trafficPolicy: {outlierDetection: {baseEjectionTime: 5m}}, subsets: [{name: v1}]";
    let compiled = compile(&[rule("bookinfo/breaker", first), rule("bookinfo/slow-start", second)]);
    let Service { policy, subsets, .. } = seen_from(&compiled, "shop");
    let outlier = policy.outlier_detection;
    assert_eq!((outlier.consecutive_errors, outlier.base_ejection.as_secs(), subsets.len()), (3, 30, 1));
    let field = "spec.trafficPolicy";
    assert_eq!(finding_fields(&compiled), [(Kind::TakesPrecedence, field), (Kind::Invalid, field)]);
    assert_eq!(compile(&[rule("bookinfo/a", second), rule("bookinfo/b", second)]).findings, [], "they agree");
}

#[test]
fn the_resource_of_the_service_has_only_the_basic_fields() {
    let policy = "trafficPolicy: {tls: {mode: ISTIO_MUTUAL}, loadBalancer: {simple: LEAST_REQUEST}, \
                  outlierDetection: {consecutive5xxErrors: 3, interval: 10s}}";
    let compiled =
        compile(&[rule("bookinfo/a", &format!("exportTo: ['*'], {policy}, subsets: [{{name: v1, {policy}}}]"))]);
    assert_eq!(compiled.findings, []);
    let json = serde_json::to_value(service(&compiled)).unwrap();
    let fields = |path| json.pointer(path).unwrap().as_object().unwrap().len();
    assert_eq!(["/policy", "/policy/outlier", "/subsets/v1"].map(fields), [2, 3, 1]);
    assert_eq!(json["policy"]["outlier"]["consecutive_errors"], 3);
}

#[test]
fn a_subset_inherits_the_fields_that_it_lacks_and_a_port_inherits_none() {
    let fields = "trafficPolicy: {loadBalancer: {simple: RANDOM}, connectionPool: {tcp: {connectTimeout: 1s}}, \
          portLevelSettings: [{port: {number: 80}, connectionPool: {tcp: {connectTimeout: 2s}}}]}, \
        subsets: [{name: v1, trafficPolicy: {loadBalancer: {simple: ROUND_ROBIN}, portLevelSettings: [{port: {number: 81}}]}}]";
    let service = seen_from(&compile(&[rule("bookinfo/a", fields)]), "shop");
    let by_port = |policy: &TrafficPolicy| {
        let policies = [9080, 80, 81].map(|port| policy.for_port(port));
        policies.map(|policy| (policy.load_balancer.algorithm.clone(), policy.connect_timeout.as_secs()))
    };
    use Algorithm::{LeastRequest, Random, RoundRobin};
    assert_eq!(by_port(&service.policy), [(Random, 1), (LeastRequest, 2), (Random, 1)]);
    assert_eq!(
        by_port(service.subsets["v1"].policy.as_ref().unwrap()),
        [(RoundRobin, 1), (RoundRobin, 2), (LeastRequest, 10)]
    );
}

#[test]
fn a_rule_applies_to_the_clients_that_its_namespace_export_and_selector_say() {
    let compiled = compile(&[
        rule("isthmus-system/all", &timeout(1)).replace("details.bookinfo.svc.cluster.local", "'*.local'"),
        rule("bookinfo/own", &format!("exportTo: ['.', isthmus-system], {}", timeout(2))),
        rule("shop/theirs", &timeout(3)),
        rule("bookinfo/some", &format!("workloadSelector: {{matchLabels: {{app: page}}}}, {}", timeout(4))),
    ]);
    let seconds = |app: &str| {
        ["other", "bookinfo", "isthmus-system", "shop"].map(|namespace| {
            let (policy, labels) = (seen_from(&compiled, namespace).policy, [("app".into(), app.into())].into());
            policy.for_workload(namespace, &labels).map_or(&policy, |own| &own.policy).connect_timeout.as_secs()
        })
    };
    assert_eq!((seconds("curl"), seconds("page")), ([1, 2, 2, 3], [1, 4, 2, 3]));
    assert_eq!(compiled.findings, []);
}

#[test]
fn invalid_fields_are_refused_and_unsupported_ones_reported() {
    let with = |balancer| rule("bookinfo/a", &format!("trafficPolicy: {{loadBalancer: {{{balancer}}}}}"));
    for (balancer, field) in [
        ("simple: RANDOM, consistentHash: {useSourceIp: true}", "simple"),
        ("consistentHash: {useSourceIp: true, maglev: {tableSize: 49}}", "consistentHash.maglev.tableSize"),
        ("consistentHash: {httpCookie: {name: 'my session'}}", "consistentHash.httpCookie"),
        ("localityLbSetting: {distribute: [{from: a, to: {b: 90}}]}", "localityLbSetting.distribute[0].to"),
        ("localityLbSetting: {distribute: [{from: '*/a', to: {b: 100}}]}", "localityLbSetting.distribute[0]"),
        ("localityLbSetting: {failover: [{from: a, to: b/c}]}", "localityLbSetting.failover[0]"),
        ("warmup: {duration: 1s, minimumPercent: 101}", "warmup.minimumPercent"),
    ] {
        let errors = parse_documents("a.yaml", &with(balancer)).remove(0).unwrap_err();
        assert_eq!(errors[0].field, format!("spec.trafficPolicy.loadBalancer.{field}"));
    }
    let field = "spec.trafficPolicy.loadBalancer.backendUtilization";
    assert_eq!(finding_fields(&compile(&[with("backendUtilization: {}")])), [(Kind::Unsupported, field)]);
}
