//! Votes in a mesh of two clusters: one of them has the only vote, which can be transferred. With a witness all three
//! vote, and any one of them may fail.

use std::{net::SocketAddr, time::Duration};

use crate::support::{RunningMesh, eventually, load::get, url, with_only};
use isthmus_client::federation;
use isthmus_localmesh::plan::bookinfo;
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(120);
const HOUR: Duration = Duration::from_secs(3600);

async fn wait_for_voters(member: SocketAddr, expected: &[&str]) {
    eventually(&format!("{expected:?} are the voters"), TIMEOUT, || async {
        let status = federation::status(member).await?;
        let mut voters: Vec<_> = status["voters"].as_array().into_iter().flatten().filter_map(|v| v.as_str()).collect();
        voters.sort_unstable();
        // During a change of voters, a majority of the old ones is needed too.
        let is_stable = status["quorum"] == true && status["changing"] == false;
        anyhow::ensure!(voters == expected && is_stable, "{status}");
        Ok(())
    })
    .await;
}

async fn wait_until_ejected(member: SocketAddr, cluster: &str) {
    eventually(&format!("{cluster} is ejected"), TIMEOUT, || async {
        let status = federation::status(member).await?;
        let members = status["members"].as_array();
        let is_ejected = |row: &&Value| row["cluster"] == cluster && row["ejected"] == true;
        anyhow::ensure!(members.into_iter().flatten().any(|row| is_ejected(&row)), "{status}");
        Ok(())
    })
    .await;
}

/// Without a quorum, us-east ejects the witness locally at once, even if its member restarts; us-west follows when
/// there is a quorum.
async fn eject_without_a_quorum(mesh: &RunningMesh, east: SocketAddr, west: SocketAddr) {
    for cluster in ["us-west", "witness"] {
        mesh.kill(cluster, &["federation"]).await;
    }
    // While us-east misses only us-west, it refuses to give up the vote of the witness.
    eventually("us-east knows that it is alone", TIMEOUT, || async {
        let status = federation::status(east).await?;
        anyhow::ensure!(status["quorum"] == false && status["sessions"] == json!([]), "{status}");
        Ok(())
    })
    .await;
    let response = federation::eject(east, "witness").await.expect("us-east is an operator");
    assert!(response["local"] == true && response["why"].as_str().unwrap().contains("no quorum"), "{response}");
    wait_until_ejected(east, "witness").await;
    mesh.kill("us-east", &["federation"]).await;
    mesh.start("us-east", &["federation"]);
    wait_until_ejected(east, "witness").await;
    mesh.start("us-west", &["federation"]);
    wait_until_ejected(west, "witness").await;
    mesh.start("witness", &["federation"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_vote_is_transferred_and_with_a_witness_any_voter_may_fail() {
    let plan = with_only(bookinfo::plan(2, 150).expect("the demo's plan"), &["details"]);
    let mesh = RunningMesh::start_plan(bookinfo::with_witness(plan).expect("a name")).await;
    let [east, west] = ["us-east", "us-west"].map(|cluster| mesh.member(cluster));
    for member in [east, west] {
        wait_for_voters(member, &["us-east", "us-west", "witness"]).await;
    }
    for cluster in ["us-east", "witness"] {
        let dashboard = SocketAddr::new(mesh.control(cluster).ip(), isthmus_mesh::ports::DASHBOARD);
        eventually("the dashboard misses no path to the witness", TIMEOUT, || async {
            let summary = &isthmus_client::admin::get_json(dashboard, "/api/v1/mesh").await?["summary"];
            anyhow::ensure!(summary["headline"] == "All 3 clusters are healthy.", "{cluster}: {summary}");
            Ok(())
        })
        .await;
    }
    let error =
        federation::transfer_vote(east, "us-west").await.expect_err("the vote cannot be transferred with three voters");
    assert!(format!("{error:#}").contains("3 voters"), "{error:#}");
    mesh.kill("us-east", &["federation"]).await;
    eventually("two of three voters accept a write", TIMEOUT, || async {
        federation::create_token(west, "ap-south", HOUR).await.map(drop)
    })
    .await;
    mesh.start("us-east", &["federation"]);
    wait_for_voters(east, &["us-east", "us-west", "witness"]).await;
    // Only us-east, which bootstrapped the mesh, may eject a cluster. Without the witness, only one member votes.
    eject_without_a_quorum(&mesh, east, west).await;
    eventually("there is one voter", TIMEOUT, || async {
        let status = federation::status(east).await?;
        anyhow::ensure!(status["voters"].as_array().is_some_and(|voters| voters.len() == 1), "{status}");
        Ok(())
    })
    .await;
    let holder = federation::status(east).await.unwrap()["voters"][0].as_str().unwrap().to_owned();
    let other = if holder == "us-east" { "us-west" } else { "us-east" };
    // Members without a vote learn later who votes.
    for member in [east, west] {
        wait_for_voters(member, &[&holder]).await;
    }
    let error = federation::transfer_vote(mesh.member(other), other)
        .await
        .expect_err("a member without a vote cannot transfer it");
    assert!(format!("{error:#}").contains(&format!("{holder} has the vote")), "{error:#}");
    eventually("the vote is transferred", TIMEOUT, || async {
        federation::transfer_vote(mesh.member(&holder), other).await.map(drop)
    })
    .await;
    wait_for_voters(mesh.member(other), &[other]).await;
    mesh.kill(&holder, &["federation"]).await;
    // The remaining voter creates tokens without the other cluster. It may have to be elected first.
    eventually("the remaining voter accepts a write", TIMEOUT, || async {
        federation::create_token(mesh.member(other), "ap-north", HOUR).await.map(drop)
    })
    .await;
    let response = get(mesh.client_proxy("us-east"), &url("details", "/details/0")).await.expect("details responds");
    assert_eq!(response.status, 200, "{response:?}");
    mesh.supervisor.stop().await;
}
