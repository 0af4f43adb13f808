//! Three zones, each with a client and a gateway: bytes stay in their zone, and `isthmus traffic` shows those that do not.

use std::{net::SocketAddr, time::Duration};

use isthmus_client::admin;
use isthmus_localmesh::plan::{Plan, WorkloadPlan, bookinfo};

use crate::support::{RunningMesh, eventually, load, prometheus, url};

const TIMEOUT: Duration = Duration::from_secs(90);
const ZONES: [&str; 3] = ["a", "b", "c"];
const GATEWAYS: [&str; 3] = ["gateway", "gateway-2", "gateway-3"];
/// What each client downloads.
const BYTES: f64 = 1_000_000.0;

/// us-west has the clients, and us-east has `echo`.
fn plan() -> Plan {
    let mut plan = bookinfo::plan(2, 203).expect("the demo's plan");
    let west = &mut plan.clusters[1];
    west.gateways = 3;
    west.zones = ZONES.map(|zone| format!("us-west-{zone}")).into();
    let curl = west.workloads[0].clone();
    west.workloads.truncate(1);
    for (index, zone) in (2..).zip(&ZONES[1..]) {
        let name = format!("curl-{zone}");
        west.workloads.push(WorkloadPlan { name, index, zone: format!("us-west-{zone}"), ..curl.clone() });
    }
    plan
}

async fn download(mesh: &RunningMesh, client: usize) {
    let west = mesh.cluster("us-west");
    let proxy = SocketAddr::new(west.address_of(&west.workloads[client]), 15080);
    for _ in 0..10 {
        eventually("a download succeeds", TIMEOUT, || async {
            let sample = load::get(proxy, &url("echo", "/bytes/100000")).await?;
            anyhow::ensure!(!sample.is_failure(), "the request failed");
            Ok(())
        })
        .await;
    }
}

/// Waits until control has counted `bytes`, of which a share in `expected` has crossed zones at the callers.
async fn expect_share(mesh: &RunningMesh, bytes: f64, expected: std::ops::Range<f64>) {
    eventually("the share that crossed zones is as expected", TIMEOUT, || async {
        let answer = admin::get_json(mesh.control("us-west"), "/api/v1/traffic?region_price=1").await?;
        let row = &answer["rows"][0];
        let figure = |name: &str| row["usage"][name].as_f64().unwrap_or_default();
        anyhow::ensure!(figure("received_bytes") >= bytes, "{answer}");
        let names = ["caller", "service", "from", "to"].map(|name| row[name].as_str().unwrap());
        assert_eq!(names, ["bookinfo/bookinfo-curl", "bookinfo/echo", "us-west", "us-east"]);
        let total = figure("sent_bytes") + figure("received_bytes");
        assert!((figure("cost") * 1e9 - total).abs() < 1.0, "{answer}");
        let share = figure("caller_cross_zone_bytes") / total;
        assert!(expected.contains(&share), "{share}: {answer}");
        println!("{:.1} % of {total} bytes crossed a zone on the way to the caller's gateway", share * 100.0);
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn under_5_percent_of_the_bytes_cross_a_zone_on_the_way_to_the_gateway_until_one_dies() {
    let mesh = RunningMesh::start_plan(plan()).await;
    mesh.wait_for_health("us-west", "us-east", "alive", TIMEOUT).await;
    for gateway in GATEWAYS {
        eventually("the gateway has a path, and all clients listen to it", TIMEOUT, || async {
            let scrape = prometheus::parse(&mesh.metrics("us-west", gateway).await);
            anyhow::ensure!(scrape.sum("isthmus_gateway_path_state", &[("state", "up")]) >= 1.0, "no path");
            anyhow::ensure!(scrape.sum("isthmus_gateway_notice_subscribers", &[]) >= 3.0, "too few clients");
            Ok(())
        })
        .await;
    }
    for client in 0..ZONES.len() {
        download(&mesh, client).await;
    }
    expect_share(&mesh, 3.0 * BYTES, 0.0..0.05).await;
    // This counter knows nothing of zones, so it confirms the share independently.
    for gateway in GATEWAYS {
        let scrape = prometheus::parse(&mesh.metrics("us-west", gateway).await);
        let received = scrape.sum("isthmus_gateway_bytes_total", &[("way", "received")]);
        assert!(received >= 0.85 * BYTES, "{gateway} carried {received} bytes");
    }

    mesh.kill("us-west", &["gateway-3"]).await;
    download(&mesh, 2).await;
    expect_share(&mesh, 4.0 * BYTES, 0.2..0.35).await;

    mesh.start("us-west", &["gateway-3"]);
    mesh.wait_ready("us-west", "gateway-3").await;
    eventually("the traffic returns to its zone", TIMEOUT, || async {
        download(&mesh, 2).await;
        let scrape = prometheus::parse(&mesh.metrics("us-west", "gateway-3").await);
        let bytes = scrape.sum("isthmus_gateway_zone_bytes_total", &[("side", "caller"), ("zone", "same")]);
        anyhow::ensure!(bytes >= BYTES, "{bytes} bytes have returned");
        Ok(())
    })
    .await;
}
