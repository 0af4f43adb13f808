//! The cluster proxy of us-east, with a client and a server that have no sidecar. There is no kube-proxy here, so the client
//! connects to the proxy's listeners itself.

use std::{collections::BTreeMap, net::SocketAddr};

use anyhow::{Result, ensure};
use isthmus_client::admin;
use isthmus_localmesh::plan::{ClusterPlan, WorkloadPlan};
use isthmus_mesh::{
    model::cluster_proxy::{NAME_LABEL, NAMESPACE_LABEL, POD_ANNOTATION, SERVICE_ACCOUNT},
    name::SYSTEM_NAMESPACE,
};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
};

use super::{
    TIMEOUT,
    clients::{host, http_server, read_line, tcp_server, workload_address},
    manifests::{self, UDP_PORT, apply, exported_echo, http_port, tcp_port, udp_port},
    udp::Flow,
};
use crate::support::{RunningMesh, eventually};

const PROCESS: &str = "cluster-proxy.sidecar";
const PRINCIPAL: &str = "us-east.mesh.local/ns/isthmus-system/sa/cluster-proxy";
/// The proxy's listeners for the import `stock`.
const HTTP_LISTENER: u16 = 16_001;
const TCP_LISTENER: u16 = 16_002;
const UDP_LISTENER: u16 = 16_003;
/// Its listeners for one pod of the import `members`.
const POD_TCP_LISTENER: u16 = 16_004;
const POD_UDP_LISTENER: u16 = 16_005;
const POD: &str = "echo-v2-b.eu-west";
/// The position among the workloads whose address the plain server has. No workload of the plan is there.
const PLAIN_SERVER_INDEX: u8 = 61;

/// Returns the workload that the local mesh enrols and supervises. It is an idle sidecar until [`start`].
pub fn workload(cluster: &ClusterPlan) -> WorkloadPlan {
    WorkloadPlan {
        name: SERVICE_ACCOUNT.into(),
        index: 60,
        namespace: SYSTEM_NAMESPACE.into(),
        service_account: SERVICE_ACCOUNT.into(),
        zone: cluster.first_zone().into(),
        labels: BTreeMap::new(),
        app: None,
    }
}

pub async fn start(mesh: &RunningMesh) {
    mesh.kill("us-east", &[PROCESS]).await;
    let file = mesh.state.process_config(&mesh.cluster("us-east").name, PROCESS);
    let config = std::fs::read_to_string(&file).expect("the proxy has a configuration");
    std::fs::write(&file, format!("{}\ncluster_proxy: true\n", config.trim_end())).expect("the file is written");
    mesh.start("us-east", &[PROCESS]);
    mesh.wait_ready("us-east", PROCESS).await;
}

fn listener(mesh: &RunningMesh, port: u16) -> SocketAddr {
    SocketAddr::new(workload_address(mesh, "us-east", SERVICE_ACCOUNT), port)
}

/// Returns a Service as control writes it on Kubernetes.
fn proxy_service(import: &str, ports: Value) -> Value {
    let labels = json!({NAMESPACE_LABEL: "bookinfo", NAME_LABEL: import});
    let metadata = json!({"name": format!("import-{import}"), "namespace": SYSTEM_NAMESPACE, "labels": labels});
    json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": {"ports": ports}})
}

pub async fn a_plain_client_calls_an_import(mesh: &RunningMesh) {
    apply(mesh, "eu-west", "stock", &exported_echo("stock", &[http_port(), tcp_port(), udp_port()]));
    let ports = json!([
        {"name": "http", "port": 9080, "targetPort": HTTP_LISTENER},
        {"name": "tcp", "port": 9000, "targetPort": TCP_LISTENER},
        {"name": "gossip", "port": UDP_PORT, "protocol": "UDP", "targetPort": UDP_LISTENER},
    ]);
    let pod_ports = json!([
        {"name": "tcp", "port": 9000, "targetPort": POD_TCP_LISTENER},
        {"name": "gossip", "port": UDP_PORT, "protocol": "UDP", "targetPort": POD_UDP_LISTENER},
    ]);
    let mut of_pod = proxy_service("members", pod_ports);
    of_pod["metadata"]["annotations"] = json!({POD_ANNOTATION: POD});
    apply(mesh, "us-east", "proxy-services", &[proxy_service("stock", ports), of_pod]);
    eventually("the plain client reaches the import and the pod", TIMEOUT, || async {
        let server = tcp_server(listener(mesh, TCP_LISTENER)).await?;
        assert!(server.ends_with(".eu-west"), "{server}");
        assert_eq!(tcp_server(listener(mesh, POD_TCP_LISTENER)).await?, POD);
        let response = plain_get(mesh).await?;
        ensure!(response.status == 200, "{}", response.status);
        let received: Value = serde_json::from_slice(&response.body)?;
        assert_eq!(received["peer_identity"], format!("spiffe://{PRINCIPAL}"), "{received}");
        Ok(())
    })
    .await;
    let to_import = Flow::connect(listener(mesh, UDP_LISTENER)).await;
    to_import.wait_for_server("the import answers by UDP", TIMEOUT, |server| server.ends_with(".eu-west")).await;
    let to_pod = Flow::connect(listener(mesh, POD_UDP_LISTENER)).await;
    assert_eq!(to_pod.wait_for_server("the pod answers by UDP", TIMEOUT, |_| true).await, POD);
}

