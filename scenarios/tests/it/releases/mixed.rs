//! One mesh with two releases, as during an upgrade that takes one cluster after the other.

mod public_zone;

use std::path::{Path, PathBuf};

use isthmus_client::admin;
use isthmus_localmesh::plan::bookinfo;
use serde_json::json;
use tokio::process::Command;

use super::{MESH_LOCK, TIMEOUT, each::test_each_release, released::Release};
use crate::{
    clusterset::{
        clients::resolve,
        manifests::{apply, exported_headless, http_port, object, udp_port},
    },
    support::{RunningMesh, binary, eventually, load::get, url},
};

const CLUSTERS: [&str; 3] = ["us-east", "us-west", "eu-west"];

test_each_release!(
    supported,
    a_cluster_of_a_released_build_works_beside_two_of_this_one,
    ignore = "needs the binaries of earlier releases: ISTHMUS_RELEASES"
);

async fn a_cluster_of_a_released_build_works_beside_two_of_this_one(release: &Release) {
    let _alone = MESH_LOCK.lock().await;
    works_together(release, 74, &["us-west"]).await;
}

test_each_release!(
    supported,
    two_clusters_of_a_released_build_work_beside_one_of_this,
    ignore = "needs the binaries of earlier releases: ISTHMUS_RELEASES"
);

async fn two_clusters_of_a_released_build_work_beside_one_of_this(release: &Release) {
    let _alone = MESH_LOCK.lock().await;
    works_together(release, 78, &["us-east", "eu-west"]).await;
}

/// Starts a mesh in which the clusters `released` run the release, and uses it as operators do.
async fn works_together(release: &Release, first_number: u8, released: &[&str]) {
    println!("{released:?} run release {}, the others this build", release.name());
    let plan = bookinfo::plan(3, first_number).expect("the demo's plan");
    let mesh = RunningMesh::start_with_binary(plan, release.beside(&binary(), released)).await;
    let binary_of = |cluster: &str| if released.contains(&cluster) { release.binary() } else { binary() };
    for cluster in CLUSTERS {
        assert!(runs(&mesh, cluster, &binary_of(cluster)), "{cluster} runs the wrong build");
        for other in CLUSTERS.into_iter().filter(|other| *other != cluster) {
            mesh.wait_for_health(cluster, other, "alive", TIMEOUT).await;
        }
    }
    // Only us-west has details, and it has neither ratings nor echo.
    wait_until_served_by(&mesh, "us-east", "details", &["us-west"]).await;
    wait_until_served_by(&mesh, "eu-west", "details", &["us-west"]).await;
    wait_until_served_by(&mesh, "us-west", "ratings", &["us-east", "eu-west"]).await;
    a_headless_export_is_called_by_both_builds(&mesh, released).await;
    if !release.is_at_least("0.5.0") {
        clusters_that_cannot_rehearse_are_not_checked(&mesh, released).await;
    }
    drain_applies_everywhere(&mesh, "us-east", "eu-west", &binary_of("us-east")).await;
    drain_applies_everywhere(&mesh, "us-west", "us-west", &binary_of("us-west")).await;
    if release.is_at_least("0.4.0") {
        both_builds_hand_a_service_over(&mesh, binary_of).await;
    }
    // The remaining two clusters run different builds.
    mesh.kill("us-east", &[]).await;
    wait_until_served_by(&mesh, "us-west", "ratings", &["eu-west"]).await;
    mesh.wait_for_health("us-west", "us-east", "dead", TIMEOUT).await;
    mesh.wait_for_health("eu-west", "us-east", "dead", TIMEOUT).await;
    mesh.supervisor.stop().await;
}

/// Returns true if the control plane of a cluster runs this binary.
fn runs(mesh: &RunningMesh, cluster: &str, binary: &Path) -> bool {
    let processes = mesh.supervisor.processes();
    let control = processes.iter().find(|process| process.cluster.as_str() == cluster && process.name == "control");
    let pid = control.and_then(|control| control.pid).expect("control runs");
    let running = std::fs::read_link(format!("/proc/{pid}/exe")).expect("its binary is known");
    running == binary.canonicalize().expect("the binary is there")
}

async fn wait_until_served_by(mesh: &RunningMesh, client: &str, service: &str, clusters: &[&str]) {
    let path = format!("/{service}/0");
    eventually(&format!("{service} is served to {client} by one of {clusters:?}"), TIMEOUT, || async {
        let got = get(mesh.client_proxy(client), &url(service, &path)).await?;
        anyhow::ensure!(got.status == 200 && clusters.contains(&got.cluster.as_str()), "{got:?}");
        Ok(())
    })
    .await;
}

