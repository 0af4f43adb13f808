//! UDP from the client of us-west to echo servers of this test, which listen at the addresses of the echo workloads.

use std::{net::SocketAddr, time::Duration};

use anyhow::{Result, ensure};
use isthmus_client::admin;
use isthmus_wire::datagram::MAX_PAYLOAD;
use serde_json::json;
use tokio::{net::UdpSocket, process::Command, time::timeout};

use super::{
    PODS, TIMEOUT,
    clients::{ensure_no_such_name, resolve, workload_address},
    manifests::{UDP_PORT, apply, export, exported_echo, udp_port},
};
use crate::support::{RunningMesh, binary, eventually};

/// The payload that a server answers with its name. It returns any other payload unchanged.
const WHO: &[u8] = b"who";
/// The beginning of that answer.
const NAME_PREFIX: &str = "I am ";
/// After this time a client sends again.
const REPLY_TIMEOUT: Duration = Duration::from_millis(500);
/// Shorter than the idle timeout of a flow, so that a flow cannot pass by ending and starting anew.
const MOVE_TIMEOUT: Duration = Duration::from_secs(25);
/// The largest payload of UDP over IPv4.
const MAX_IPV4_PAYLOAD: usize = 65_507;

/// Starts a server that runs until the test ends.
pub async fn start_echo(mesh: &RunningMesh, cluster: &str, workload: &str) {
    let address = SocketAddr::new(workload_address(mesh, cluster, workload), UDP_PORT);
    let socket = UdpSocket::bind(address).await.expect("the port is free");
    let name = format!("{NAME_PREFIX}{workload}.{cluster}");
    tokio::spawn(async move {
        let mut buffer = vec![0; MAX_PAYLOAD];
        loop {
            let (length, client) = socket.recv_from(&mut buffer).await.expect("the server receives");
            let payload = &buffer[..length];
            let reply = if payload == WHO { name.as_bytes() } else { payload };
            socket.send_to(reply, client).await.expect("the server replies");
        }
    });
}

/// One socket of a client. It is connected, so it takes only replies from the address that it sends to.
pub struct Flow(UdpSocket);

impl Flow {
    pub async fn connect(address: SocketAddr) -> Self {
        let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a free port");
        socket.connect(address).await.expect("the address is on loopback");
        Self(socket)
    }

    /// Waits until the client of a cluster resolves a name.
    async fn by_name(mesh: &RunningMesh, client: &str, name: &str) -> Self {
        let is_known = || async { resolve(mesh, client, name).await.map(drop) };
        eventually(&format!("{client} resolves {name}"), TIMEOUT, is_known).await;
        Self::connect((resolve(mesh, client, name).await.unwrap(), UDP_PORT).into()).await
    }

    async fn exchange(&self, payload: &[u8]) -> Result<Vec<u8>> {
        let mut buffer = vec![0; MAX_PAYLOAD];
        // These are late replies to earlier datagrams.
        while self.0.try_recv(&mut buffer).is_ok() {}
        self.0.send(payload).await?;
        let length = timeout(REPLY_TIMEOUT, self.0.recv(&mut buffer)).await??;
        Ok(buffer[..length].to_vec())
    }

    /// Returns `WORKLOAD.CLUSTER` of the server that answers.
    async fn server(&self) -> Result<String> {
        let reply = String::from_utf8(self.exchange(WHO).await?)?;
        let name = reply.strip_prefix(NAME_PREFIX).map(String::from);
        name.ok_or_else(|| anyhow::anyhow!("the reply is that to another datagram"))
    }

    /// Sends until a server answers that is wanted, and returns it.
    pub async fn wait_for_server(&self, what: &str, limit: Duration, is_wanted: impl Fn(&str) -> bool) -> String {
        let found = std::cell::RefCell::new(String::new());
        eventually(what, limit, || async {
            let server = self.server().await?;
            ensure!(is_wanted(&server), "{server} answers");
            found.replace(server);
            Ok(())
        })
        .await;
        found.into_inner()
    }
}

fn cluster_of(server: &str) -> &str {
    server.split_once('.').expect("WORKLOAD.CLUSTER").1
}

