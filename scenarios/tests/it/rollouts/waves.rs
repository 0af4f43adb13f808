//! What the controller of us-east is told while eu-west, the first wave, takes a release.

use std::{net::SocketAddr, process::Output};

use anyhow::ensure;
use isthmus_client::admin;
use isthmus_mesh::ports;
use serde_json::Value;

use super::{TIMEOUT, objects::canary};
use crate::{
    clusterset::manifests::apply,
    support::{RunningMesh, binary, eventually},
};

/// Waits until the webhook `may-start` of us-east responds with this status and reason.
async fn wait_for_answer(mesh: &RunningMesh, status: u16, reason: &str) {
    let address = SocketAddr::new(mesh.control("us-east").ip(), ports::ROLLOUTS);
    eventually(&format!("may-start responds with {status} {reason}"), TIMEOUT, || async {
        let request = http::Request::post("/rollout/bookinfo/cart/may-start").header("host", "isthmus-control");
        let response = admin::send_request(address, request.body("{}".into())?, TIMEOUT).await?;
        let text = String::from_utf8_lossy(&response.body);
        ensure!(response.status == status && text.starts_with(reason), "{} {text}", response.status);
        Ok(())
    })
    .await;
}

async fn rollout(mesh: &RunningMesh, args: &[&str]) -> Output {
    let mut command = tokio::process::Command::new(binary());
    command.arg("--state-dir").arg(mesh.dir.path()).arg("rollout").args(args);
    command.output().await.expect("the program runs")
}

pub async fn a_failure_holds_the_next_wave_and_a_success_releases_it(mesh: &RunningMesh) {
    apply(mesh, "eu-west", "canary", &[canary("2", "Succeeded", "1")]);
    apply(mesh, "us-east", "canary", &[canary("2", "Waiting", "1")]);
    wait_for_answer(mesh, 409, "eu-west has not rolled 2 out yet").await;
    apply(mesh, "eu-west", "canary", &[canary("2", "Failed", "2")]);
    wait_for_answer(mesh, 409, "2 has failed in eu-west").await;
    let status = rollout(mesh, &["status", "cart.bookinfo", "-o", "json"]).await;
    assert_eq!(status.status.code(), Some(1), "{status:?}");
    let rows = &serde_json::from_slice::<Value>(&status.stdout).unwrap()[0]["clusters"];
    assert_eq!(rows[0]["state"], "failed", "{rows}");
    assert_eq!(rows[1]["waitsFor"][0]["cluster"], "eu-west", "{rows}");
    apply(mesh, "eu-west", "canary", &[canary("2", "Succeeded", "2-again")]);
    wait_for_answer(mesh, 200, "no cluster holds 2 back").await;
    assert!(rollout(mesh, &["status"]).await.status.success());
}

pub async fn a_dead_cluster_holds_the_next_wave_until_it_is_skipped(mesh: &RunningMesh) {
    wait_for_answer(mesh, 409, "eu-west cannot be reached").await;
    let skip = rollout(mesh, &["skip", "eu-west"]).await;
    let text = String::from_utf8_lossy(&skip.stdout);
    assert_eq!(text, "us-east: 2 of bookinfo/cart no longer waits for eu-west in us-east\n", "{skip:?}");
    mesh.restart("us-east", &["control"]).await;
    wait_for_answer(mesh, 200, "no cluster holds 2 back").await;
    apply(mesh, "us-east", "canary", &[canary("3", "Waiting", "1")]);
    wait_for_answer(mesh, 409, "eu-west cannot be reached").await;
}
