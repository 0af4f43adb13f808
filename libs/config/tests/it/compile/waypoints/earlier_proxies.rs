//! A proxy of an earlier release reads the same resource, knows no marks, and must not allow more.

use super::*;

/// Returns the names of the policies that such a proxy applies at `details`.
fn selected(objects: &[String]) -> Vec<String> {
    let compiled = cluster(objects).compile();
    let labels = [("app".into(), "details".into())].into();
    let all = securities(&compiled).flat_map(|security| &security.authorization);
    let selected = all.filter(|one| one.targets.iter().any(|target| target.selects("bookinfo", &labels)));
    selected.map(|one| one.policy.name.clone()).collect()
}

#[test]
fn it_enforces_the_policies_of_a_waypoint_and_denies_all_where_one_set_would_allow_more() {
    let with =
        |other: String| selected(&[waypoint(), details(), policy("bookinfo/a", AT_GATEWAY, &from("web")), other]);
    assert_eq!(with(policy("bookinfo/b", AT_PODS, "action: DENY, rules: [{}]")), ["b", "a"]);
    assert_eq!(with(policy("bookinfo/b", "selector: {matchLabels: {app: other}}", "")), ["a"]);
    for name in ["bookinfo/b", "istio-system/b"] {
        assert_eq!(with(policy(name, AT_PODS, &from("other"))), ["b", "waypoint-needs-newer-proxy", "a"]);
    }
    let tokens = yaml("RequestAuthentication bookinfo/b", "", "spec: {jwtRules: [{issuer: 'https://i.test'}]}");
    assert_eq!(with(tokens), ["waypoint-needs-newer-proxy", "a"]);
}

#[test]
fn the_resource_has_no_field_that_it_would_refuse() {
    let compiled = cluster(&[waypoint(), details(), policy("bookinfo/a", AT_GATEWAY, "")]).compile();
    let json = serde_json::to_value(securities(&compiled).last().unwrap()).unwrap();
    let has_only = |value: &serde_json::Value, known: &[&str]| {
        value.as_object().unwrap().keys().all(|field| known.contains(&field.as_str()))
    };
    assert!(has_only(&json, &["namespace", "settings", "peers", "authorization", "jwt"]), "{json}");
    let mut targets =
        json["authorization"].as_array().unwrap().iter().flat_map(|one| one["targets"].as_array().unwrap());
    assert!(targets.all(|target| has_only(target, &["namespace", "labels", "ports"])), "{json}");
}
