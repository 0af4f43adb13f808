//! The values `ingress.dns`. Control would not start with a zone that the chart accepts and it refuses.

use isthmus_mesh::public_dns::Settings;
use serde_json::{Value, json};

fn zone() -> Value {
    json!({"zone": "edge.example.com", "clusters": {"us-east": "east.example.com"}, "names": {"www": "www.example.com"}})
}

fn render(dns: &Value) -> Result<Vec<Value>, String> {
    let values = json!({"cluster": {"name": "us-east"}, "ingress": {"enabled": true, "dns": dns}});
    isthmus_chart::render(&values).map_err(|error| error.to_string())
}

fn find<'a>(objects: &'a [Value], kind: &str, name: &str) -> &'a Value {
    objects.iter().find(|object| object["kind"] == kind && object["metadata"]["name"] == name).unwrap()
}

fn settings_of_control(objects: &[Value]) -> Option<Settings> {
    let file = find(objects, "ConfigMap", "isthmus")["data"]["control.yaml"].as_str().unwrap();
    let settings = file.lines().find_map(|line| line.strip_prefix("public_dns: "))?;
    Some(serde_json::from_str(settings).unwrap())
}

#[test]
fn only_a_zone_opens_port_53() {
    let protocols = |objects: &[Value]| {
        let ports = find(objects, "Service", "istio-ingressgateway")["spec"]["ports"].as_array().unwrap();
        Value::from_iter(ports.iter().filter(|port| port["port"] == 53).map(|port| port["protocol"].clone()))
    };
    let without = render(&json!({})).unwrap();
    assert_eq!((protocols(&without), settings_of_control(&without)), (json!([]), None));
    assert_eq!(protocols(&render(&zone()).unwrap()), json!(["UDP", "TCP"]));
}

#[test]
fn the_chart_and_control_agree_on_each_value() {
    let clusters = |count| {
        Value::from_iter(
            (1..count).map(|n| (format!("c{n}"), format!("c{n}.test"))).chain([("us-east".into(), "e.test".into())]),
        )
    };
    let names = |count| Value::from_iter((0..count).map(|n| (format!("n{n}"), "a.test")));
    let addresses = [
        "192.0.2.1",
        "192.0.2.256",
        "192.0.2.01",
        "192.0.2",
        "::1",
        "2001:DB8::",
        "1:2:3:4:5:6:7:8",
        "1:2:3:4:5:6:7",
        "1:2:3:4:5:6::8",
        "1:2:3:4::5:6:7:8",
        "1::2::3",
        "LB.cloud.test.",
        "www.edge.example.com",
        "192.0.2.1:53",
        "",
    ];
    let changes = [
        ("zone", json!("EDGE.example.com.")),
        ("zone", json!("com")),
        ("zone", json!("edge..com")),
        ("zone", json!("${HOME}.com")),
        ("clusters", clusters(8)),
        ("clusters", clusters(9)),
        ("clusters", json!({"us-east": "ns.edge.example.com"})),
        ("clusters", json!({"us-east": "ns.hedge.example.com"})),
        ("clusters", json!({"us-east": "192.0.2.1"})),
        ("clusters", json!({"us-east": "a.test", "west": "A.test."})),
        ("clusters", json!({"us-east": "a.test", "West": "b.test"})),
        ("clusters", json!({"us-east": "a.test", "west": ""})),
        ("clusters", json!({"us-east": "www.example.com"})),
        ("names", names(0)),
        ("names", names(64)),
        ("names", names(65)),
        ("names", json!({"A.b": "WWW.example.com."})),
        ("names", json!({"@": "example.com"})),
        ("names", json!({"www": "*.example.com"})),
        ("names", json!({"www": ""})),
        ("names", json!({"www.edge.example.com.": "www.example.com"})),
        ("names", json!({"a.".repeat(120): "www.example.com"})),
        ("ttl", json!("1s")),
        ("ttl", json!("60m")),
        ("addresses", json!(["192.0.2.1", "lb.test"])),
    ];
    for (field, value) in changes.into_iter().chain(addresses.map(|address| ("addresses", json!([address])))) {
        let mut dns = zone();
        dns[field] = value;
        let of_control = serde_json::from_value::<Settings>(dns.clone()).ok();
        match render(&dns) {
            Ok(objects) => assert_eq!(settings_of_control(&objects), of_control, "{dns}"),
            Err(error) => {
                assert!(of_control.is_none() && error.contains(&format!("ingress.dns.{field}")), "{dns}: {error}")
            }
        }
    }
}

#[test]
fn values_without_an_effect_are_refused() {
    let mut unlisted = zone();
    unlisted["clusters"] = json!({"west": "west.example.com"});
    assert!(render(&unlisted).unwrap_err().contains("does not list this cluster, us-east"));
    assert!(render(&json!({"names": {"www": "www.example.com"}})).unwrap_err().contains("has no zone"));
    let without_ingress = json!({"cluster": {"name": "us-east"}, "ingress": {"dns": zone()}});
    assert!(isthmus_chart::render(&without_ingress).unwrap_err().to_string().contains("set ingress.enabled"));
}
