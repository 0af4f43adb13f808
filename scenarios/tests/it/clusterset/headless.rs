//! The headless Service `members`, which us-east and eu-west export.

use std::{collections::BTreeSet, net::SocketAddr};

use anyhow::{Result, ensure};
use isthmus_client::admin;
use isthmus_mesh::ports;

use super::{
    PODS, TIMEOUT,
    clients::{
        dig, dig_at, ensure_no_such_name, host, http_server, resolve, resolve_all, tcp_server, tunnelled_server,
        workload_address,
    },
    manifests::{self, apply, exported_headless, http_port, tcp_port, udp_port},
};
use crate::support::{RunningMesh, eventually, load};

const IMPORT_KEY: &str = "import/bookinfo/members";
const PODS_KEY: &str = "pods/bookinfo/members";
/// The pod that the steps deny and remove, and the other pod of its cluster.
const POD: &str = "echo-v2-b.eu-west";
const NEIGHBOUR: &str = "echo-v1-a.eu-west";

pub async fn export(mesh: &RunningMesh) {
    for cluster in ["us-east", "eu-west"] {
        apply(mesh, cluster, "members", &exported_headless("members", "echo", &[http_port(), tcp_port(), udp_port()]));
    }
    for workload in ["curl", "details"] {
        eventually(&format!("{workload} of us-west has the import"), TIMEOUT, || async {
            ensure!(keys(mesh, workload).await?.contains(IMPORT_KEY), "its sidecar has no {IMPORT_KEY}");
            Ok(())
        })
        .await;
    }
}

/// Returns the keys in the configuration dump of a sidecar of us-west.
async fn keys(mesh: &RunningMesh, workload: &str) -> Result<BTreeSet<String>> {
    let address = SocketAddr::new(workload_address(mesh, "us-west", workload), ports::ADMIN);
    let dump = admin::get_json(address, "/config_dump").await?;
    Ok(dump.as_object().into_iter().flat_map(|resources| resources.keys().cloned()).collect())
}

async fn has_any_pods(mesh: &RunningMesh, workload: &str) -> bool {
    keys(mesh, workload).await.expect("the sidecar responds").iter().any(|key| key.starts_with("pods/"))
}

pub async fn only_a_sidecar_that_has_asked_has_the_pods(mesh: &RunningMesh) {
    assert!(!has_any_pods(mesh, "curl").await, "the sidecar has pods before its first query");
    for cluster in ["us-west", "us-east"] {
        eventually(&format!("{cluster} resolves all pods"), TIMEOUT, || async {
            let addresses = resolve_all(mesh, cluster, "members").await?;
            ensure!(addresses.len() == PODS.len(), "{addresses:?}");
            Ok(())
        })
        .await;
    }
    assert!(has_any_pods(mesh, "curl").await, "the sidecar answers without the pods");
    assert!(!has_any_pods(mesh, "details").await, "the query of one sidecar has sent the pods to another");
}

pub async fn the_name_of_the_service_lists_all_pods(mesh: &RunningMesh) {
    let mut addresses = BTreeSet::new();
    let mut records = BTreeSet::new();
    for (cluster, workload) in PODS {
        let name = format!("{workload}.{cluster}.members");
        addresses.insert(resolve(mesh, "us-west", &name).await.unwrap());
        records.insert(format!("0 100 9000 {}.", host(&name)));
    }
    assert_eq!(addresses.len(), PODS.len(), "two pods share an address");
    assert_eq!(BTreeSet::from_iter(resolve_all(mesh, "us-west", "members").await.unwrap()), addresses);
    let srv = dig(mesh, "us-west", &["+short", "SRV", &host("_tcp._tcp.members")]).await.unwrap();
    assert_eq!(srv.lines().map(String::from).collect::<BTreeSet<_>>(), records);
    let udp = dig(mesh, "us-west", &["+short", "SRV", &host("_gossip._udp.members")]).await.unwrap();
    assert_eq!(udp.lines().filter(|record| record.starts_with("0 100 9100 ")).count(), PODS.len(), "{udp}");
    let local = resolve(mesh, "us-east", "echo-v1-b.us-east.members").await.unwrap();
    assert_eq!(resolve_all(mesh, "us-east", "members").await.unwrap()[0], local, "the local pod comes first");
    let at_control = dig_at(mesh.control("us-east").ip(), &["+short", &host("echo-v1-b.us-east.members")]).await;
    assert_eq!(at_control.unwrap().trim(), local.to_string(), "control gives the answer of the client's sidecar");
    // The pod exists, but in another cluster.
    ensure_no_such_name(mesh, "us-west", "echo-v1-b.eu-west.members").await.unwrap();
}

