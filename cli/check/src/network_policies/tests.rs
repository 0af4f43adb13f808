//! Tests of the check of NetworkPolicies. Every test also shows that the printed policies leave nothing to report.

use isthmus_install::manifests;
use serde_json::json;

use super::*;
use crate::{
    finding::Severity,
    scope::{self, fixtures::*},
};

/// The injected namespaces `shop` and `bank`, the ambient namespace `mall`, and `tools` outside the mesh.
struct Cluster {
    pods: Vec<Value>,
    exports: Vec<Value>,
    injector: scope::Injector,
}

impl Cluster {
    fn new() -> Self {
        let mut server = pod("shop", "server");
        server["status"] = json!({ "podIP": "10.1.0.7" });
        let pods = vec![server, pod("shop", "client"), pod("bank", "teller"), pod("tools", "prometheus")];
        Self { pods, exports: vec![], injector: injector(&[]) }
    }

    /// Returns the cluster with the control plane of release 0.3.0.
    fn older() -> Self {
        let mut control = pod(SYSTEM_NAMESPACE, "isthmus-control-a");
        control["metadata"]["labels"] = workload::component_labels("control");
        control["spec"]["containers"] = json!([{ "name": "control", "image": "isthmus:0.3.0" }]);
        let mut cluster = Self::new();
        cluster.pods.insert(0, control);
        cluster
    }

    fn warnings(&self, policies: &[Value]) -> Vec<Finding> {
        let injected = json!({ "istio-injection": "enabled" });
        let mut all = vec![namespace("shop", injected.clone()), namespace("bank", injected)];
        all.extend(["tools", SYSTEM_NAMESPACE].map(|name| namespace(name, json!({}))));
        all.push(namespace("mall", json!({ "istio.io/dataplane-mode": "ambient" })));
        let spec = json!({ "selector": { "app": "server" }, "ports": [{ "port": 80, "targetPort": 8080 }] });
        let services = [json!({ "metadata": { "namespace": "shop", "name": "server" }, "spec": spec })];
        let network = Network { policies, services: &services, exports: &self.exports };
        let mut found = findings(network, &scope::namespaces(&self.injector, &all, &self.pods));
        found.retain(|finding| finding.severity != Severity::Ok);
        found
    }

    /// Returns the messages about the policies.
    fn check(&self, policies: &[Value]) -> String {
        let found = self.warnings(policies);
        let remedies = found.iter().map(|finding| finding.manifest.clone().unwrap());
        let mended: Vec<_> = policies.iter().cloned().chain(remedies).collect();
        assert_eq!(self.warnings(&mended), [], "after the remedy");
        found.iter().map(|finding| finding.message.as_str()).collect::<Vec<_>>().join("\n")
    }
}

fn app(name: &str) -> Value {
    json!({ "matchLabels": { "app": name } })
}

fn in_namespace(name: &str) -> Value {
    json!({ "namespaceSelector": { "matchLabels": { "kubernetes.io/metadata.name": name } } })
}

fn policy(selector: Value, direction: Direction, rules: Value) -> Value {
    let spec =
        json!({ "podSelector": selector, "policyTypes": [direction.policy_type()], direction.rules_field(): rules });
    json!({ "metadata": { "namespace": "shop", "name": "own" }, "spec": spec })
}

fn to_server(rules: Value) -> [Value; 1] {
    [policy(app("server"), Direction::Ingress, rules)]
}

const FROM_SIDECARS: &str =
    "it blocks calls from sidecars and ambient pods, which use port 15006 if one end is older than 0.4.0";

#[test]
fn a_rule_with_the_applications_port_is_enough_unless_a_sidecar_is_older() {
    let of_chart = to_server(json!([{ "ports": [{ "port": 8080 }] }]));
    let mut cluster = Cluster::new();
    cluster.exports.push(json!({ "metadata": { "namespace": "shop", "name": "server" } }));
    assert_eq!(cluster.check(&of_chart), "");
    cluster.pods[1]["spec"]["initContainers"] = json!([{ "name": "isthmus-proxy", "image": "isthmus:0.3.0" }]);
    assert_eq!(cluster.check(&of_chart), FROM_SIDECARS);
}

