//! A heavy connection takes a lane, and loses no byte when the gateways of its lanes restart or die.

use std::time::{Duration, Instant};

use isthmus_localmesh::plan::bookinfo;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{interval, timeout},
};

use super::{TIMEOUT, metric_sum, open_connections::tcp};
use crate::support::{RunningMesh, with_only};

/// Checks the echo of a quarter of a megabyte that begins with the number `first`.
async fn echo(connection: &mut TcpStream, first: u32) {
    let sent: Vec<_> = (first..first + 62_500).flat_map(u32::to_be_bytes).collect();
    let mut received = vec![0; sent.len()];
    let (mut from, mut to) = connection.split();
    let both = async { tokio::try_join!(to.write_all(&sent), from.read_exact(&mut received)) };
    timeout(TIMEOUT, both).await.expect("the connection hangs").expect("the connection broke");
    assert!(received == sent, "the echo differs");
}

/// Keeps the connection busy until a lane carries it, and returns the gateway that this lane passes in `cluster`.
async fn echo_until_on_lane(mesh: &RunningMesh, cluster: &str, connection: &mut TcpStream) -> &'static str {
    let began = Instant::now();
    // A processor without pauses would look like a path with a queue.
    let mut pace = interval(Duration::from_millis(200));
    loop {
        assert!(began.elapsed() < TIMEOUT, "no lane passes {cluster}");
        for (first, gateway) in [(0, "gateway"), (1, "gateway-2")] {
            pace.tick().await;
            let carried = || metric_sum(mesh, cluster, gateway, "isthmus_gateway_lane_bytes_total");
            let before = carried().await;
            echo(connection, first).await;
            if carried().await >= before + 500_000 {
                return gateway;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_heavy_connection_takes_lanes_and_outlives_their_gateways() {
    let mut plan = bookinfo::with_gateways(bookinfo::plan(2, 153).expect("the demo's plan"), 2);
    plan.tuning.lanes = true;
    let mesh = RunningMesh::start_plan(with_only(plan, &["echo", "reviews"])).await;
    mesh.wait_for_health("us-west", "us-east", "alive", TIMEOUT).await;
    mesh.wait_for_response("us-west", &crate::support::url("echo", "/")).await;
    let mut connection = tcp(mesh.client_proxy("us-west")).await.expect("a connection opens").0;

    let restarted = [echo_until_on_lane(&mesh, "us-east", &mut connection).await];
    tokio::join!(echo(&mut connection, 2), mesh.restart("us-east", &restarted));
    let killed = [echo_until_on_lane(&mesh, "us-west", &mut connection).await];
    tokio::join!(echo(&mut connection, 3), mesh.kill("us-west", &killed));
    echo(&mut connection, 4).await;
}
