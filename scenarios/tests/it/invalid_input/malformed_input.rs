//! Malformed input on every port of every role: random bytes, half-open connections, incomplete handshakes, endless
//! headers and oversized frames. Memory stays bounded, and no process restarts.

use std::net::{IpAddr, SocketAddr};

use tokio::{io::AsyncWriteExt, net::TcpStream};

use crate::invalid_input::test_mesh::TestMesh;

/// Connections of each kind on each port.
const CONNECTIONS_PER_PORT: usize = 24;
/// Maximum memory growth of a process, in KiB.
const MAX_MEMORY_GROWTH_KIB: u64 = 96 * 1024;

/// All ports of us-west; `true` if the port also accepts UDP.
fn ports(test: &TestMesh) -> Vec<(SocketAddr, bool)> {
    let cluster = test.mesh.cluster("us-west");
    let addresses = cluster.addresses();
    let workload = |name: &str| cluster.address_of(cluster.workload(name).expect("the plan has it"));
    let all: [(IpAddr, &[u16]); 5] = [
        (addresses.control(), &[15000, 15012, 15020, 15021, 15053]),
        (addresses.federation(), &[15000, 15020, 15021, 15050]),
        (addresses.gateway(), &[15000, 15020, 15021, 15443, 15444]),
        (workload("details"), &[15000, 15006, 15020, 15021, 15053, 15080]),
        (workload("curl"), &[15000, 15006, 15020, 15021, 15053, 15080]),
    ];
    let mut ports: Vec<_> = all
        .into_iter()
        .flat_map(|(address, ports)| {
            ports.iter().map(move |port| (SocketAddr::new(address, *port), [15053, 15443].contains(port)))
        })
        .collect();
    // Addresses on which the client's sidecar listens for services.
    if let IpAddr::V4(curl) = workload("curl") {
        let [a, b, c, _] = curl.octets();
        let services: Vec<_> = (16..=40)
            .map(|last| SocketAddr::new(IpAddr::from([a, b, c, last]), 9080))
            .filter(|address| std::net::TcpStream::connect(address).is_ok())
            .collect();
        assert!(services.len() >= 2, "the sidecar does not listen for ratings and details: {services:?}");
        ports.extend(services.into_iter().map(|address| (address, false)));
    }
    ports
}

/// Inputs that either break off in the middle or never end.
fn malformed_inputs() -> Vec<Vec<u8>> {
    let mut random = fastrand::Rng::with_seed(7);
    let noise: Vec<u8> = std::iter::repeat_with(|| random.u8(..)).take(16_384).collect();
    let flood = format!("GET / HTTP/1.1\r\n{}", "x-flood: aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa\r\n".repeat(20_000));
    let large = format!("GET / HTTP/1.1\r\nhost: x\r\nx: {}", "a".repeat(2 << 20));
    let body = b"POST / HTTP/1.1\r\nhost: x\r\ncontent-length: 4000000000\r\n\r\nno more".to_vec();
    let mut http2 =
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0\0\0\x03\x01\0\0\0\0\x01\x83\x86\x84".to_vec();
    // Endless CONTINUATION frames.
    http2.extend(b"\0\0\x04\x09\0\0\0\0\x01\0\0\0\0".repeat(50_000));
    vec![
        vec![],
        noise,
        flood.into_bytes(),
        large.into_bytes(),
        body,
        http2,
        b"GET / HT".to_vec(),
        vec![0xA9, 2, 0x40, 0, 1],
        vec![0xA9, 1, 0xff, 0xff],
        // An incomplete ClientHello.
        vec![0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3, 7, 7, 7],
        vec![0, 200, 1, 2, 3],
    ]
}

/// Resident memory of each process of us-west, in KiB.
fn resident_memory(test: &TestMesh) -> Vec<(String, u64)> {
    let memory_of = |pid: u32| {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:").map(str::to_owned));
        line.and_then(|line| line.split_whitespace().next()?.parse().ok()).unwrap_or(0)
    };
    let local_processes = test.processes().into_iter().filter(|process| process.cluster.as_str() == "us-west");
    local_processes.filter_map(|process| Some((process.name, memory_of(process.pid?)))).collect()
}

pub async fn malformed_input_on_every_port_is_harmless(test: &TestMesh) {
    let restarts = || test.processes().iter().map(|process| process.restarts).sum::<u32>();
    let (before, restarts_before) = (resident_memory(test), restarts());
    let mut connections = vec![];
    let udp = std::net::UdpSocket::bind("127.0.0.1:0").expect("a socket");
    for (port, accepts_udp) in ports(test) {
        for bytes in malformed_inputs() {
            let is_large = bytes.len() > 1_000;
            for _ in 0..if is_large { 1 } else { CONNECTIONS_PER_PORT } {
                let mut stream = TcpStream::connect(port).await.unwrap_or_else(|error| panic!("{port}: {error}"));
                let writing = stream.write_all(&bytes);
                // The server may stop reading, so the write has a timeout.
                let _ = tokio::time::timeout(std::time::Duration::from_millis(200), writing).await;
                connections.push(stream);
            }
            if accepts_udp {
                for length in [0, 1, 11, 12, 60, bytes.len().min(1_200)] {
                    let _ = udp.send_to(&bytes[..length.min(bytes.len())], port);
                }
            }
        }
    }
    println!("{} malformed connections are open", connections.len());
    for (cluster, service) in [("us-west", "ratings"), ("us-west", "details"), ("eu-west", "details")] {
        test.wait_for_service(cluster, service).await;
    }
    for ((name, before_kib), (_, after_kib)) in before.iter().zip(resident_memory(test)) {
        assert!(
            after_kib < before_kib + MAX_MEMORY_GROWTH_KIB,
            "{name} of us-west uses {after_kib} KiB after the malformed input, {before_kib} before"
        );
    }
    assert_eq!(restarts(), restarts_before, "a process was restarted");
}