#[test]
fn the_remedy_admits_the_same_callers_at_the_port_of_sidecars() {
    let from = json!([{ "podSelector": app("client") }]);
    let found = Cluster::older().warnings(&to_server(json!([{ "from": from, "ports": [{ "port": 8080 }] }])));
    assert_eq!((found.len(), found[0].subject.as_str()), (1, "NetworkPolicy shop/own"));
    let rules = json!([{ "from": from, "ports": [{ "port": 15006, "protocol": "TCP" }] }]);
    assert_eq!(found[0].manifest.as_ref().unwrap()["spec"], to_server(rules)[0]["spec"]);
}

#[test]
fn a_rule_with_ports_is_reported_if_one_of_its_callers_has_a_sidecar() {
    let check =
        |from: Value| Cluster::older().check(&to_server(json!([{ "from": from, "ports": [{ "port": "http" }] }])));
    assert_eq!(check(json!([])), FROM_SIDECARS);
    assert_eq!(check(json!([in_namespace("bank")])), FROM_SIDECARS);
    assert_eq!(check(json!([{ "podSelector": app("nightly-job") }])), FROM_SIDECARS, "it will get a sidecar");
    assert_eq!(check(json!([{ "ipBlock": { "cidr": "10.1.0.0/16" } }])), FROM_SIDECARS);
    assert_eq!(check(json!([{ "ipBlock": { "cidr": "10.0.0.0/8", "except": ["10.1.0.0/16"] } }])), "");
    assert_eq!(check(json!([in_namespace("tools")])), "");
}

#[test]
fn rules_that_hold_with_sidecars_are_not_reported() {
    for ports in [
        json!([]),
        json!([{ "protocol": "TCP" }]),
        json!([{ "port": 8000, "endPort": 16000 }]),
        json!([{ "port": 8080 }, { "port": 15006 }]),
        json!([{ "port": 8080, "protocol": "UDP" }, { "port": 15020 }]),
    ] {
        assert_eq!(Cluster::older().check(&to_server(json!([{ "ports": ports }]))), "", "{ports}");
    }
    let mut unmeshed = to_server(json!([{ "ports": [{ "port": 8080 }] }]));
    unmeshed[0]["metadata"]["namespace"] = "tools".into();
    assert_eq!(Cluster::older().check(&unmeshed), "");
}

#[test]
fn the_port_of_sidecars_has_to_be_open_for_the_same_callers_and_for_tcp() {
    let check = |other: Value| {
        Cluster::older()
            .check(&to_server(json!([{ "from": [in_namespace("bank")], "ports": [{ "port": 8080 }] }, other])))
    };
    assert_eq!(check(json!({ "from": [{ "namespaceSelector": {} }], "ports": [{ "port": 15006 }] })), "");
    assert_eq!(check(json!({ "from": [{ "podSelector": {} }], "ports": [{ "port": 15006 }] })), FROM_SIDECARS);
    assert_eq!(check(json!({ "ports": [{ "port": 15006, "protocol": "UDP" }] })), FROM_SIDECARS);
}

#[test]
fn an_exported_service_has_to_admit_the_gateways() {
    let local_only = to_server(json!([{ "from": [{ "podSelector": {} }] }]));
    let mut cluster = Cluster::new();
    assert_eq!(cluster.check(&local_only), "");
    cluster.exports.push(json!({ "metadata": { "namespace": "shop", "name": "server" } }));
    assert!(cluster.check(&local_only).contains("calls from other clusters (port 8080,"));
}

#[test]
fn limited_egress_has_to_reach_dns_control_and_what_the_pod_may_call() {
    let check = |rules: Value| Cluster::older().check(&[policy(app("client"), Direction::Egress, rules)]);
    let nothing = check(json!([]));
    assert!(nothing.contains("DNS") && nothing.contains("15012") && !nothing.contains("15444"), "{nothing}");
    let dns = json!({ "ports": [{ "port": 53, "protocol": "UDP" }, { "port": 53 }] });
    let server = check(json!([dns, { "to": [{ "podSelector": app("server") }], "ports": [{ "port": 8080 }] }]));
    assert!(server.contains("calls to sidecars") && server.contains("15444") && !server.contains("DNS"), "{server}");
    assert_eq!(check(json!([dns, { "to": [in_namespace("isthmus-system")] }, { "ports": [{ "port": 443 }] }])), "");
    assert_eq!(check(json!([{}])), "");
}

