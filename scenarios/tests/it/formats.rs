//! Compares every format that other releases and programs read with golden files: stored files, signed statements,
//! responses of admin ports, `-o json` and metrics. Renaming a Rust item must not change them.
//!
//! The test runs a mesh and every operation in it. To write the files in `formats/golden` again, run
//! `ISTHMUS_GOLDEN=write cargo test -p isthmus-scenarios --test it formats::`.

mod golden;
mod literals;
mod shape;
mod sources;

use std::{net::IpAddr, path::Path, sync::Arc, time::Duration};

use crate::support::RunningMesh;
use isthmus_client::admin;
use isthmus_localmesh::command_socket;
use serde_json::{Value, json};
use shape::Shape;

const TIMEOUT: Duration = Duration::from_secs(90);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn formats_are_those_of_the_golden_files() {
    let mesh = RunningMesh::start_demo(70).await;
    let folder = mesh.dir.path();
    // `isthmus status` connects to this socket.
    let socket = command_socket::listen(&mesh.state).unwrap();
    tokio::spawn(command_socket::serve(socket, Arc::clone(&mesh), Arc::default()));
    configure(&mesh);
    mesh.wait_for_services(&[("details", "/details/0"), ("ratings", "/ratings/0"), ("echo", "/x")]).await;
    let mut differences = golden::compare_once("operations", &operate(&mesh).await);
    let roles = roles(&mesh);
    let (stored, responses, metrics, outputs) = tokio::join!(
        golden::compare("stored", || std::future::ready(sources::stored(folder))),
        golden::compare("api", || sources::responses(&roles)),
        golden::compare("metrics", || sources::metrics(&roles)),
        golden::compare("commands", || sources::outputs(folder)),
    );
    differences.extend([stored, responses, metrics, outputs].into_iter().flatten());
    differences.extend(golden::unknown_values("health", &fail_and_recover(&mesh, &roles).await));
    differences.extend(golden::compare_once("membership", &eject(&mesh).await));
    let after_ejection = || std::future::ready(sources::stored(&folder.join("clusters/us-east/federation")));
    differences.extend(golden::compare("ejected", after_ejection).await);
    mesh.supervisor.stop().await;
    assert!(
        differences.is_empty(),
        "{} differences from the formats that other releases, programs and dashboards read:\n{}\nGive a renamed Rust item \
         its old name with `#[serde(rename = ...)]`. To accept new names: {}=write cargo test -p isthmus-scenarios \
         --test it formats::",
        differences.len(),
        differences.join("\n"),
        golden::REWRITE
    );
}

/// Adds the example policies, and a file that is rejected.
fn configure(mesh: &RunningMesh) {
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/examples/failover");
    for file in ["all.yaml", "payments.yaml", "residency.yaml", "reviews.yaml"] {
        std::fs::copy(examples.join(file), mesh.config_dir("us-east").join(format!("failover-{file}"))).unwrap();
    }
    let broken = "apiVersion: v1\nkind: Service\nmetadata: {name: broken, namespace: bookinfo}\nspec: {ports: none}\n";
    std::fs::write(mesh.config_dir("us-west").join("broken.yaml"), broken).unwrap();
}

/// Returns a process of each role. Their responses are compared.
fn roles(mesh: &RunningMesh) -> [(&'static str, IpAddr); 4] {
    [
        ("control", mesh.control("us-east").ip()),
        ("federation", mesh.member("us-east").ip()),
        ("gateway", mesh.gateway("us-east", "gateway")),
        ("proxy", mesh.client_proxy("us-east").ip()),
    ]
}

/// Runs every operation, by command and by HTTP.
async fn operate(mesh: &RunningMesh) -> Shape {
    let (control, member, folder) = (mesh.control("us-east"), mesh.member("us-east"), mesh.dir.path());
    let mut shape = Shape::default();
    for command in [
        "failover drill eu-west --for 1s",
        "failover drill us-west --for 1s",
        "cluster drain eu-west --over 1s --for 2h --reason kernel",
        "service evacuate reviews.bookinfo --from eu-west --over 1s",
        "service pin ratings.bookinfo --to us-east --for 1h",
        "service pin echo.bookinfo --to us-east --for 1h",
        "service unpin echo.bookinfo --reason over",
    ] {
        shape.merge(sources::output(folder, command).await);
    }
    let pin = json!({
        "deed": { "verb": "pin", "service": "bookinfo/details", "cluster": "us-west" }, "for": "1h", "by": "ann", "reason": "why",
    });
    let pinned = admin::post_json(control, "/api/verbs", &pin, TIMEOUT).await;
    shape.add("control POST /api/verbs", &pinned.expect("control starts the pin"));
    let over = json!({ "by": "ann", "reason": "over" });
    let unpinned = admin::delete_json(control, "/api/verbs/pin-bookinfo-details", &over, TIMEOUT).await;
    shape.add("control DELETE /api/verbs/{name}", &unpinned.expect("control ends the pin"));
    for (route, body) in [
        ("/tokens", json!({ "cluster": "ap-south", "ttl_seconds": 3600 })),
        ("/operators", json!({ "clusters": ["us-east"] })),
    ] {
        shape.add(&format!("federation POST {route}"), &post(member, route, &body).await);
    }
    shape
}

async fn post(member: std::net::SocketAddr, route: &str, body: &Value) -> Value {
    let response = admin::post_json(member, route, body, TIMEOUT).await;
    response.unwrap_or_else(|error| panic!("POST {route} {body}: {error:#}"))
}

/// Puts remote clusters into each state of health, because `/api/clusters` and metrics have a value for each.
async fn fail_and_recover(mesh: &RunningMesh, roles: &[(&str, IpAddr)]) -> Shape {
    let mut shape = Shape::default();
    for (cluster, process, health) in
        [("eu-west", "federation", "memberDown"), ("us-west", "control", "blind"), ("us-west", "gateway", "cutOff")]
    {
        mesh.kill(cluster, &[process]).await;
        mesh.wait_for_health("us-east", cluster, health, TIMEOUT).await;
        mesh.start(cluster, &[process]);
        mesh.wait_for_health("us-east", cluster, "alive", TIMEOUT).await;
    }
    mesh.kill("us-west", &[]).await;
    mesh.wait_for_health("us-east", "us-west", "dead", TIMEOUT).await;
    mesh.start("us-west", &[]);
    mesh.wait_for_health("us-east", "us-west", "returning", TIMEOUT).await;
    shape.merge(sources::responses(roles).await);
    shape.merge(sources::metrics(roles).await);
    shape
}

/// Ejects a cluster through the Raft log, and another one without a quorum.
async fn eject(mesh: &RunningMesh) -> Shape {
    let (member, mut shape) = (mesh.member("us-east"), Shape::default());
    shape.add("federation POST /eject", &post(member, "/eject", &json!({ "cluster": "eu-west" })).await);
    mesh.kill("us-west", &["federation"]).await;
    let last_voter = json!({ "cluster": "us-west", "force": true });
    shape.add("federation POST /eject", &post(member, "/eject", &last_voter).await);
    shape
}
