//! Conformance suites of others: gRPC's interoperability tests, and h2spec for HTTP/2. Servers that pass a suite when they
//! are asked directly pass it through the mesh, too: from their own cluster, and from another one.
//!
//! All suites share one mesh.

mod go_tools;
mod grpc;
mod http2;

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use crate::support::{RunningMesh, url, with_only};
use go_tools::GoTools;
use isthmus_localmesh::plan::bookinfo;
use tokio::process::Command;

/// A service with a port for the server of each suite.
const SERVICE: &str = include_str!("conformance/service.yaml");
const GRPC_PORT: u16 = 7000;
const HTTP2_PORT: u16 = 7001;
/// A command that hangs fails after this time.
const TIMEOUT: Duration = Duration::from_secs(120);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn foreign_suites_pass_inside_a_cluster_and_across_clusters() {
    let tools = go_tools::find();
    let plan = bookinfo::plan(2, 84).expect("the demo's plan");
    let mesh = RunningMesh::start_plan(with_only(plan, &["echo", "reviews"])).await;
    let cluster = mesh.cluster("us-east");
    let server = cluster.address_of(cluster.workload("echo").expect("the demo has it"));
    let _grpc_server = grpc::start_server(&tools, SocketAddr::new(server, GRPC_PORT)).await;
    http2::start_server(SocketAddr::new(server, HTTP2_PORT)).await;
    std::fs::write(mesh.config_dir("us-east").join("conformance.yaml"), SERVICE).expect("the file is written");

    let mut failures = run(&tools, "without the mesh", server).await;
    for (route, client) in [("inside a cluster", "us-east"), ("across clusters", "us-west")] {
        mesh.wait_for_response(client, &url("conformance", "/x")).await;
        let address = mesh.service_address(client, "conformance").await;
        failures.extend(run(&tools, route, address.ip()).await);
    }
    mesh.supervisor.stop().await;
    assert!(failures.is_empty(), "cases fail\n\n{}", failures.join("\n\n"));
}

/// Runs both suites, and returns what they say of cases that fail.
async fn run(tools: &GoTools, route: &str, server: IpAddr) -> Vec<String> {
    let mut failures = grpc::run(tools, SocketAddr::new(server, GRPC_PORT)).await;
    failures.extend(http2::run(tools, SocketAddr::new(server, HTTP2_PORT)).await);
    failures.into_iter().map(|failure| format!("{route}: {failure}")).collect()
}

/// What a command printed, and whether it succeeded.
struct Finished {
    success: bool,
    text: String,
}

/// Runs a command until it ends.
async fn finish(command: &mut Command) -> Finished {
    let Ok(output) = tokio::time::timeout(TIMEOUT, command.kill_on_drop(true).output()).await else {
        return Finished { success: false, text: format!("it has not ended after {TIMEOUT:?}") };
    };
    let output = output.expect("the command was built");
    let text = [output.stdout, output.stderr].map(|text| String::from_utf8_lossy(&text).into_owned()).concat();
    Finished { success: output.status.success(), text }
}
