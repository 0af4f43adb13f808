use super::*;

/// Returns the findings in the first of two clusters.
fn findings(east: &Cluster, west: &Cluster) -> Vec<String> {
    summaries(&json!(report::build(&[east.objects("east"), west.objects("west")], &[]).unwrap())["clusters"][0])
}

#[test]
fn a_service_with_pods_in_two_clusters_needs_to_be_global() {
    let mut east = Cluster::new();
    let expected =
        ["warning SharedService Service billing/ledger: billing", "warning SharedService Service shop/web: shop"];
    assert_eq!(findings(&east, &Cluster::new()), expected);
    east.get("Service shop/web")["metadata"]["labels"] = json!({ "isthmus.dev/global": "true" });
    assert_eq!(findings(&east, &Cluster::new()), expected[..1]);
}

#[test]
fn a_caller_is_blocked_until_a_service_that_runs_only_elsewhere_has_moved() {
    let mut east = Cluster::new();
    east.container()["args"] = json!(["--stock=count.stock:8080"]);
    let mut west = Cluster::new();
    west.add_application("stock/count");
    assert_eq!(findings(&east, &west)[0], "error RemoteService Namespace shop: shop");
    west.apply(namespace("stock", json!({ "istio-injection": "disabled", "isthmus.dev/inject": "true" })));
    west.get("Pod stock/count")["metadata"]["labels"]["isthmus.dev/injected"] = "0.3.0".into();
    assert!(findings(&east, &west).iter().all(|finding| finding.starts_with("warning SharedService")));
}

#[test]
fn one_cluster_of_several_networks_gets_a_warning() {
    let cluster = Cluster::with([namespace("istio-system", json!({ "topology.istio.io/network": "east" }))]);
    assert_eq!(cluster.findings(), ["warning OtherClusters Namespace istio-system: all"]);
}
