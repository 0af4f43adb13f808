//! The ports of a sidecar withstand untrusted peers: memory stays bounded, each gets a clear status, and other requests
//! are served.

use crate::frames;
use crate::support;

use std::{net::SocketAddr, time::Duration};

use crate::support::{Cluster, PORT, Sidecar, endpoint, eventually, http, resources};
use frames::{Attack, PREFACE, attacks};
use isthmus_mesh::name::SpiffeId;
use isthmus_runtime::{identity::Identity, tls};
use isthmus_wire::{
    frame::{self, Kind},
    tunnel::Metadata,
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
};
use tokio_rustls::{TlsConnector, client::TlsStream};

const URL: &str = "http://details.bookinfo.svc.clusterset.local:9080/x";
/// Limit for what an attack sends, in bytes: enough for a hundred thousand streams.
const ATTACK_BYTES: usize = 3 << 20;
/// Limit for the memory that an attack may cost, in bytes. A thousand requests are open at once, each with about 25 kB
/// on both ends, which run in this process. Without limits in the sidecar it would be gigabytes.
const MAX_MEMORY: usize = 64 << 20;
/// Memory is measured for the whole process, so these tests run one at a time.
static EXCLUSIVE: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// A client and a server in one cluster, each with a sidecar.
struct TestMesh {
    east: Cluster,
    client: Sidecar,
    server: Sidecar,
}

impl TestMesh {
    async fn new(number: u8) -> Self {
        let east = Cluster::new("east", number);
        let all_resources = || resources(&east, &[], vec![endpoint(&east, "details-1", "details", 2)], vec![]);
        let (client, server) = (
            east.sidecar("curl", "curl", 1, all_resources()),
            east.sidecar("details-1", "details", 2, all_resources()),
        );
        http::application(server.port(PORT), "details-1").await;
        let mesh = Self { east, client, server };
        eventually("a first answer", || mesh.serves()).await;
        mesh
    }

    /// Sends a normal request on a new connection, through both sidecars.
    async fn serves(&self) -> Result<(), String> {
        http::ok(self.client.port(15080), URL).await.map(drop)
    }

    /// Opens an inner connection with a valid identity, over which a test can send anything.
    async fn inner_connection(&self, alpn: &[u8]) -> TlsStream<TcpStream> {
        let id: SpiffeId = "spiffe://east.mesh.test/ns/bookinfo/sa/client".parse().unwrap();
        let identity = Identity::new(self.east.ca.issue_local(&id).unwrap(), self.east.ca.trust_roots());
        let config = tls::client_config(&identity, tls::AllowedPeers::Any, &[alpn]);
        let name = "9080.details.bookinfo.svc.clusterset.local".try_into().unwrap();
        let tcp = TcpStream::connect(self.server.port(15006)).await.unwrap();
        TlsConnector::from(config).connect(name, tcp).await.unwrap()
    }

    fn refused_connections(metrics: &str, reason: &str) -> u64 {
        let line = metrics.lines().find(|line| {
            line.starts_with("isthmus_proxy_refused_total") && line.contains(&format!("reason=\"{reason}\""))
        });
        line.and_then(|line| line.rsplit(' ').next()?.parse().ok()).unwrap_or(0)
    }
}

/// Returns the resident memory of this process, in bytes.
fn resident_memory() -> usize {
    let text = std::fs::read_to_string("/proc/self/statm").unwrap();
    text.split(' ').nth(1).unwrap().parse::<usize>().unwrap() * 4096
}

/// Sends an attack until its limit, until the server closes the connection, or for 2 s.
async fn run_attack(stream: impl AsyncRead + AsyncWrite + Send + 'static, preface: Vec<u8>, mut attack: Attack) {
    let (mut from, mut to) = tokio::io::split(stream);
    let reading = tokio::spawn(async move { while from.read(&mut [0; 65_536]).await.is_ok_and(|read| read > 0) {} });
    let sending = async {
        to.write_all(&preface).await?;
        to.write_all(&attack.first).await?;
        let mut sent = 0;
        while sent < ATTACK_BYTES {
            let bytes = (attack.next)();
            to.write_all(&bytes).await?;
            sent += bytes.len();
        }
        std::io::Result::Ok(())
    };
    let _ = tokio::time::timeout(Duration::from_secs(2), sending).await;
    reading.abort();
}

