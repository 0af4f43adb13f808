//! Tests of what the templates write.

use serde_json::{Value, json};

fn object(mut values: Value, kind: &str, name: &str) -> Value {
    values["cluster"]["name"] = json!("us-east");
    let objects = isthmus_chart::render(&values).unwrap();
    objects.into_iter().find(|object| object["kind"] == kind && object["metadata"]["name"] == name).unwrap()
}

#[test]
fn adding_the_node_agent_does_not_restart_the_gateways() {
    let gateways = |is_on: bool| object(json!({ "node": { "enabled": is_on } }), "Deployment", "isthmus-gateway");
    assert_eq!(gateways(true), gateways(false));
}

#[test]
fn the_line_break_after_a_comment_stays() {
    let role = object(json!({ "dns": { "coredns": { "enabled": true } } }), "Role", "isthmus-control-coredns");
    assert_eq!(role["rules"][0]["verbs"], json!(["get", "patch"]));
}
