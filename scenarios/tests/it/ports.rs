//! Compares the sockets of a running mesh with the table "Access on hosts" of `docs/reference/ports.md`: who listens where,
//! and what a caller without certificate or token gets.

mod authentication;
mod listening;
mod reference;

use std::{
    net::SocketAddr,
    os::unix::{fs::PermissionsExt, process::CommandExt},
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

use crate::support::{RunningMesh, url};
use isthmus_localmesh::{
    plan::{bookinfo, process::Role},
    status::ProcessStatus,
};
use listening::Socket;
use reference::Row;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

/// A user that runs no process of the mesh.
const NOBODY: u32 = 65_534;
const TIMEOUT: Duration = Duration::from_secs(20);
/// Paths, each with a part of its response.
const METRICS: (&str, &str) = ("/metrics", "isthmus_build_info");
const HEALTH: (&str, &str) = ("/healthz", "ok\n");
const ROLLOUT: (&str, &str) = ("/rollout/bookinfo/ratings", r#""mayStart":false"#);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_mesh_listens_and_answers_as_documented() {
    let mesh = RunningMesh::start_plan(bookinfo::plan(1, 100).expect("the demo's plan")).await;
    mesh.wait_for_response("us-east", &url("ratings", "/ratings/0")).await;
    let rows = reference::rows();
    for process in mesh.supervisor.processes().iter().filter(|process| process.role != Role::App) {
        let component = reference::component(process.role);
        let expected: Vec<_> = rows.iter().filter(|row| row.components.contains(&component)).collect();
        let sockets = listening::of_process(process.pid.expect("it runs"));
        for socket in &sockets {
            let is_documented = expected.iter().any(|row| is_row_of(row, socket, process));
            assert!(
                is_documented,
                "{} listens on {socket:?}, which docs/reference/ports.md does not have",
                process.name
            );
        }
        for row in expected {
            let socket = sockets.iter().find(|socket| is_row_of(row, socket, process));
            let socket = socket.unwrap_or_else(|| panic!("{} does not listen on {}", process.name, row.port));
            check_answer(row, socket).await;
        }
        check_admin_socket(&mesh.state.process_dir(&process.cluster, &process.name));
    }
    authentication::every_grpc_method_refuses_anonymous_callers(&mesh).await;
    authentication::operations_have_the_user_that_the_kernel_names(&mesh).await;
    mesh.supervisor.stop().await;
}

/// Returns true if the socket has the port of the row, at the address of the process. A sidecar listens for services at
/// addresses that differ in the last octet.
fn is_row_of(row: &Row, socket: &Socket, process: &ProcessStatus) -> bool {
    let at_process = socket.address.ip() == process.address;
    if row.port == "services" {
        let prefix =
            |address: std::net::IpAddr| address.to_string().rsplit_once('.').map(|(prefix, _)| prefix.to_owned());
        return !at_process
            && prefix(socket.address.ip()) == prefix(process.address)
            && socket.protocol == row.protocol;
    }
    at_process && socket.address.port().to_string() == row.port && socket.protocol == row.protocol
}

async fn check_answer(row: &Row, socket: &Socket) {
    let (address, port) = (socket.address, &row.port);
    match row.answer.as_str() {
        "answers; no commands of other users" => {
            assert!(request(address, "GET", "/version").await.starts_with("HTTP/1.1 200"), "{port}");
            check_command_of_other_user(address);
            let rebound = request_as(address, "GET", "/version", "evil.example").await;
            assert!(rebound.starts_with("HTTP/1.1 403") && rebound.contains("evil.example"), "{port}: {rebound}");
        }
        "the dashboard; no actions of other users" => {
            assert!(request(address, "GET", "/").await.contains("<title>Isthmus"), "{port}");
        }
        "the state of rollouts" => check_serves_only(address, &[ROLLOUT]).await,
        "metrics" => check_serves_only(address, &[METRICS]).await,
        "health" => check_serves_only(address, &[HEALTH]).await,
        "metrics and health" => check_serves_only(address, &[METRICS, HEALTH]).await,
        "nothing" if row.protocol == "tcp" => {
            let answer = request(address, "GET", "/").await;
            assert!(!answer.starts_with("HTTP/"), "{port}: {answer}");
        }
        "nothing to other users" => check_other_user(address, port),
        // DNS and QUIC have tests of their own.
        "names" | "nothing" => {}
        other => panic!("docs/reference/ports.md says {other:?} of {port}, which this test does not know"),
    }
}

/// Checks that a port without authentication has its own routes, and none of the admin port.
async fn check_serves_only(address: SocketAddr, own: &[(&str, &str)]) {
    for (path, content) in own {
        assert!(request(address, "GET", path).await.contains(content), "{address}{path}");
    }
    let paths = "/metrics /healthz /version /config_dump /certificates /logging /drain /tap /trace /tunnels /tokens /backup \
                 /api/verbs /api/v1/mesh";
    for path in paths.split(' ').filter(|path| own.iter().all(|(own, _)| own != path)) {
        let answer = request(address, "GET", path).await;
        assert!(answer.starts_with("HTTP/1.1 404"), "{address}{path}: {answer}");
    }
}

async fn request(address: SocketAddr, method: &str, path: &str) -> String {
    request_as(address, method, path, "localhost").await
}

/// Sends a request in plaintext, and returns what arrives until the connection ends.
async fn request_as(address: SocketAddr, method: &str, path: &str, host: &str) -> String {
    let exchange = async {
        let mut stream = TcpStream::connect(address).await.expect("it listens");
        let head = format!("{method} {path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n");
        let mut answer = vec![];
        if stream.write_all(head.as_bytes()).await.is_ok() {
            let _ = stream.read_to_end(&mut answer).await;
        }
        String::from_utf8_lossy(&answer).into_owned()
    };
    tokio::time::timeout(TIMEOUT, exchange).await.unwrap_or_else(|_| panic!("{address} does not end the connection"))
}

/// Sends a command as another user. That needs root.
fn check_command_of_other_user(address: SocketAddr) {
    if !rustix::process::geteuid().is_root() {
        eprintln!("SKIPPED: only root can send a command to {address} as another user");
        return;
    }
    let mut command = Command::new("curl");
    command.args(["-sS", "--max-time", "20", "-X", "POST", &format!("http://{address}/drain")]).stderr(Stdio::null());
    let output = command.uid(NOBODY).gid(NOBODY).output().expect("curl runs");
    let refusal = String::from_utf8_lossy(&output.stdout);
    assert!(refusal.contains("admin.sock"), "{address}: {refusal}");
}

/// Sends a request as another user. That needs root.
fn check_other_user(address: SocketAddr, port: &str) {
    if !rustix::process::geteuid().is_root() {
        eprintln!("SKIPPED: only root can send a request to {address} as another user");
        return;
    }
    let target = url("ratings", "/ratings/0");
    let mut command = Command::new("curl");
    command.args(["-sS", "--max-time", "20", "-o", "/dev/null", "-w", "%{http_code}"]).stderr(Stdio::null());
    match port {
        "services" => command.arg(format!("http://{address}/ratings/0")),
        _ => command.args(["-x", &format!("http://{address}"), &target]),
    };
    let status = |command: &mut Command| String::from_utf8(command.output().expect("curl runs").stdout).unwrap();
    let expected = if port == "services" { "000" } else { "403" };
    assert_eq!(status(command.uid(NOBODY).gid(NOBODY)), expected, "{port}: another user sends as this workload");
}

fn check_admin_socket(state: &Path) {
    let mode = |path: &Path| std::fs::metadata(path).expect("it exists").permissions().mode() & 0o777;
    assert_eq!((mode(state), mode(&state.join("admin.sock"))), (0o700, 0o600), "{}", state.display());
}
