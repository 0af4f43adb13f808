//! What the ports of control and of the federation member know of their callers.

use std::{future::poll_fn, net::SocketAddr, process::Command};

use bytes::Bytes;
use http_body_util::Full;
use isthmus_mesh::ports;
use isthmus_runtime::{
    grpc,
    tls::{self, AllowedPeers},
    users::{current_user_id, user_name},
};
use serde_json::json;
use tonic::{Code, Status, body::Body, codegen::Service, transport::Channel};

use crate::{
    ports::TIMEOUT,
    support::{RunningMesh, binary, eventually},
};

/// These methods serve clusters whose certificates the mesh does not trust. They check a token or a signature
/// instead, or only say whether a given key is a member's. Each has tests of its own.
const OPEN_METHODS: [&str; 3] = ["Member/Join", "Member/Introduce", "Standing/Ask"];

/// Returns the paths of all gRPC methods of the mesh, so that a new one is checked too.
fn grpc_methods() -> Vec<String> {
    let mut methods = vec![];
    for file in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../libs/wire/proto")).unwrap() {
        let text = std::fs::read_to_string(file.unwrap().path()).unwrap_or_default();
        let (mut package, mut service) = ("", "");
        for line in text.lines() {
            match line.trim().split([' ', ';', '(']).collect::<Vec<_>>()[..] {
                ["package", name, ..] => package = name,
                ["service", name, ..] => service = name,
                ["rpc", name, ..] => {
                    methods.push(format!("{package}.{service}/{name}").trim_start_matches('.').to_owned())
                }
                _ => {}
            }
        }
    }
    methods
}

fn curl(arguments: &[&str]) -> String {
    output(Command::new("curl").args(["-sS", "--noproxy", "*", "--max-time", "20"]).args(arguments))
}

fn output(command: &mut Command) -> String {
    let output = command.output().expect("it runs");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

/// These ports finish a handshake without a client certificate, because enrolment and joining use tokens.
pub async fn every_grpc_method_refuses_anonymous_callers(mesh: &RunningMesh) {
    let cluster = mesh.cluster("us-east");
    let dir = mesh.state.process_dir(&cluster.name, "control").join("ca");
    let ca = isthmus_ca::Ca::open_or_create(&dir, &mesh.plan.mesh, &cluster.name, Default::default()).unwrap();
    let config = tls::anonymous_client_config(ca.trust_roots(), AllowedPeers::Any, &[grpc::ALPN]);
    let addresses = cluster.addresses();
    for (address, port) in [(addresses.control(), ports::CONTROL), (addresses.federation(), ports::FEDERATION)] {
        let mut refused = 0;
        for method in grpc_methods().iter().filter(|method| !OPEN_METHODS.iter().any(|open| method.ends_with(open))) {
            match call(grpc::channel_with(config.clone(), SocketAddr::new(address, port)), method).await {
                Code::Unauthenticated | Code::PermissionDenied => refused += 1,
                code => assert_eq!(code, Code::Unimplemented, "{method} on port {port}"),
            }
        }
        assert!(refused > 0, "port {port} has none of the methods");
    }
}

/// Sends an empty message, and returns the status in the head of the response, where refusals are.
async fn call(mut channel: Channel, method: &str) -> Code {
    let request = http::Request::post(format!("/{method}")).header("content-type", "application/grpc");
    let request = request.body(Body::new(Full::new(Bytes::from_static(&[0; 5])))).unwrap();
    poll_fn(|context| channel.poll_ready(context)).await.expect("it listens");
    let response = tokio::time::timeout(TIMEOUT, channel.call(request)).await.expect(method).expect(method);
    Status::from_header_map(response.headers()).map_or(Code::Ok, |status| status.code())
}

pub async fn operations_have_the_user_that_the_kernel_names(mesh: &RunningMesh) {
    let proven = |claim: &str| format!("{} (unverified: {claim}", user_name(current_user_id()));
    let isthmus = |user: &str, command: &str| {
        output(
            Command::new(binary()).env("USER", user).arg("--state-dir").arg(mesh.dir.path()).args(command.split(' ')),
        )
    };
    let has = |text: String, claim: &str| {
        anyhow::ensure!(text.contains(&proven(claim)), "{text}");
        Ok(())
    };
    let pin = "service pin ratings.bookinfo --to us-east";
    eventually("the command prints the author", TIMEOUT, || async { has(isthmus("first", pin), "first") }).await;

    let socket = mesh.state.process_dir(&"us-east".parse().unwrap(), "control").join("admin.sock");
    let pin = json!({ "deed": { "verb": "pin", "service": "bookinfo/ratings", "cluster": "us-east" }, "by": "second" });
    let arguments = ["--unix-socket", socket.to_str().unwrap(), "-d", &pin.to_string(), "http://localhost/api/verbs"];
    has(curl(&arguments), "second").unwrap();

    isthmus("third", "service unpin ratings.bookinfo");
    eventually("the history has who cancelled", TIMEOUT, || async {
        has(isthmus("", "failover history -o json"), "third")
    })
    .await;
}
