use isthmus_mesh::model::security::{
    Target, Targeted,
    authorization::{Action, AuthorizationPolicy},
    internal,
    waypoint::{Account, BoundPorts, Waypoints},
};
use serde_json::{Value, json};

use super::*;
use crate::reconciler::snapshot_cache::SnapshotCache;

const DENIAL: &str = "waypoint-needs-newer-proxy";

fn target(app: &str) -> Target {
    Target { labels: [("app".into(), app.into())].into(), ..Target::default() }
}

fn policy(name: &str, action: Action, target: Target) -> Targeted<AuthorizationPolicy> {
    Targeted {
        targets: vec![target],
        policy: AuthorizationPolicy { action, ..AuthorizationPolicy::deny_all("shop", name) },
    }
}

/// Returns a namespace in which `cart` is behind a waypoint with the ALLOW policy `a`.
fn shop() -> Security {
    let target = Target { without_labels: ["istio.io/use-waypoint".into()].into(), ..target("cart") };
    let account = |name| Account { namespace: "shop", name }.into();
    let waypoints = Waypoints {
        gateways: ["shop/waypoint".into()].into(),
        bindings: vec![BoundPorts { target: target.clone(), account: account("waypoint"), serves_ingress: false }],
        ingresses: vec![account("ingress")],
        authorization: vec![policy("a", Action::Allow, target)],
        ..Waypoints::default()
    };
    Security { namespace: Some("shop".into()), waypoints, ..Security::default() }
}

fn resources(all: &[Security]) -> Vec<Arc<Resource>> {
    all.iter().map(|one| Arc::new(Resource::Security(one.clone().into()))).collect()
}

fn sent(wire_version: u32, own: Security) -> Arc<VersionedResource> {
    let mut cache = SnapshotCache::default();
    cache.replace(resources(&[own])).unwrap();
    Downgrade::new(wire_version, OldForms::default()).resource(cache.snapshot(), "security/shop").unwrap()
}

/// Returns the names of the policies that a proxy of version 1 applies at `cart`.
fn selected(sent: &VersionedResource) -> Vec<String> {
    let mut json: Value = serde_json::from_slice(&sent.json).unwrap();
    let mut all: Vec<Targeted<AuthorizationPolicy>> = serde_json::from_value(json["authorization"].take()).unwrap();
    all.retain(|one| one.targets.iter().any(|own| own.selects("shop", &target("cart").labels)));
    all.into_iter().map(|one| one.policy.name).collect()
}

#[test]
fn version_1_enforces_the_policies_of_a_waypoint_and_denies_all_where_one_set_would_allow_more() {
    let with = |action, app| {
        let authorization = vec![policy("b", action, target(app))];
        selected(&sent(1, Security { authorization, ..shop() }))
    };
    assert_eq!(with(Action::Deny, "cart"), ["b", "a"]);
    assert_eq!(with(Action::Allow, "other"), ["a"]);
    assert_eq!(with(Action::Allow, "cart"), ["b", DENIAL, "a"]);
    let jwt = vec![Targeted { targets: vec![Target::default()], policy: vec![] }];
    assert_eq!(selected(&sent(1, Security { jwt, ..shop() })), [DENIAL, "a"]);
    let mut with_two_waypoints = shop();
    with_two_waypoints.waypoints.gateways.insert("shop/second".into());
    assert_eq!(selected(&sent(1, with_two_waypoints)), [DENIAL, "a"]);
}

#[test]
fn a_form_is_made_once_and_follows_the_policies_of_the_mesh() {
    let downgrade = Downgrade::new(1, OldForms::default());
    let mut cache = SnapshotCache::default();
    let mut after = |all: &[Security]| {
        cache.replace(resources(all)).unwrap();
        downgrade.resource(cache.snapshot(), "security/shop").unwrap()
    };
    let first = after(&[shop()]);
    assert!(Arc::ptr_eq(&first, &after(&[shop()])));
    let mesh = Security { authorization: vec![policy("b", Action::Allow, target("cart"))], ..Security::default() };
    let second = after(&[shop(), mesh]);
    assert_ne!(first.version, second.version);
    assert_eq!(selected(&second), [DENIAL, "a"]);
}

