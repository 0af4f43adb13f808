//! The Service `uneven`, whose TCP port only eu-west has.

use anyhow::ensure;
use isthmus_client::admin;

use super::{
    TIMEOUT,
    clients::{host, http_server, resolve, tcp_server},
    manifests::{apply, exported_echo, http_port, tcp_port},
};
use crate::support::{RunningMesh, eventually, load};

const CONFLICT: &str = "us-east does not export port";

pub async fn a_port_leads_only_to_the_clusters_that_export_it(mesh: &RunningMesh) {
    apply(mesh, "us-east", "uneven", &exported_echo("uneven", &[http_port()]));
    apply(mesh, "eu-west", "uneven", &exported_echo("uneven", &[http_port(), tcp_port()]));
    wait_for_conflict(mesh, true).await;
    // The workload in us-east listens on the port too, and would greet.
    for client in ["us-east", "us-west"].repeat(10) {
        eventually(&format!("{client} reaches the port of eu-west"), TIMEOUT, || async {
            let server = tcp_server((resolve(mesh, client, "uneven").await?, 9000).into()).await?;
            assert!(server.ends_with(".eu-west"), "{client} has reached {server}");
            Ok(())
        })
        .await;
    }
    eventually("the common port stays in us-east", TIMEOUT, || async {
        let server = http_server(mesh, "us-east", "uneven").await?;
        ensure!(server.ends_with(".us-east"), "{server}");
        Ok(())
    })
    .await;
    let refused = load::get(mesh.client_proxy("us-west"), &format!("http://{}:81/", host("uneven"))).await.unwrap();
    assert!(format!("{refused:?}").contains("Service bookinfo/uneven has no port 81; it has"), "{refused:?}");
    apply(mesh, "us-east", "uneven", &exported_echo("uneven", &[http_port(), tcp_port()]));
    wait_for_conflict(mesh, false).await;
}

async fn wait_for_conflict(mesh: &RunningMesh, is_reported: bool) {
    for cluster in ["us-east", "eu-west"] {
        eventually(&format!("{cluster} reports the conflict: {is_reported}"), TIMEOUT, || async {
            let files = admin::get_json(mesh.control(cluster), "/api/config").await?;
            let row = files.as_array().into_iter().flatten().find(|row| row["file"] == "uneven.yaml");
            ensure!(row.is_some_and(|row| row["errors"].to_string().contains(CONFLICT) == is_reported), "{files}");
            Ok(())
        })
        .await;
    }
}
