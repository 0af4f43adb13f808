//! The routes of the admin, metrics and health ports.

use std::{fs::Permissions, net::SocketAddr, os::unix::fs::PermissionsExt, path::Path};

use crate::support::within_limit;
use axum::{Router, http::Extensions, routing::get};
use isthmus_base::{
    admin::{Admin, PORTS, Ports, Quit, calling_user},
    config::{Common, parse_yaml},
    drain::Drain,
    http1, metrics,
    readiness::Readiness,
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{TcpStream, UnixListener, UnixStream},
};

const ANY: Ports = Ports { admin: 0, metrics: 0, health: 0 };

async fn request(address: SocketAddr, method: &str, path: &str) -> String {
    exchange(TcpStream::connect(address).await.unwrap(), method, path).await
}

async fn exchange(mut stream: impl AsyncRead + AsyncWrite + Unpin, method: &str, path: &str) -> String {
    let request = format!("{method} {path} HTTP/1.1\r\nhost: 127.0.0.1\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    within_limit("an answer", stream.read_to_string(&mut answer)).await.unwrap();
    answer
}

#[tokio::test]
async fn a_second_process_on_an_address_fails_with_an_explanation() {
    let address = "127.91.4.1".parse().unwrap();
    let _first = Admin::bind_at(address, PORTS, "gateway", "gw").unwrap();
    let error = Admin::bind_at(address, PORTS, "gateway", "gw").err().unwrap().to_string();
    for part in ["gateway gw", "127.91.4.1:15000", "another process holds it", "running already"] {
        assert!(error.contains(part), "{part} in {error}");
    }
}

#[tokio::test]
async fn scripts_for_istio_wait_for_a_sidecar_on_localhost_and_their_quit_does_nothing() {
    let readiness = Readiness::new();
    let drain = Drain::new();
    let feed = readiness.require("feed");
    let admin = Admin::bind_at("127.91.4.9".parse().unwrap(), ANY, "proxy", "cart").unwrap();
    let admin = admin.istio_endpoints(Quit::Ignore).also_on_loopback();
    let [on_admin, on_metrics, on_health] = admin.addresses()[..] else { panic!("three ports") };
    let [agent, health] = [on_metrics, on_health].map(|address| SocketAddr::from(([127, 0, 0, 1], address.port())));
    tokio::spawn(admin.serve(metrics::registry("proxy").unwrap(), readiness, drain.clone()));

    assert!(request(on_admin, "GET", "/server_info").await.contains(r#""state":"PRE_INITIALIZING""#));
    let probes = [(on_admin, "/ready"), (agent, "/healthz/ready"), (health, "/healthz/ready")];
    for (address, path) in probes {
        assert!(request(address, "GET", path).await.starts_with("HTTP/1.1 503"), "{address}{path}");
    }
    feed.set_ready();
    for (address, path) in probes {
        assert!(request(address, "HEAD", path).await.starts_with("HTTP/1.1 200"), "{address}{path}");
    }
    for loopback in isthmus_base::listen::loopbacks() {
        assert!(request(SocketAddr::new(loopback, on_admin.port()), "GET", "/ready").await.ends_with("LIVE\n"));
    }
    assert!(request(on_admin, "GET", "/server_info").await.contains(r#""state":"LIVE""#));
    for address in [on_admin, agent] {
        assert!(request(address, "POST", "/quitquitquit").await.starts_with("HTTP/1.1 200"), "{address}");
    }
    assert!(!drain.is_draining());
}

#[tokio::test]
async fn a_proxy_that_no_kubelet_ends_quits_on_request() {
    for port in [0, 1] {
        let drain = Drain::new();
        let admin = Admin::bind_at("127.0.0.1".parse().unwrap(), ANY, "proxy", "cart").unwrap();
        let addresses = admin.addresses();
        let registry = metrics::registry("proxy").unwrap();
        tokio::spawn(admin.istio_endpoints(Quit::Drain).serve(registry, Readiness::new(), drain.clone()));
        assert!(request(addresses[port], "GET", "/quitquitquit").await.starts_with("HTTP/1.1 405"));
        assert!(!drain.is_draining());
        assert!(request(addresses[port], "POST", "/quitquitquit").await.starts_with("HTTP/1.1 200"));
        assert!(request(addresses[0], "GET", "/ready").await.ends_with("DRAINING\n"));
    }
}

#[tokio::test]
async fn each_port_serves_its_routes() {
    let readiness = Readiness::new();
    let drain = Drain::new();
    let feed = readiness.require("feed");
    let admin = Admin::bind_at("127.0.0.1".parse().unwrap(), ANY, "proxy", "cart")
        .unwrap()
        .router(Router::new().route("/tunnels", get(|| async { "none\n" })))
        .own_metrics_at("127.0.0.1:0".parse().unwrap())
        .config_dump(|| serde_json::json!({ "services": 3 }));
    let [on_admin, on_metrics, on_health, on_own] = admin.addresses()[..] else { panic!("four ports") };
    tokio::spawn(admin.serve(metrics::registry("proxy").unwrap(), readiness.clone(), drain.clone()));

    let answer = request(on_health, "GET", "/healthz/ready").await;
    assert!(answer.starts_with("HTTP/1.1 503") && answer.contains("\"feed\""), "{answer}");
    feed.set_ready();
    assert!(request(on_health, "GET", "/healthz/ready").await.starts_with("HTTP/1.1 200"));
    assert!(request(on_metrics, "GET", "/stats/prometheus").await.contains("isthmus_build_info{role=\"proxy\""));
    assert!(request(on_own, "GET", "/stats/prometheus").await.contains("isthmus_build_info"));
    assert!(request(on_admin, "GET", "/config_dump").await.contains("{\"services\":3}"));
    assert!(request(on_admin, "GET", "/tunnels").await.ends_with("none\n"));
    assert!(request(on_admin, "GET", "/version").await.contains("\"name\":\"cart\""));
    assert!(
        request(on_metrics, "POST", "/drain").await.starts_with("HTTP/1.1 404"),
        "commands are accepted on the admin port only"
    );
    assert!(request(on_admin, "POST", "/drain").await.ends_with("draining\n"));
    assert!(drain.is_draining());
    assert!(request(on_admin, "GET", "/healthz").await.ends_with("ok\n"), "it answers during the drain");
}

#[tokio::test]
async fn on_hosts_commands_are_accepted_from_the_owner_only() {
    let dir = tempfile::tempdir().unwrap();
    let text = format!(
        "{{mesh: mesh.local, cluster: east, locality: {{region: r, zone: z}}, name: cart, address: 127.91.4.2, \
         state_dir: {}}}",
        dir.path().display()
    );
    let common: Common = parse_yaml(Path::new("f"), &text).unwrap();
    let drain = Drain::new();
    let admin =
        Admin::bind(&common, "proxy").unwrap().commands(Router::new().route("/trace", get(|| async { "sent\n" })));
    let address = admin.addresses()[0];
    tokio::spawn(admin.serve(metrics::registry("proxy").unwrap(), Readiness::new(), drain.clone()));

    let socket = dir.path().join("admin.sock");
    assert!(request(address, "GET", "/version").await.contains(&format!("\"admin_socket\":\"{}\"", socket.display())));
    if rustix::process::geteuid().is_root() {
        for (method, path) in [("POST", "/drain"), ("GET", "/trace"), ("DELETE", "/version")] {
            let mut command = tokio::process::Command::new("curl");
            command.args(["--silent", "--request", method, &format!("http://{address}{path}")]);
            let refusal = String::from_utf8(command.uid(65_534).output().await.unwrap().stdout).unwrap();
            assert!(refusal.contains("curl --unix-socket"), "{method} {path}: {refusal}");
        }
    }
    assert!(request(address, "GET", "/trace").await.ends_with("sent\n"), "the owner may use the port too");
    assert!(!drain.is_draining());
    let ask =
        async |method: &str, path: &str| exchange(UnixStream::connect(&socket).await.unwrap(), method, path).await;
    assert!(ask("GET", "/trace").await.ends_with("sent\n"));
    assert!(ask("GET", "/healthz").await.ends_with("ok\n"));
    assert!(ask("POST", "/drain").await.ends_with("draining\n"));
    assert!(drain.is_draining());
}

#[tokio::test]
async fn oversized_and_incomplete_requests_are_closed_and_do_not_affect_others() {
    let drain = Drain::new();
    let admin = Admin::bind_at("127.0.0.1".parse().unwrap(), ANY, "proxy", "cart").unwrap();
    let address = admin.addresses()[0];
    tokio::spawn(admin.serve(metrics::registry("proxy").unwrap(), Readiness::new(), drain));
    let _half_open = TcpStream::connect(address).await.unwrap();
    let mut flood = TcpStream::connect(address).await.unwrap();
    let head = format!("GET / HTTP/1.1\r\nhost: x\r\nx: {}\r\n\r\n", "a".repeat(100_000));
    let _ = flood.write_all(head.as_bytes()).await;
    let mut answer = Vec::new();
    let _ = within_limit("the end of the connection", flood.read_to_end(&mut answer)).await;
    assert!(answer.is_empty() || answer.starts_with(b"HTTP/1.1 4"), "{}", String::from_utf8_lossy(&answer));
    let mut garbage = TcpStream::connect(address).await.unwrap();
    garbage.write_all(&[0xA9; 1000]).await.unwrap();
    let _ = within_limit("the end of the connection", garbage.read_to_end(&mut Vec::new())).await;
    assert!(request(address, "GET", "/healthz").await.ends_with("ok\n"));
}

#[tokio::test]
async fn the_user_of_a_request_on_the_socket_is_its_peer() {
    let dir = tempfile::tempdir().unwrap();
    let drain = Drain::new();
    let socket = dir.path().join("admin.sock");
    let routes = Router::new().fallback(async |request: Extensions| format!("{:?}", calling_user(&request)));
    tokio::spawn(http1::serve_unix(UnixListener::bind(&socket).unwrap(), routes, drain.clone()));
    for path in [dir.path(), &socket] {
        std::fs::set_permissions(path, Permissions::from_mode(0o777)).unwrap();
    }
    let own = rustix::process::geteuid();
    let user = if own.is_root() { 65_534 } else { own.as_raw() };
    let mut curl = tokio::process::Command::new("curl");
    curl.current_dir(&dir).args(["--silent", "--unix-socket", "admin.sock", "http://localhost/"]).uid(user);
    assert_eq!(String::from_utf8(curl.output().await.unwrap().stdout).unwrap(), format!("Some({user})"));
}