#[test]
fn the_old_form_has_no_field_that_older_proxies_refuse() {
    let mut own = shop();
    let of_service =
        Target { services: ["shop/cart".parse().unwrap()].into(), service_port: Some(80), ..target("cart") };
    own.waypoints.authorization.push(policy("b", Action::Deny, of_service));
    let json: Value = serde_json::from_slice(&sent(2, own).json).unwrap();
    let has_only =
        |value: &Value, known: &[&str]| value.as_object().unwrap().keys().all(|field| known.contains(&field.as_str()));
    assert!(has_only(&json, &["kind", "namespace", "settings", "peers", "authorization", "jwt"]), "{json}");
    let mut targets =
        json["authorization"].as_array().unwrap().iter().flat_map(|one| one["targets"].as_array().unwrap());
    assert!(targets.all(|target| has_only(target, &["namespace", "labels", "ports"])), "{json}");
}

#[test]
fn both_forms_are_read_as_the_same_policies() {
    let mut own = shop();
    own.authorization.push(policy("b", Action::Allow, target("cart")));
    own.waypoints.jwt.push(Targeted { targets: vec![target("cart")], policy: vec![] });
    own.waypoints.gateways.clear();
    for version in [2, 3] {
        let sent = sent(version, own.clone());
        assert_eq!(String::from_utf8_lossy(&sent.json).contains("*waypoint"), version == 2);
        assert_eq!(security(&Resource::from_json(&sent.json).unwrap()), Some(&own));
    }
}

#[test]
fn policies_that_fit_only_in_the_current_form_deny() {
    let mut own = shop();
    own.waypoints.authorization.push(policy("large", Action::Deny, target(&"x".repeat(waypoints::MAX_BYTES / 2))));
    let sent = sent(2, own);
    assert!(sent.json.len() < waypoints::MAX_BYTES);
    assert_eq!(selected(&sent), [DENIAL]);
}

/// Returns telemetry that has an expression in each place that takes one.
fn telemetry(name: &str, value: &str, filter: &str) -> Resource {
    let text = format!("%CEL({name})% %CEL({value}):3% %CEL(request.path)%");
    let providers = json!([
        {"name": "a", "envoyFileAccessLog": {"logFormat": {"text": text}}},
        {"name": "b", "envoyFileAccessLog": {"logFormat": {"labels": {"a": {"b": text}}}}},
        {"name": "c", "envoyOtelAls": {"service": "a", "port": 1, "logFormat": {"text": text, "labels": {"a": text}}}},
    ]);
    let format = json!({"a": text}).to_string();
    let config = json!({"accessLogEncoding": "JSON", "accessLogFormat": format, "extensionProviders": providers});
    let spec = json!({
        "tracing": [{"customTags": {"a": {"formatter": {"value": text}}}}],
        "metrics": [{"overrides": [{"tagOverrides": {"a": {"value": value}}}]}],
        "accessLogging": [{"filter": {"expression": filter}}],
    });
    serde_json::from_value(json!({"kind": "telemetry", "config": config, "general": spec, "selective": [spec]}))
        .unwrap()
}

#[test]
fn older_proxies_get_telemetry_without_the_expressions_that_they_refuse() {
    let current = telemetry("nil", "request.time.getHours()", "request.duration.getSeconds() > 1");
    let mut cache = SnapshotCache::default();
    cache.replace(vec![Arc::new(current.clone())]).unwrap();
    for (version, expected) in [(2, telemetry("1/0", "1/0", "true")), (3, current)] {
        let sent = Downgrade::new(version, OldForms::default()).resource(cache.snapshot(), "telemetry/*").unwrap();
        assert_eq!(serde_json::from_slice::<Resource>(&sent.json).unwrap(), expected);
    }
}

#[test]
fn version_2_gets_the_policies_for_an_older_ingress_in_a_form_that_it_reads() {
    let authorization = vec![policy("a", Action::Deny, internal::older_ingress())];
    let mut cache = SnapshotCache::default();
    cache.replace(resources(&[Security { authorization, ..Security::default() }])).unwrap();
    let sent = Downgrade::new(2, OldForms::default()).resource(cache.snapshot(), "security/*").unwrap();
    let json: Value = serde_json::from_slice(&sent.json).unwrap();
    assert_eq!(json["authorization"][0]["targets"], json!([internal::whole_ingress()]));
}