/// Returns the servers that a name leads to: by its address, by CONNECT, and by a request at the explicit proxy.
async fn servers(mesh: &RunningMesh, client: &str, pod: &str) -> Result<[String; 3]> {
    let name = format!("{pod}.members");
    Ok([
        tcp_server((resolve(mesh, client, &name).await?, 9000).into()).await?,
        tunnelled_server(mesh, client, &name).await?,
        http_server(mesh, client, &name).await?,
    ])
}

async fn wait_for_pod(mesh: &RunningMesh, client: &str, pod: &str) {
    eventually(&format!("{client} reaches {pod}"), TIMEOUT, || async {
        // A call may fail while the mesh starts, but must never reach another pod.
        assert_eq!(servers(mesh, client, pod).await?, [pod; 3], "from {client}");
        Ok(())
    })
    .await;
}

pub async fn the_name_of_a_pod_leads_to_that_pod(mesh: &RunningMesh) {
    // Later rounds find pooled connections to the other pods.
    for _round in 0..3 {
        for (cluster, workload) in PODS {
            let pod = format!("{workload}.{cluster}");
            wait_for_pod(mesh, "us-west", &pod).await;
            wait_for_pod(mesh, "us-east", &pod).await;
        }
    }
}

pub async fn a_restarted_sidecar_keeps_the_pods_and_their_addresses(mesh: &RunningMesh) {
    let address = resolve(mesh, "us-west", &format!("{POD}.members")).await.unwrap();
    mesh.restart("us-west", &["curl.sidecar"]).await;
    // Control would remove the pods with its first response, so the sidecar must have something newer than its cache.
    apply(mesh, "us-west", "marker", &manifests::exported_echo("marker", &[http_port()]));
    eventually("the sidecar follows control again", TIMEOUT, || async {
        ensure!(keys(mesh, "curl").await?.contains("service/bookinfo/marker"), "it lacks the new Service");
        Ok(())
    })
    .await;
    assert!(keys(mesh, "curl").await.unwrap().contains(PODS_KEY), "the sidecar has lost the pods");
    eventually("the address works without a new query", TIMEOUT, || async {
        assert_eq!(tcp_server((address, 9000).into()).await?, POD);
        Ok(())
    })
    .await;
}

pub async fn a_policy_applies_to_calls_to_a_pod(mesh: &RunningMesh) {
    let name = format!("{POD}.members");
    apply(mesh, "eu-west", "deny", &[manifests::deny("us-west.mesh.local/ns/bookinfo/sa/bookinfo-curl")]);
    eventually("the pod denies us-west", TIMEOUT, || async {
        let response = load::get(mesh.client_proxy("us-west"), &format!("http://{}:9080/", host(&name))).await?;
        ensure!(response.status == 403, "{response:?}");
        Ok(())
    })
    .await;
    let address = resolve(mesh, "us-west", &name).await.unwrap();
    tcp_server((address, 9000).into()).await.expect_err("a connection to the address is denied");
    tunnelled_server(mesh, "us-west", &name).await.expect_err("a CONNECT is denied");
    wait_for_pod(mesh, "us-east", POD).await;
    manifests::remove(mesh, "eu-west", "deny");
    wait_for_pod(mesh, "us-west", POD).await;
}

pub async fn a_pod_that_leaves_loses_its_name(mesh: &RunningMesh) {
    let name = format!("{POD}.members");
    let address = resolve(mesh, "us-west", &name).await.unwrap();
    // Its sidecar stays, and reports the pod as unready. The pod of a sidecar that is lost would still be used.
    mesh.kill("eu-west", &["echo-v2-b.app"]).await;
    eventually("the name of the pod is gone", TIMEOUT, || ensure_no_such_name(mesh, "us-west", &name)).await;
    assert!(!resolve_all(mesh, "us-west", "members").await.unwrap().contains(&address));
    tcp_server((address, 9000).into()).await.expect_err("no other pod takes its connections");
    http_server(mesh, "us-west", &name).await.expect_err("no other pod takes its requests");
    wait_for_pod(mesh, "us-west", NEIGHBOUR).await;
    mesh.start("eu-west", &["echo-v2-b.app"]);
    wait_for_pod(mesh, "us-west", POD).await;
    assert_eq!(resolve(mesh, "us-west", &name).await.unwrap(), address, "the pod is back at its address");
}