#[test]
fn a_namespace_without_pods_is_checked_too() {
    let mut empty = Cluster::older();
    empty.pods.truncate(1);
    assert!(empty.check(&[policy(json!({}), Direction::Egress, json!([]))]).contains("15012"));
    assert_eq!(empty.check(&to_server(json!([{ "ports": [{ "port": 8080 }] }]))), FROM_SIDECARS);
}

#[test]
fn the_components_have_to_admit_sidecars_as_the_policies_of_the_chart_do() {
    let mut policies = vec![policy(json!({}), Direction::Ingress, json!([]))];
    policies[0]["metadata"]["namespace"] = SYSTEM_NAMESPACE.into();
    let denied = Cluster::new().check(&policies);
    assert!(denied.contains("15012") && denied.contains("15444"), "{denied}");
    policies.extend(manifests::added_by("networkPolicy").unwrap().into_iter().map(|object| object.document));
    assert_eq!(Cluster::new().check(&policies), "");
}

#[test]
fn node_agents_have_to_reach_control_if_there_are_any() {
    let in_system = |direction: Direction, rules: Value| {
        let mut policy = policy(json!({}), direction, rules);
        policy["metadata"]["namespace"] = SYSTEM_NAMESPACE.into();
        [policy]
    };
    let no_egress = in_system(Direction::Egress, json!([]));
    let only_sidecars =
        in_system(Direction::Ingress, json!([{ "from": [in_namespace("shop"), in_namespace("bank")] }]));
    let mut cluster = Cluster::new();
    assert_eq!(cluster.check(&no_egress), "");
    assert_eq!(cluster.check(&only_sidecars), "");
    let mut agent = pod(SYSTEM_NAMESPACE, "isthmus-node-a");
    agent["metadata"]["labels"] = workload::component_labels("node");
    cluster.pods.push(agent);
    let egress = cluster.check(&no_egress);
    assert!(egress.contains("DNS, which node agents") && egress.contains("node agents to port 15012"), "{egress}");
    assert!(cluster.check(&only_sidecars).contains("node agents to port 15012"));
    let of_chart: Vec<_> =
        manifests::added_by("networkPolicy").unwrap().into_iter().map(|object| object.document).collect();
    assert_eq!(cluster.check(&of_chart), "");
}

#[test]
fn older_ambient_pods_need_port_15006_but_no_way_to_control() {
    let in_mall = |direction: Direction, rules: Value| {
        let mut policy = policy(json!({}), direction, rules);
        policy["metadata"]["namespace"] = "mall".into();
        [policy]
    };
    let only_application = in_mall(Direction::Ingress, json!([{ "ports": [{ "port": 8080 }, { "port": 15008 }] }]));
    let mut cluster = Cluster::older();
    cluster.pods.push(pod("mall", "till"));
    assert_eq!(cluster.check(&only_application), "", "ambient mode is off");
    cluster.injector = ambient_injector();
    assert_eq!(cluster.check(&only_application), FROM_SIDECARS);
    assert_eq!(cluster.check(&in_mall(Direction::Egress, json!([]))), "");
}

#[test]
fn control_has_to_admit_the_generations_that_an_upgrade_replaces() {
    let agents = json!({ "podSelector": { "matchLabels": workload::component_labels("node") } });
    let mut policy = policy(json!({}), Direction::Ingress, json!([{ "from": [agents] }]));
    policy["metadata"]["namespace"] = SYSTEM_NAMESPACE.into();
    policy["spec"]["ingress"][0]["from"].as_array_mut().unwrap().extend(["shop", "bank"].map(in_namespace));
    let mut cluster = Cluster::new();
    cluster.pods.push(isthmus_access::ambient::generation::fixtures::generation("isthmus-node-a", "n1"));
    assert!(cluster.check(&[policy]).contains("node agents to port 15012"));
}