pub async fn the_name_of_a_pod_leads_to_that_pod(mesh: &RunningMesh) {
    for client in ["us-west", "us-east"].repeat(3) {
        for (cluster, workload) in PODS {
            let pod = format!("{workload}.{cluster}");
            let flow = Flow::by_name(mesh, client, &format!("{pod}.members")).await;
            assert_eq!(flow.wait_for_server(&format!("{pod} answers {client}"), TIMEOUT, |_| true).await, pod);
        }
    }
    let services = admin::get_json(mesh.control("us-west"), "/api/services").await.unwrap();
    let row = services.as_array().into_iter().flatten().find(|row| row["service"] == "bookinfo/members");
    assert!(row.is_some_and(|row| row["ports"].to_string().contains(&format!("{UDP_PORT}/udp"))), "{services}");
}

pub async fn payloads_of_any_size_cross_clusters(mesh: &RunningMesh) {
    for cluster in ["us-east", "eu-west"] {
        apply(mesh, cluster, "beacon", &exported_echo("beacon", &[udp_port()]));
    }
    let flow = Flow::by_name(mesh, "us-west", "beacon").await;
    // The first datagram travels with the header of its flow. A QUIC datagram holds about 1,200 bytes.
    for length in [0, 1, 1_000, 1_500, 9_000, MAX_IPV4_PAYLOAD, 0] {
        let payload: Vec<_> = std::iter::repeat_with(|| fastrand::u8(..)).take(length).collect();
        eventually(&format!("{length} bytes come back"), TIMEOUT, || async {
            let reply = flow.exchange(&payload).await?;
            ensure!(reply == payload, "{} other bytes came back", reply.len());
            Ok(())
        })
        .await;
    }
}

pub async fn a_cluster_that_is_no_consumer_loses_its_flows(mesh: &RunningMesh) {
    let [service, to_all] = exported_echo("private", &[udp_port()]);
    apply(mesh, "eu-west", "private", &[service.clone(), to_all]);
    let excluded = Flow::by_name(mesh, "us-west", "private").await;
    excluded.wait_for_server("eu-west answers us-west", TIMEOUT, |_| true).await;
    apply(mesh, "eu-west", "private", &[service, export("private", json!({"consumers": ["us-east"]}))]);
    eventually("us-west loses the name and its flow", TIMEOUT, || async {
        ensure_no_such_name(mesh, "us-west", "private").await?;
        ensure!(excluded.server().await.is_err(), "the flow is answered");
        Ok(())
    })
    .await;
    let allowed = Flow::by_name(mesh, "us-east", "private").await;
    allowed.wait_for_server("eu-west answers us-east", TIMEOUT, |server| cluster_of(server) == "eu-west").await;
    excluded.server().await.expect_err("us-west stays excluded");
}

/// Leaves one cluster dead.
pub async fn a_busy_flow_leaves_a_drained_and_a_dead_cluster(mesh: &RunningMesh) {
    let flow = Flow::by_name(mesh, "us-west", "beacon").await;
    let first = flow.wait_for_server("a cluster answers", TIMEOUT, |_| true).await;
    let drained = cluster_of(&first);
    operate(mesh, &["drain", drained, "--over", "1s", "--for", "1h"]).await;
    let is_elsewhere = |server: &str| cluster_of(server) != drained;
    flow.wait_for_server(&format!("the flow leaves the drained {drained}"), MOVE_TIMEOUT, is_elsewhere).await;
    // A client that names a pod has chosen its cluster, so the drain does not apply.
    let to_pod = Flow::by_name(mesh, "us-west", &format!("{first}.members")).await;
    assert_eq!(to_pod.wait_for_server("a pod of the drained cluster answers", TIMEOUT, |_| true).await, first);
    operate(mesh, &["undrain", drained]).await;
    // The flow may have returned by now.
    let second = flow.wait_for_server("a cluster answers", TIMEOUT, |_| true).await;
    let dead = cluster_of(&second);
    mesh.kill(dead, &[]).await;
    let is_elsewhere = |server: &str| cluster_of(server) != dead;
    flow.wait_for_server(&format!("the flow leaves the dead {dead}"), MOVE_TIMEOUT, is_elsewhere).await;
}

/// Runs a subcommand of `isthmus cluster` at us-west.
async fn operate(mesh: &RunningMesh, args: &[&str]) {
    let mut command = Command::new(binary());
    command.arg("cluster").args(args).args(["--at", "us-west", "--state-dir"]).arg(mesh.dir.path());
    let output = command.output().await.expect("the command runs");
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
}
