//! Services that share their pods do not share their policies.

use super::*;

const AT_PUBLIC: &str = "targetRefs: [{kind: Service, name: public}]";
const ROUTE: &str = "spec: {hosts: [details], http: [{route: [{destination: {host: public}}]}]}";

fn admits(objects: &[String], caller: &str, service: &str, port: u16) -> bool {
    let call = get(&format!("{service}.bookinfo.svc.cluster.local"), port, "/");
    checked(&cluster(objects).compile(), caller, &call).error.is_none()
}

#[test]
fn a_call_has_the_policies_of_the_service_that_it_names() {
    for own in [from("web"), format!("action: DENY, {}", from("other"))] {
        for open in [policy("bookinfo/open", AT_PUBLIC, "rules: [{}]"), String::new()] {
            let public = service("public", USE, "app: details");
            let objects = [waypoint(), details(), public, policy("bookinfo/a", AT_SERVICE, &own), open];
            assert!(admits(&objects, "web", "details", 80) && admits(&objects, "other", "public", 80), "{objects:?}");
            assert!(!admits(&objects, "other", "details", 80), "{objects:?}");
        }
    }
}

#[test]
fn a_route_to_an_open_service_does_not_open_the_one_that_was_called() {
    let route = yaml("VirtualService bookinfo/a", "", ROUTE);
    let open = policy("bookinfo/open", AT_PUBLIC, "rules: [{}]");
    let only_waypoint = policy("bookinfo/b", AT_PODS, &from("waypoint"));
    let both = [waypoint(), details(), route, open, only_waypoint, policy("bookinfo/a", AT_GATEWAY, &from("web"))];
    let with = |label, selector| [&both[..], &[service("public", label, selector)]].concat();
    for label in [USE, ""] {
        assert_eq!(allowed(&with(label, "app: details")), ["web"], "{label}");
    }
    assert!(!admits(&with(USE, "version: v1"), "other", "details", 80));
}

#[test]
fn a_route_to_a_stricter_service_is_reported() {
    let route = yaml("VirtualService bookinfo/a", "", ROUTE);
    let nothing = policy("bookinfo/nothing", AT_GATEWAY, "");
    let own = policy("bookinfo/a", AT_SERVICE, &from("web"));
    let compiled =
        cluster(&[waypoint(), details(), service("public", USE, "app: details"), route, nothing, own]).compile();
    assert!(compiled.findings[0].reason.contains("must also pass"), "{:?}", compiled.findings);
}

#[test]
fn a_port_does_not_open_another_one_with_the_same_target() {
    let two_ports = details().replace("ports: [", "ports: [{name: http-admin, port: 81, targetPort: 9080}, ");
    let own = policy("bookinfo/a", AT_SERVICE, "rules: [{to: [{operation: {ports: ['80']}}]}]");
    let objects = [waypoint(), two_ports, own];
    assert_eq!([80, 81].map(|port| admits(&objects, "web", "details", port)), [true, false]);
}

#[test]
fn the_caller_of_an_unbound_service_keeps_its_identity() {
    for own in [from("waypoint"), format!("action: DENY, {}", from("web"))] {
        let objects =
            [waypoint(), details(), service("public", "", "app: details"), policy("bookinfo/a", AT_PODS, &own)];
        assert_eq!(["details", "public"].map(|name| admits(&objects, "web", name, 80)), [true, false], "{own}");
    }
}
