use super::*;
use crate::{sarif, text};

fn with_blocked_shop() -> Cluster {
    Cluster::with([wasm_plugin("shop/auth", json!({}))])
}

#[test]
fn the_report_of_a_cluster_without_findings_has_these_keys() {
    let namespace = |name| json!({ "name": name, "workloads": { "sidecar": 1 }, "errors": 0, "warnings": 0 });
    let cluster = json!({
        "context": "east",
        "installed": false,
        "values": { "meshConfig": { "rootNamespace": "istio-system" }, "istio": { "coexist": true } },
        "namespaces": [namespace("billing"), namespace("shop")],
        "findings": [],
    });
    let step = json!({ "namespaces": ["billing", "shop"], "cycles": [], "gateways": false });
    assert_eq!(Cluster::new().report(), json!({ "clusters": [cluster], "order": [step] }));
}

#[test]
fn a_finding_for_all_namespaces_lists_them() {
    let report = Cluster::with([wasm_plugin("istio-system/auth", json!({}))]).report();
    assert_eq!(report["clusters"][0]["findings"][0]["namespaces"], json!(["billing", "shop"]));
}

#[test]
fn only_the_chosen_namespaces_are_reported_and_can_block() {
    let clusters = [with_blocked_shop().objects("east")];
    assert_eq!(report::build(&clusters, &[]).unwrap().blocked_namespaces(), ["shop"]);
    let billing = report::build(&clusters, &["billing".into()]).unwrap();
    assert!(billing.blocked_namespaces().is_empty() && billing.clusters[0].findings.is_empty());
    assert_eq!(billing.order[0].namespaces, ["billing"]);
    let error = report::build(&clusters, &["shpo".into()]).unwrap_err().to_string();
    assert!(error.starts_with("Istio serves no workload in a namespace shpo; it serves billing, shop,"), "{error}");
}

#[test]
fn the_text_keeps_what_users_wrote_from_the_shell_and_the_terminal() {
    let mut cluster = with_blocked_shop();
    cluster.set_mesh_config(json!({ "accessLogFormat": "it's $(x)\n", "a\nerror": 1 }));
    let clusters = [cluster.objects("my east")];
    let text = text::render(&report::build(&clusters, &[]).unwrap());
    assert!(text.starts_with("error [UnsupportedKind] WasmPlugin shop/auth blocks shop\n"), "{text}");
    assert_eq!(text.lines().filter(|line| line.starts_with("error")).count(), 1, "{text}");
    assert!(text.contains("isthmus install --context 'my east' --cluster NAME --image IMAGE \\\n"), "{text}");
    assert!(text.contains("--set istio.coexist=true"), "{text}");
    assert_eq!(text.matches("coexist").count(), 1, "{text}");
    assert!(text.contains(r#""accessLogFormat":"it'\''s $(x)\n""#), "{text}");
}

#[test]
fn sarif_has_a_rule_and_a_location_for_each_finding() {
    let clusters = [with_blocked_shop().objects("east")];
    let run = &sarif::log(&report::build(&clusters, &[]).unwrap())["runs"][0];
    assert_eq!(run["tool"]["driver"]["rules"], json!([{ "id": "UnsupportedKind" }]));
    assert_eq!(run["results"][0]["level"], "error");
    let location = &run["results"][0]["locations"][0]["logicalLocations"][0];
    assert_eq!(location["fullyQualifiedName"], "east: WasmPlugin shop/auth");
}