async fn plain_get(mesh: &RunningMesh) -> Result<admin::Response> {
    let request = http::Request::get("/").header("host", format!("{}:9080", host("stock"))).body(Default::default())?;
    admin::send_request(listener(mesh, HTTP_LISTENER), request, TIMEOUT).await
}

async fn wait_for_plain_status(mesh: &RunningMesh, status: u16) {
    eventually(&format!("the plain client gets {status}"), TIMEOUT, || async {
        let response = plain_get(mesh).await?;
        ensure!(response.status == status, "{}", response.status);
        Ok(())
    })
    .await;
}

async fn wait_for_server(mesh: &RunningMesh, client: &str, service: &str, suffix: &str) {
    eventually(&format!("{service} is served to {client} by {suffix}"), TIMEOUT, || async {
        let server = http_server(mesh, client, service).await?;
        ensure!(server.ends_with(suffix), "{server}");
        Ok(())
    })
    .await;
}

pub async fn a_policy_tells_the_proxy_from_a_meshed_caller(mesh: &RunningMesh) {
    apply(mesh, "eu-west", "deny", &[manifests::deny(PRINCIPAL)]);
    wait_for_plain_status(mesh, 403).await;
    wait_for_server(mesh, "us-east", "stock", "eu-west").await;
    manifests::remove(mesh, "eu-west", "deny");
    wait_for_plain_status(mesh, 200).await;
}

/// Leaves the proxy stopped.
pub async fn a_plain_server_is_exported_while_the_proxy_runs(mesh: &RunningMesh) {
    let server = start_plain_server(mesh).await;
    let slice = json!({
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {"name": "legacy-1", "namespace": "bookinfo", "labels": {"kubernetes.io/service-name": "legacy"}},
        "addressType": "IPv4",
        "endpoints": [{"addresses": [server.ip()]}],
        "ports": [{"name": "http", "port": server.port()}],
    });
    // Without the policy, us-west may prefer eu-west from the start.
    let spec = json!({"services": {"names": ["legacy"]}, "tiers": [{"name": "first", "clusters": ["us-east"]}]});
    apply(mesh, "us-west", "legacy", &[manifests::object("isthmus.dev/v1alpha1", "FailoverPolicy", "legacy", spec)]);
    let service = manifests::service("legacy", json!({"ports": [http_port()]}));
    apply(mesh, "us-east", "legacy", &[service, slice, manifests::export("legacy", json!({}))]);
    wait_for_server(mesh, "us-west", "legacy", "plain.us-east").await;
    eventually("the client has seen the identity of the proxy", TIMEOUT, || async {
        let metrics = mesh.metrics("us-west", "curl").await;
        let of_service: Vec<_> = metrics.lines().filter(|line| line.contains("legacy.bookinfo")).collect();
        let identity = format!("destination_principal=\"spiffe://{PRINCIPAL}\"");
        ensure!(of_service.iter().any(|line| line.contains(&identity)), "{of_service:#?}");
        Ok(())
    })
    .await;
    apply(mesh, "eu-west", "legacy", &exported_echo("legacy", &[http_port()]));
    eventually("us-west knows the second export", TIMEOUT, || async {
        let rows = admin::get_json(mesh.control("us-west"), "/api/endpoints?service=bookinfo/legacy").await?;
        ensure!(rows.to_string().contains("eu-west"), "{rows}");
        Ok(())
    })
    .await;
    wait_for_server(mesh, "us-west", "legacy", "plain.us-east").await;
    mesh.kill("us-east", &[PROCESS]).await;
    wait_for_server(mesh, "us-west", "legacy", "eu-west").await;
}

/// Starts an HTTP server without TLS that runs until the test ends.
async fn start_plain_server(mesh: &RunningMesh) -> SocketAddr {
    let address = mesh.cluster("us-east").addresses().workload(PLAIN_SERVER_INDEX);
    let listener = TcpListener::bind((address, 0)).await.expect("a free port");
    let bound = listener.local_addr().expect("it is bound");
    tokio::spawn(async move {
        loop {
            tokio::spawn(answer(listener.accept().await.expect("the server accepts").0));
        }
    });
    bound
}

async fn answer(stream: TcpStream) -> Result<()> {
    let mut stream = BufReader::new(stream);
    while read_line(&mut stream).await? != "\r\n" {}
    let response = "HTTP/1.1 200 OK\r\nx-served-by: plain\r\nx-served-cluster: us-east\r\ncontent-length: 0\r\n\
                    connection: close\r\n\r\n";
    Ok(stream.write_all(response.as_bytes()).await?)
}
