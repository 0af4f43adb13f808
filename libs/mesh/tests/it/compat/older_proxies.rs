//! The forms for proxies that control no longer serves, and the zone as release 0.5.0 reads it.

use isthmus_mesh::{
    feed::internal::further::version_3::DrainedMembers,
    model::{
        Drained, Resource,
        filter::{Action, Condition, Filter, Filters, Property},
        legacy::SplitFilters,
        security::{Target, waypoint::Mark},
    },
    public_dns::{Settings, Steering, SteeringMember},
    telemetry::{MeshConfig, spec::TelemetrySpec},
};
use serde_json::{from_value, json};

fn filter(action: Action) -> Filter {
    let filter =
        json!({"origin": "a", "labels": {}, "directions": [], "level": "route", "conditions": [], "action": action});
    from_value(filter).unwrap()
}

#[test]
fn filters_are_split_by_the_release_that_reads_them_and_are_read_back_whole() {
    let mut denial = filter(Action::deny());
    denial.conditions.push(Condition::equals(Property::Gateway, ["shop/edge".to_owned()]));
    let all = Filters::new(None, vec![filter(Action::GrpcWeb), denial]);
    let split = SplitFilters::from(&all);
    assert_eq!(split.filters, [filter(Action::deny())], "a restriction for one Gateway applies to all");
    assert_eq!(split.newer_filters, [filter(Action::GrpcWeb)]);
    assert_eq!(Resource::from_json(&serde_json::to_vec(&split).unwrap()).unwrap(), Resource::Filters(all));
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
fn telemetry_loses_the_expressions_that_older_proxies_refuse() {
    let current = telemetry("nil", "request.time.getHours()", "request.duration.getSeconds() > 1");
    let Resource::Telemetry(mut older) = current else { panic!() };
    older.config.iter_mut().for_each(MeshConfig::downgrade);
    older.general.iter_mut().chain(&mut older.selective).for_each(TelemetrySpec::downgrade);
    assert_eq!(Resource::Telemetry(older), telemetry("1/0", "1/0", "true"));
}

#[test]
fn a_mark_is_a_label_that_no_pod_can_have() {
    let marked = Mark::Policy.on(&Target::default(), &["b"]);
    assert_eq!(json!(marked.labels), json!({"*waypoint": "policy", "*waypoint-without:b": ""}));
}

#[test]
fn the_zone_is_a_member_of_drained() {
    let clusters = [("east".parse().unwrap(), "ingress.east.test".parse().unwrap())].into();
    let names = [("www".parse().unwrap(), "www.test".parse().unwrap())].into();
    let zone = Steering::new(Settings::new("edge.test".parse().unwrap(), clusters, names, None).unwrap());
    let members = DrainedMembers { public_dns: Some(zone.clone()), ..DrainedMembers::default() };
    let json = members.encode_in(Drained::default()).unwrap();
    assert_eq!(serde_json::from_slice::<SteeringMember>(&json).unwrap().public_dns, Some(zone));
}
