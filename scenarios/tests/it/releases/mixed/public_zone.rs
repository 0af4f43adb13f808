//! A public zone while the control plane and the ingress of a cluster run different releases.

use std::net::{IpAddr, SocketAddr};

use anyhow::ensure;
use http::Method;
use isthmus_client::admin;
use isthmus_localmesh::{mesh_file::MeshFile, plan::bookinfo};
use isthmus_mesh::ports;
use serde_json::Value;
use tokio::process::Command;

use super::{CLUSTERS, MESH_LOCK, Release, TIMEOUT, test_each_release};
use crate::{
    clusterset::clients::dig_at,
    support::{RunningMesh, binary, eventually},
};

const OLD_CONTROL: &str = "us-east";
const OLD_INGRESS: &str = "us-west";
const CURRENT: &str = "eu-west";
const NAME: &str = "bookinfo.edge.test";

/// The ingress that a name server names.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Answer {
    Itself,
    Another,
}

test_each_release!(
    supported,
    a_drain_moves_visitors_whether_the_control_plane_or_the_ingress_is_older,
    ignore = "needs the binaries of earlier releases: ISTHMUS_RELEASES"
);

async fn a_drain_moves_visitors_whether_the_control_plane_or_the_ingress_is_older(release: &Release) {
    let _alone = MESH_LOCK.lock().await;
    // Release 0.4.0 has no zone. Its ingress must still accept what a control plane with a zone sends.
    let has_zone = release.is_at_least("0.5.0");
    let mesh = start(release, has_zone).await;
    for cluster in CLUSTERS {
        let ingress = ingress_of(&mesh, cluster);
        let is_name_server = has_zone || cluster == CURRENT;
        // Without a second ingress that reports on the name, a drained one has nowhere to send its visitors.
        let while_drained = if has_zone { Answer::Another } else { Answer::Itself };
        wait_for(ingress, 200, is_name_server.then_some(Answer::Itself)).await;
        run(&mesh, &["drain", cluster, "--at", cluster, "--over", "1s", "--for", "1h"]).await;
        wait_for(ingress, 503, is_name_server.then_some(while_drained)).await;
        if has_zone {
            assert!(dump(ingress).await.contains("servedElsewhere"), "the ingress of {cluster} has no withdrawal");
        }
        run(&mesh, &["undrain", cluster, "--at", cluster]).await;
        wait_for(ingress, 200, is_name_server.then_some(Answer::Itself)).await;
    }
    for cluster in [OLD_INGRESS, CURRENT] {
        let dump = dump(mesh.client_proxy(cluster).ip()).await;
        assert!(!dump.contains("edge.test"), "a sidecar of {cluster} has the zone");
    }
    mesh.supervisor.stop().await;
}

async fn start(release: &Release, has_zone: bool) -> RunningMesh {
    let plan = bookinfo::plan(3, 74).expect("the demo's plan").with_ingress(true);
    // A control plane refuses settings that it does not know.
    let mut listed = plan.clone();
    listed.clusters.retain(|cluster| has_zone || cluster.name.as_str() != OLD_CONTROL);
    let file = MeshFile::of_demo(&listed).expect("the demo's zone");
    let released = [format!("{OLD_CONTROL}/control"), format!("{OLD_INGRESS}/ingress.sidecar")];
    let script = release.beside(&binary(), &released.each_ref().map(String::as_str));
    let mesh = RunningMesh::start_of_file(plan, file, script).await;
    let folder = release.binary().canonicalize().expect("the binary is there").with_file_name("");
    let is_released = |pid| std::fs::read_link(format!("/proc/{pid}/exe")).is_ok_and(|path| path.starts_with(&folder));
    let processes = mesh.supervisor.processes();
    let running = processes.iter().filter(|process| process.pid.is_some_and(is_released));
    let mut names: Vec<_> = running.map(|process| format!("{}/{}", process.cluster, process.name)).collect();
    names.sort();
    assert_eq!(names, released, "these processes run the release");
    mesh
}

fn ingress_of(mesh: &RunningMesh, cluster: &str) -> IpAddr {
    let cluster = mesh.cluster(cluster);
    cluster.address_of(cluster.ingress().expect("each cluster has an ingress"))
}

/// Waits until an ingress gives load balancers this status, and resolvers this answer. `None`: it is no name server.
async fn wait_for(ingress: IpAddr, expected_status: u16, answer: Option<Answer>) {
    eventually(&format!("the ingress at {ingress} says {expected_status} and names {answer:?}"), TIMEOUT, || async {
        let health = SocketAddr::new(ingress, ports::HEALTH);
        let request = admin::json_request(Method::GET, health, "/healthz/serving", &Value::Null)?;
        let status = admin::send_request(health, request, TIMEOUT).await?.status;
        ensure!(status == expected_status, "{status}");
        if let Some(answer) = answer {
            let named: IpAddr = dig_at(ingress, &["+short", NAME]).await?.trim().parse()?;
            ensure!((named == ingress) == (answer == Answer::Itself), "it names {named}");
        }
        Ok(())
    })
    .await;
}

async fn dump(proxy: IpAddr) -> String {
    let dump = admin::get_json(SocketAddr::new(proxy, ports::ADMIN), "/config_dump").await;
    dump.expect("the proxy shows its configuration").to_string()
}

async fn run(mesh: &RunningMesh, arguments: &[&str]) {
    let mut command = Command::new(binary());
    command.arg("cluster").args(arguments).arg("--state-dir").arg(mesh.dir.path());
    let output = command.output().await.expect("the command runs");
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
}
