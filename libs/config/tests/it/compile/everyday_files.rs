//! Ordinary files, as people write or save them. Each is analyzed as `b`, beside a small application in `a`.

use isthmus_config::{
    analysis::Analysis,
    explain::{Explanation, explain},
    resource::decode,
};
use isthmus_mesh::model::{Service, TrafficPolicy};

use crate::compile::{
    analysis::{APPLICATION, analyzed, heads},
    explain::{get, sidecar},
    support::{Cluster, DETAILS},
};

fn text(number: &str) -> String {
    let folder = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/compile/everyday_files")).unwrap();
    let file = folder.flatten().find(|file| file.file_name().to_string_lossy().starts_with(number)).unwrap();
    decode(std::fs::read(file.path()).unwrap()).unwrap()
}

/// Analyzes a file, and checks place, level and codes of its messages.
#[track_caller]
fn case(number: &str, expected: &[&str]) -> Analysis {
    let analysis = analyzed(&[APPLICATION, &text(number)]);
    assert_eq!(heads(&analysis), expected, "{:#?}", analysis.messages);
    analysis
}

fn call_ratings(analysis: &Analysis) -> Explanation {
    explain(&sidecar(&analysis.compiled), &get("ratings", 9080, "/"))
}

fn service(analysis: &Analysis, caller: &str, name: &str) -> Service {
    analysis.compiled.service_for(caller, &format!("bookinfo/{name}").parse().unwrap()).unwrap()
}

#[test]
fn the_name_of_a_destination_decides_whether_other_clusters_serve_it() {
    let to_local = text("01").replace("clusterset", "cluster").replacen("cluster", "clusterset", 1);
    for (route, called, expected) in [(text("01"), "cluster", Some(&1)), (to_local, "clusterset", None)] {
        let mut east = Cluster::new("east", &[DETAILS, &route], &[]);
        east.import_from(&Cluster::new("west", &[DETAILS], &["a"]));
        let call = get(&format!("details.bookinfo.svc.{called}.local"), 9080, "/");
        let Explanation { destinations, error, .. } = explain(&sidecar(&east.compile()), &call);
        assert_eq!((destinations[0].endpoints.get("west"), error.is_some()), (expected, expected.is_none()));
    }
}

#[test]
fn a_second_definition_is_an_error_on_both_files_and_takes_no_traffic() {
    let analysis = case("02", &["a:4: error [DuplicateObject]", "b:3: error [DuplicateObject]"]);
    assert!(analysis.messages[1].reason.starts_with("Service bookinfo/ratings is defined at b:3 and at a:4"));
    assert_eq!(call_ratings(&analysis).destinations[0].endpoints["local"], 1);
    assert_eq!(analyzed(&[APPLICATION, APPLICATION]).messages, [], "equal copies do no harm");
}

#[test]
fn a_timeout_of_zero_is_refused_as_in_istio() {
    assert!(case("03", &["b:7: error [Invalid IST0106]"]).has_refusals);
}

#[test]
fn a_missing_port_is_named_with_those_that_exist() {
    let analysis = case("04", &["b:7: error [PortNotFound IST0101]"]);
    let reason = "Service bookinfo/ratings has no port 80; it has 9080 (http)";
    assert!(analysis.messages[0].reason == reason && call_ratings(&analysis).error.unwrap().ends_with(reason));
}

#[test]
fn an_empty_subset_is_named_with_the_labels_that_exist() {
    let analysis = case("05", &["b:14: error [NoEndpoints IST0173]"]);
    let reason = "no endpoint has version=v9; there is v1";
    assert!(analysis.messages[0].reason.ends_with(reason) && call_ratings(&analysis).error.unwrap().ends_with(reason));
}

#[test]
fn a_host_outside_the_mesh_may_share_its_routes_with_a_service() {
    let analysis = case("06", &[]);
    assert_eq!(call_ratings(&analysis).destinations[0].host, "echo.bookinfo.svc.cluster.local");
}

#[test]
fn of_two_traffic_policies_the_first_counts_and_one_of_another_namespace_is_for_its_callers() {
    let analysis = case("07", &["b:4: warning [TakesPrecedence]", "b:9: error [Invalid]"]);
    assert_eq!(service(&analysis, "shop", "ratings").policy.origin, "DestinationRule bookinfo/breaker");
    let moved = text("07").replace("start, namespace: bookinfo", "start, namespace: shop");
    let analysis = analyzed(&[APPLICATION, &moved.replace("host: ratings", "host: ratings.bookinfo")]);
    let origins = ["shop", "bank"].map(|caller| service(&analysis, caller, "ratings").policy.origin);
    assert_eq!(origins, ["DestinationRule shop/slow-start", "DestinationRule bookinfo/breaker"]);
}

#[test]
fn misspelt_fields_and_values_of_a_service_are_reported() {
    let messages = case("08", &["b:5: error [Invalid]", "b:6: error [Invalid]"]).messages;
    assert_eq!(messages[0].reason, "unknown field `selectors`; did you mean `selector`?");
    assert_eq!(messages[1].reason, "unknown value `tcp`; did you mean `TCP`?");
}

#[test]
fn several_destinations_without_weights_are_refused() {
    let analysis = case("09", &["b:7: error [Invalid IST0106]"]);
    assert!(analysis.has_refusals && analysis.messages[0].reason.contains("weight"));
}

#[test]
fn a_missing_gateway_is_reported_and_sidecars_still_route() {
    let analysis = case("10", &["b:6: warning [GatewayNotFound IST0101]"]);
    assert_eq!(call_ratings(&analysis).rule.unwrap(), "VirtualService bookinfo/ratings spec.http[0]");
}

#[test]
fn the_usual_settings_of_a_destination_rule_are_honoured() {
    let policy = service(&case("11", &[]), "shop", "ratings").policy;
    assert!(policy.tls.is_some() && policy.outlier_detection != TrafficPolicy::default().outlier_detection);
}

#[test]
fn other_kinds_are_passed_over_and_counted() {
    let analysis = case("12", &[]);
    assert_eq!((analysis.passed_over["ServiceAccount"], service(&analysis, "shop", "stars").ports.len()), (1, 1));
}

#[test]
fn lists_and_empty_fields_are_read() {
    for number in ["13", "14"] {
        assert_eq!(service(&case(number, &[]), "shop", "stars").ports[0].port, 9080);
    }
}

#[test]
fn byte_order_marks_utf16_and_comments_after_a_marker_are_read() {
    let others = analyzed(&[APPLICATION]).objects;
    assert_eq!(["15", "16", "17"].map(|number| case(number, &[]).objects - others), [1, 1, 2]);
}
