//! What `isthmus explain` says about calls to imports.

use isthmus_config::explain::{Explanation, explain};

use super::*;
use crate::compile::explain::{get, sidecar, steps};

const HOST: &str = "details.bookinfo.svc.clusterset.local";

fn call(cluster: &Cluster, host: &str, port: u16) -> Explanation {
    explain(&sidecar(&cluster.compile()), &get(host, port, "/"))
}

/// Returns the clusters in which the call finds an endpoint.
fn reached(explanation: &Explanation) -> Vec<&str> {
    let endpoints = explanation.destinations.iter().flat_map(|share| &share.endpoints);
    endpoints.filter(|(_, count)| **count > 0).map(|(cluster, _)| cluster.as_str()).collect()
}

#[test]
fn a_port_reaches_only_the_clusters_that_export_it() {
    let mut west = exporter("west", 1, HTTP);
    west.import_from(&exporter("east", 2, HTTP_AND_ADMIN));
    west.import_from(&exporter("south", 3, HTTP));
    assert_eq!(reached(&call(&west, HOST, 9080)), ["east", "south", "west"]);
    assert_eq!(reached(&call(&west, HOST, 9090)), ["east"]);
    assert!(call(&west, "details.bookinfo.svc.cluster.local", 9090).error.unwrap().contains("only other clusters"));
}

#[test]
fn the_name_in_the_clusterset_leaves_out_a_local_service_that_is_not_exported() {
    let mut west = Cluster::new("west", &[&service_with(HTTP)], &["a"]);
    west.import_from(&exporter("east", 1, HTTP));
    assert_eq!(reached(&call(&west, HOST, 9080)), ["east"]);
    assert_eq!(reached(&call(&west, "details", 9080)), ["west"]);
}

#[test]
fn the_names_of_a_headless_import_lead_to_pods_without_routes() {
    let north = importer(&[&exporter("west", 1, HEADLESS), &exporter("east", 2, HEADLESS)]);
    let to_any = call(&north, HOST, 9080);
    assert_eq!(reached(&to_any), ["east", "west"]);
    assert!(steps(&to_any)[1].contains("the import is headless"), "{to_any:?}");
    let pod = format!("details-0.west.{HOST}");
    assert_eq!(reached(&call(&north, &pod, 9080)), ["west"]);
    assert!(call(&north, &pod, 1).error.unwrap().contains("no TCP port 1"));
    assert!(call(&north, &format!("gone.west.{HOST}"), 9080).error.unwrap().contains("no ready pod gone.west"));
}