/// The release must accept this build's export with pods and a UDP port, and call it as a whole.
async fn a_headless_export_is_called_by_both_builds(mesh: &RunningMesh, released: &[&str]) {
    let current: Vec<_> = CLUSTERS.into_iter().filter(|cluster| !released.contains(cluster)).collect();
    let exporter = current[0];
    apply(mesh, exporter, "members", &exported_headless("members", "reviews", &[http_port(), udp_port()]));
    let wait_for = async |client: &str, name: &str| {
        eventually(&format!("{name} is served to {client} by {exporter}"), TIMEOUT, || async {
            let got = get(mesh.client_proxy(client), &url(name, "/reviews/0")).await?;
            anyhow::ensure!(got.status == 200 && got.cluster == exporter, "{got:?}");
            Ok(())
        })
        .await;
    };
    for client in released {
        wait_for(client, "members").await;
    }
    let workload = mesh.cluster(exporter).workload("reviews").expect("every cluster has reviews");
    let pod = format!("{}.{exporter}.members", workload.name);
    for client in &current[1..] {
        wait_for(client, &pod).await;
        resolve(mesh, client, &pod).await.expect("the name of the pod resolves");
    }
}

async fn clusters_that_cannot_rehearse_are_not_checked(mesh: &RunningMesh, released: &[&str]) {
    let current = CLUSTERS.into_iter().find(|cluster| !released.contains(cluster)).expect("a cluster runs this build");
    for cluster in released {
        eventually(&format!("{current} lists {cluster} as not checked"), TIMEOUT, || async {
            let forecast = admin::get_json(mesh.control(current), &format!("/api/v1/forecast?down={current}")).await?;
            let findings = forecast["readiness"]["findings"].as_array().into_iter().flatten();
            let unchecked = findings.filter(|finding| finding["state"] == "unchecked");
            let mut texts = unchecked.filter_map(|finding| finding["text"].as_str());
            anyhow::ensure!(texts.any(|text| text.starts_with(&format!("{cluster}, which runs"))), "{forecast}");
            Ok(())
        })
        .await;
    }
}

/// us-east and us-west run different builds. Each hands a single-active service to the other, with its own command.
async fn both_builds_hand_a_service_over(mesh: &RunningMesh, binary_of: impl Fn(&str) -> PathBuf) {
    let spec = json!({"services": {"names": ["reviews"]}, "singleActive": {"initialCluster": "us-east"}});
    apply(mesh, "us-east", "one-writer", &[object("isthmus.dev/v1alpha1", "FailoverPolicy", "one-writer", spec)]);
    let wait_until_active = async |active: &str| {
        for client in CLUSTERS {
            wait_until_served_by(mesh, client, "reviews", &[active]).await;
        }
    };
    wait_until_active("us-east").await;
    for [from, to] in [["us-east", "us-west"], ["us-west", "us-east"]] {
        // The command refuses until all clusters have the policy.
        eventually(&format!("the switchover to {to}"), TIMEOUT, || async {
            let mut command = Command::new(binary_of(from));
            command.args(["switchover", "reviews.bookinfo", "--to", to, "--state-dir"]).arg(mesh.dir.path());
            let output = command.output().await?;
            anyhow::ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
            Ok(())
        })
        .await;
        wait_until_active(to).await;
    }
}

/// A drain that one cluster starts, with the command of its build, applies in all clusters, and so does its end.
async fn drain_applies_everywhere(mesh: &RunningMesh, at: &str, drained: &str, binary: &Path) {
    let run = async |subcommand: &str, rest: &[&str]| {
        let mut command = Command::new(binary);
        command.args(["cluster", subcommand, drained, "--at", at, "--state-dir"]).arg(mesh.dir.path()).args(rest);
        let output = command.output().await.expect("the command runs");
        assert!(
            output.status.success(),
            "{subcommand} of {drained} at {at}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
    };
    run("drain", &["--over", "1s", "--for", "1h"]).await;
    wait_for_drain(mesh, drained, true).await;
    let others: Vec<_> = CLUSTERS.into_iter().filter(|cluster| *cluster != drained).collect();
    // The drained cluster has endpoints of reviews, and does not use them either.
    wait_until_served_by(mesh, drained, "reviews", &others).await;
    run("undrain", &[]).await;
    wait_for_drain(mesh, drained, false).await;
}

async fn wait_for_drain(mesh: &RunningMesh, drained: &str, is_drained: bool) {
    let name = format!("drain-{drained}");
    for cluster in CLUSTERS {
        eventually(&format!("{name} applies in {cluster}: {is_drained}"), TIMEOUT, || async {
            let rows = admin::get_json(mesh.control(cluster), "/api/verbs").await?;
            let row = rows.as_array().into_iter().flatten().find(|row| row["name"] == name.as_str());
            let is_active = row.is_some_and(|row| row["leaves"] == 0.0);
            anyhow::ensure!(is_active == is_drained, "{rows}");
            Ok(())
        })
        .await;
    }
}