async fn assert_served_during(mesh: &TestMesh, name: &str, attack: impl Future<Output = ()>) {
    let before = resident_memory();
    tokio::pin!(attack);
    let mut peak = before;
    loop {
        tokio::select! {
            () = &mut attack => break,
            served = mesh.serves() => {
                served.unwrap_or_else(|reason| panic!("{name}: {reason}"));
                peak = peak.max(resident_memory());
            }
        }
    }
    mesh.serves().await.unwrap_or_else(|reason| panic!("after {name}: {reason}"));
    let peak = peak.max(resident_memory());
    assert!(peak - before < MAX_MEMORY, "{name}: {} bytes more", peak - before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn http2_attacks_cost_bounded_memory_and_no_other_requests() {
    let _exclusive = EXCLUSIVE.lock().await;
    let mesh = TestMesh::new(100).await;
    for attack in attacks() {
        let name = format!("{} on 15080", attack.name);
        let tcp = TcpStream::connect(mesh.client.port(15080)).await.unwrap();
        assert_served_during(&mesh, &name, run_attack(tcp, PREFACE.to_vec(), attack)).await;
    }
    for attack in attacks() {
        let name = format!("{} on 15006", attack.name);
        let connection = mesh.inner_connection(b"isthmus-h2/1").await;
        let mut front = frame::encode(Kind::Metadata, &Metadata::default()).unwrap().to_vec();
        front.extend_from_slice(PREFACE);
        assert_served_during(&mesh, &name, run_attack(connection, front, attack)).await;
    }
}

/// Sends `bytes` and returns the status line of the response. Empty: the server closed the connection without a
/// response.
async fn status(to: SocketAddr, bytes: &[u8]) -> String {
    let (mut from, mut out) = TcpStream::connect(to).await.unwrap().into_split();
    let bytes = bytes.to_vec();
    // The writing half stays open until the response is read, because a client that closes it gets none.
    let writing = tokio::spawn(async move {
        let _ = out.write_all(&bytes).await;
        out
    });
    let mut answer = vec![0; 64];
    let read = tokio::time::timeout(support::TIMEOUT, from.read(&mut answer)).await.expect("an answer or an end");
    writing.abort();
    let line = String::from_utf8_lossy(&answer[..read.unwrap_or(0)]).into_owned();
    line.lines().next().unwrap_or_default().to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn oversized_headers_get_431_and_non_http_bytes_get_400() {
    let _exclusive = EXCLUSIVE.lock().await;
    let mesh = TestMesh::new(101).await;
    let head = |headers: &str| format!("GET {URL} HTTP/1.1\r\nhost: x\r\n{headers}\r\n").into_bytes();
    let flood = head(&"x-flood: aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa\r\n".repeat(100_000));
    let many = head(&"a: b\r\n".repeat(1_000));
    let large = head(&format!("x: {}\r\n", "a".repeat(1 << 20)));
    let endless = format!("GET {URL} HTTP/1.1\r\nx: {}", "a".repeat(4 << 20)).into_bytes();
    let long_target = format!("GET http://details.bookinfo/{} HTTP/1.1\r\n\r\n", "a".repeat(1 << 20)).into_bytes();
    let service = SocketAddr::new("127.101.11.16".parse().unwrap(), PORT);
    for to in [mesh.client.port(15080), service] {
        for (name, bytes) in [("flood", &flood), ("many", &many), ("large", &large), ("endless", &endless)] {
            let response = status(to, bytes).await;
            assert!(response.is_empty() || response.contains(" 431 "), "{name} on {to}: {response:?}");
        }
        let response = status(to, &long_target).await;
        assert!(response.is_empty() || response.contains(" 414 ") || response.contains(" 431 "), "{to}: {response:?}");
        mesh.serves().await.expect("other requests are served");
    }
    let noise: Vec<u8> = std::iter::repeat_with(|| fastrand::u8(128..)).take(100_000).collect();
    let response = status(mesh.client.port(15080), &noise).await;
    assert!(response.is_empty() || response.contains(" 400 "), "{response:?}");
    let response =
        status(mesh.client.port(15080), b"CONNECT details.bookinfo.svc.clusterset.local HTTP/1.1\r\n\r\n").await;
    assert!(response.contains(" 400 "), "{response:?}");
    mesh.serves().await.expect("other requests are served");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hundreds_of_half_open_connections_do_not_disturb_other_requests() {
    let _exclusive = EXCLUSIVE.lock().await;
    let mesh = TestMesh::new(102).await;
    let service = SocketAddr::new("127.102.11.16".parse().unwrap(), PORT);
    let config = tls::anonymous_client_config(mesh.east.ca.trust_roots(), tls::AllowedPeers::Any, &[b"isthmus-h2/1"]);
    let mut hello = vec![];
    rustls::ClientConnection::new(config, "x".try_into().unwrap()).unwrap().write_tls(&mut hello).unwrap();
    let to_inbound: [&[u8]; 4] = [b"", &hello[..hello.len() / 2], &hello, b"\x16\x03\x01\x40\x00"];
    let to_http: [&[u8]; 4] =
        [b"", b"GE", b"GET http://details.bookinfo.svc.clusterset.local:9080/ HTTP/1.1\r\nhost: x", &PREFACE[..20]];
    let mut open_connections = vec![];
    for turn in 0..700 {
        let case = turn % 4;
        let mut to = vec![(mesh.server.port(15006), to_inbound[case])];
        if turn < 200 {
            to.extend([mesh.client.port(15080), service].map(|port| (port, to_http[case])));
            to.push((mesh.client.port(15053), &[0, 200, 1][..case.min(3)]));
        }
        for (port, bytes) in to {
            let mut connection = TcpStream::connect(port).await.unwrap();
            connection.write_all(bytes).await.unwrap();
            open_connections.push(connection);
        }
    }
    mesh.serves().await.expect("other requests are served");
    assert_eq!(http::ok(service, "/x").await.expect("by the service's address too"), "details-1");
    eventually("the oldest connections make room", || async {
        let metrics = mesh.server.metrics().await;
        if TestMesh::refused_connections(&metrics, "displaced") > 0 { Ok(()) } else { Err(metrics) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invalid_metadata_preface_ends_the_connection() {
    let _exclusive = EXCLUSIVE.lock().await;
    let mesh = TestMesh::new(103).await;
    let too_long = [frame::MAGIC, 7, 0xff, 0xff];
    let wrong_kind = frame::encode(Kind::PathUpdate, &Metadata::default()).unwrap();
    let malformed = [frame::MAGIC, 7, 0, 3, 0xff, 0xff, 0xff];
    for bytes in [&b"GET / HTTP/1.1\r\n\r\n"[..], &too_long, &wrong_kind, &[frame::MAGIC, 99, 0, 0]] {
        let mut connection = mesh.inner_connection(b"isthmus-http1/1").await;
        connection.write_all(bytes).await.unwrap();
        let mut received = vec![];
        let _ = tokio::time::timeout(support::TIMEOUT, connection.read_to_end(&mut received))
            .await
            .expect("the connection ends");
        assert!(!String::from_utf8_lossy(&received).contains("200 OK"), "{bytes:?}");
    }
    // Invalid metadata has no effect besides missing labels, so the request is served.
    let mut connection = mesh.inner_connection(b"isthmus-http1/1").await;
    connection.write_all(&malformed).await.unwrap();
    connection.write_all(b"GET / HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").await.unwrap();
    let mut received = vec![];
    connection.read_to_end(&mut received).await.unwrap();
    assert!(String::from_utf8_lossy(&received).contains("200 OK"), "{}", String::from_utf8_lossy(&received));
    // A request for another service or port never reaches the application.
    let id: SpiffeId = "spiffe://east.mesh.test/ns/bookinfo/sa/client".parse().unwrap();
    let identity = Identity::new(mesh.east.ca.issue_local(&id).unwrap(), mesh.east.ca.trust_roots());
    let config = tls::client_config(&identity, tls::AllowedPeers::Any, &[b"isthmus-http1/1"]);
    for name in ["9080.ratings.bookinfo.svc.clusterset.local", "1.details.bookinfo.svc.clusterset.local", "x"] {
        let tcp = TcpStream::connect(mesh.server.port(15006)).await.unwrap();
        let mut connection = TlsConnector::from(config.clone()).connect(name.try_into().unwrap(), tcp).await.unwrap();
        let _ = tokio::time::timeout(support::TIMEOUT, connection.read_to_end(&mut vec![]))
            .await
            .expect("the connection ends");
    }
    mesh.serves().await.expect("other requests are served");
}
