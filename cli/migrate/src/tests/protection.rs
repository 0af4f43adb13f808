//! Installations that a move must not misread, and policies that it must not widen.

use super::*;

fn with_code(cluster: &Cluster, code: &str) -> Vec<String> {
    cluster.findings().into_iter().filter(|finding| finding.contains(code)).collect()
}

#[test]
fn the_shared_settings_count_where_the_revision_has_none() {
    let shared =
        "{outboundTrafficPolicy: {mode: REGISTRY_ONLY}, trustDomain: shared.test, trustDomainAliases: [a.test]}";
    let variables = json!({ "SHARED_MESH_CONFIG": "istio-shared" });
    let mut indirect = istiod(json!({}));
    indirect["spec"]["template"]["spec"]["containers"][0]["envFrom"] = json!([{ "configMapRef": { "name": "env" } }]);
    for istiod in [istiod(variables.clone()), indirect] {
        let shared = config_map("istio-system/istio-shared", json!({ "mesh": shared }));
        let mut cluster = Cluster::with([istiod, shared, config_map("istio-system/env", variables.clone())]);
        cluster.set_mesh_config(json!({ "trustDomain": "own.test", "trustDomainAliases": ["b.test"] }));
        let config = &cluster.report()["clusters"][0]["values"]["meshConfig"];
        assert_eq!(config["outboundTrafficPolicy"]["mode"], "REGISTRY_ONLY");
        assert_eq!(config["trustDomain"], "own.test");
        assert_eq!(config["trustDomainAliases"], json!(["a.test", "b.test"]));
        assert_eq!(cluster.findings(), [""; 0]);
    }
}

#[test]
fn roots_that_istiod_publishes_elsewhere_block_until_they_are_copied() {
    for variables in [json!({ "ENABLE_CLUSTER_TRUST_BUNDLE_API": "true" }), json!({ "PILOT_CA_CERT_CONFIGMAP": "own" })]
    {
        let mut cluster = Cluster::with([istiod(variables)]);
        assert_eq!(cluster.findings(), ["warning Roots ConfigMap istio-system/istio-ca-root-cert: all"]);
        cluster.0.retain(|object| object["metadata"]["name"] != "istio-ca-root-cert");
        assert_eq!(cluster.findings(), ["error Roots ConfigMap istio-system/istio: all"]);
    }
}

#[test]
fn istiod_must_see_the_namespace_of_the_node_proxies() {
    let mut cluster = Cluster::new();
    cluster.install(&["istio.coexist=true".into(), "ambient.enabled=true".into()]);
    cluster.set_mesh_config(json!({ "discoverySelectors": [{ "matchLabels": { "mesh": "own" } }] }));
    assert_eq!(with_code(&cluster, "NodeAccount"), ["warning NodeAccount ConfigMap istio-system/istio: all"]);
    cluster.apply(namespace("isthmus-system", json!({ "mesh": "own" })));
    assert_eq!(with_code(&cluster, "NodeAccount"), [""; 0]);
}

fn waypoint(name: &str) -> Value {
    let listener = json!({ "name": "mesh", "port": 15008, "protocol": "HBONE" });
    let spec = json!({ "gatewayClassName": "istio-waypoint", "listeners": [listener] });
    object("gateway.networking.k8s.io/v1", "Gateway", name, json!({ "spec": spec }))
}

#[test]
fn a_policy_that_would_admit_more_callers_is_reported() {
    let open = json!({ "targetRefs": [{ "kind": "Service", "name": "web" }], "rules": [{}] });
    let mut cluster = Cluster::with([policy("AuthorizationPolicy", "shop/open", open), waypoint("shop/waypoint")]);
    assert_eq!(with_code(&cluster, "WiderPolicy"), [""; 0]);
    let own = json!({ "rules": [{ "from": [{ "source": { "namespaces": ["shop"] } }] }] });
    cluster.apply(policy("AuthorizationPolicy", "shop/own", own));
    assert_eq!(with_code(&cluster, "WiderPolicy"), ["error WiderPolicy AuthorizationPolicy shop/open: shop"]);
    cluster.get("Service shop/web")["metadata"]["labels"] = json!({ "istio.io/use-waypoint": "waypoint" });
    assert_eq!(with_code(&cluster, "WiderPolicy"), ["warning WiderPolicy AuthorizationPolicy shop/own: billing shop"]);
}

#[test]
fn the_pods_of_a_bound_entry_move_before_their_callers() {
    let ports = json!([{ "name": "http", "number": 80, "protocol": "HTTP" }]);
    let selector = json!({ "labels": { "app": "db" } });
    let spec = json!({ "hosts": ["db.test"], "resolution": "STATIC", "ports": ports, "workloadSelector": selector });
    let mut cluster = Cluster::with([networking("ServiceEntry", "data/db", spec), waypoint("data/waypoint")]);
    for name in ["data", "front"] {
        cluster.apply(namespace(
            name,
            json!({ "istio.io/dataplane-mode": "ambient", "istio.io/use-waypoint": "waypoint" }),
        ));
        cluster.apply(workload("Deployment", &format!("{name}/db")));
    }
    assert_eq!(with_code(&cluster, "WiderPolicy"), ["error WiderPolicy ServiceEntry data/db: front"]);
}

#[test]
fn missing_roots_block_a_cluster_without_istiod_once_it_could_move() {
    let mut cluster = Cluster::new();
    cluster.0.retain(|object| object["metadata"]["name"] != "istio-ca-root-cert");
    assert_eq!(cluster.findings(), ["warning Roots ConfigMap istio-system/istio: all"]);
    cluster.install(&["istio.coexist=true".into()]);
    assert_eq!(cluster.findings(), ["error Roots ConfigMap istio-system/istio: all"]);
}
