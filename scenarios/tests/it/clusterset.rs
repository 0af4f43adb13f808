//! The Multi-Cluster Services API with real processes on loopback: the pods of headless Services, ports that differ between
//! clusters, UDP, and the cluster proxy.
//!
//! All steps share one mesh. Each writes its own Services, which select the echo workloads of us-east and eu-west. us-west has
//! no such workload, so each of its calls crosses clusters.

pub(crate) mod clients;
mod cluster_proxy;
mod connections;
mod headless;
pub(crate) mod manifests;
mod udp;
mod uneven_ports;

use std::time::Duration;

use isthmus_localmesh::plan::{Plan, bookinfo};

use crate::support::RunningMesh;

const TIMEOUT: Duration = Duration::from_secs(60);
/// The cluster and the name of each echo workload.
const PODS: [(&str, &str); 3] = [("us-east", "echo-v1-b"), ("eu-west", "echo-v1-a"), ("eu-west", "echo-v2-b")];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pods_ports_datagrams_and_plain_workloads_are_reached_across_clusters() {
    let mesh = RunningMesh::start_plan(plan()).await;
    for (cluster, workload) in PODS {
        udp::start_echo(&mesh, cluster, workload).await;
    }
    headless::export(&mesh).await;
    headless::only_a_sidecar_that_has_asked_has_the_pods(&mesh).await;
    headless::the_name_of_the_service_lists_all_pods(&mesh).await;
    headless::the_name_of_a_pod_leads_to_that_pod(&mesh).await;
    udp::the_name_of_a_pod_leads_to_that_pod(&mesh).await;
    headless::a_restarted_sidecar_keeps_the_pods_and_their_addresses(&mesh).await;
    headless::a_policy_applies_to_calls_to_a_pod(&mesh).await;
    headless::a_pod_that_leaves_loses_its_name(&mesh).await;
    connections::a_pod_without_a_server_refuses_connections(&mesh).await;
    connections::the_drain_of_a_zone_counts_and_closes_connections(&mesh).await;
    connections::a_rejected_policy_is_reported_and_still_closes_connections(&mesh).await;
    uneven_ports::a_port_leads_only_to_the_clusters_that_export_it(&mesh).await;
    udp::payloads_of_any_size_cross_clusters(&mesh).await;
    udp::a_cluster_that_is_no_consumer_loses_its_flows(&mesh).await;
    cluster_proxy::start(&mesh).await;
    cluster_proxy::a_plain_client_calls_an_import(&mesh).await;
    cluster_proxy::a_policy_tells_the_proxy_from_a_meshed_caller(&mesh).await;
    cluster_proxy::a_plain_server_is_exported_while_the_proxy_runs(&mesh).await;
    udp::a_busy_flow_leaves_a_drained_and_a_dead_cluster(&mesh).await;
    mesh.supervisor.stop().await;
}

/// Returns the demo without the workloads that no step calls. The start of a mesh needs one workload of details.
fn plan() -> Plan {
    let mut plan = bookinfo::plan(3, 133).expect("the demo's plan");
    for cluster in &mut plan.clusters {
        let is_needed = |name: &str| name.starts_with("echo") || ["curl", "details-v1-a"].contains(&name);
        cluster.workloads.retain(|workload| is_needed(&workload.name));
    }
    let proxy = cluster_proxy::workload(&plan.clusters[0]);
    plan.clusters[0].workloads.push(proxy);
    plan
}
