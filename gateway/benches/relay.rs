//! `cargo bench -p isthmus-gateway --bench relay`: measures the CPU time that two gateways need to relay small requests
//! between two clusters, as busy as they can and at a fixed rate, and the throughput of one download.
//!
//! Client and server run in the same process on a thread of their own, whose time does not count. Other load on the
//! machine makes a request more expensive, so the best of several runs is printed next to the median.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a measurement reports failures by panics"
)]

#[path = "../tests/it/support/mod.rs"]
mod support;

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use isthmus_mesh::statement::Consumers;
use support::{Cluster, Running, call_until, header, reviews};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    runtime::{Builder, Runtime},
};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const NO_MEMBER: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 1);
/// Open connections, each with one request at a time.
const CONNECTIONS: usize = 32;
/// The bytes of a request and a response, with their TLS records.
const REQUEST: usize = 300;
const RESPONSE: usize = 700;
/// The time between two requests of a connection at a fixed rate: 3,200 requests a second in all.
const INTERVAL: Duration = Duration::from_millis(10);
const RUNS: usize = 5;
const RUN: Duration = Duration::from_secs(2);
const DOWNLOAD: usize = 1_000_000_000;
/// The name of the thread of client and server.
const LOAD_THREAD: &str = "load";

fn main() {
    let load = Builder::new_multi_thread().worker_threads(1).thread_name(LOAD_THREAD).enable_all().build().unwrap();
    let mut east = Cluster::new("east");
    let mut west = Cluster::new("west");
    east.own_threads = true;
    west.own_threads = true;
    let others = Builder::new_multi_thread().worker_threads(1).thread_name("gateways").enable_all().build().unwrap();
    let (mut east_gateway, west_gateway) = others.block_on(async {
        (east.gateway("gateway", NO_MEMBER, &[&west]), west.gateway("gateway", NO_MEMBER, &[&east]))
    });
    let server = load.block_on(async { load.spawn(serve()).await.unwrap() });
    west_gateway.apply(reviews(Consumers::All, &[("reviews-1", server)]));
    west_gateway.apply([east.remote_cluster_at(&[east_gateway.tunnel])]);
    east_gateway.apply([west.remote_cluster_at(&[west_gateway.tunnel])]);
    load.block_on(east_gateway.wait_for_tunnels(2));

    for (name, interval) in [("as busy as possible", Duration::ZERO), ("3,200 requests/s", INTERVAL)] {
        let mut costs: Vec<_> = (0..RUNS).map(|_| measure(&load, (&east, &east_gateway), interval)).collect();
        costs.sort_by(|a, b| a.0.total_cmp(&b.0));
        let best = costs[0];
        let median = costs[RUNS / 2];
        println!(
            "{name}: {:.1} µs of CPU a request and gateway, best {:.1}; {:.0} requests/s",
            median.0, best.0, median.1
        );
    }
    let (seconds, cpu) = load.block_on(download(&east, &east_gateway));
    let gigabytes = DOWNLOAD as f64 / 1e9;
    println!("download: {:.2} GB/s, {:.2} s of CPU a GB and gateway", gigabytes / seconds, cpu / 2.0 / gigabytes);
    std::process::exit(0);
}

/// Starts a server that answers each request, and a request of zeroes with a download.
async fn serve() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((tcp, _)) = listener.accept().await {
            tokio::spawn(answer(tcp));
        }
    });
    address
}

async fn answer(mut tcp: TcpStream) {
    tcp.set_nodelay(true).unwrap();
    let mut request = [0; REQUEST];
    let response = [2; RESPONSE];
    while tcp.read_exact(&mut request).await.is_ok() {
        if request[0] == 0 {
            let part = vec![3; 1 << 16];
            while tcp.write_all(&part).await.is_ok() {}
            return;
        }
        tcp.write_all(&response).await.unwrap();
    }
}

/// Returns the CPU time of a request in each gateway in microseconds, and the requests a second.
fn measure(load: &Runtime, (east, gateway): (&Cluster, &Running), interval: Duration) -> (f64, f64) {
    let requests = Arc::new(AtomicU64::new(0));
    let clients: Vec<_> = (0..CONNECTIONS)
        .map(|_| {
            let call = load.block_on(call_until(east, gateway.local, &header("west"), "accepted"));
            load.spawn(request_again(call.tcp, interval, requests.clone()))
        })
        .collect();
    std::thread::sleep(Duration::from_millis(300));
    let before = requests.load(Ordering::Relaxed);
    let began = Instant::now();
    let cpu = gateway_cpu();
    std::thread::sleep(RUN);
    let after = requests.load(Ordering::Relaxed);
    let seconds = began.elapsed().as_secs_f64();
    let cpu = gateway_cpu() - cpu;
    clients.iter().for_each(|client| client.abort());
    let count = (after - before) as f64;
    (cpu * 1e6 / 2.0 / count, count / seconds)
}

async fn request_again(mut tcp: TcpStream, interval: Duration, requests: Arc<AtomicU64>) {
    tcp.set_nodelay(true).unwrap();
    let request = [1; REQUEST];
    let mut response = [0; RESPONSE];
    let mut due = tokio::time::Instant::now() + interval.mul_f64(fastrand::f64());
    loop {
        if !interval.is_zero() {
            tokio::time::sleep_until(due).await;
            due += interval;
        }
        tcp.write_all(&request).await.unwrap();
        tcp.read_exact(&mut response).await.unwrap();
        requests.fetch_add(1, Ordering::Relaxed);
    }
}

/// Returns the seconds that a download takes, and the CPU time of both gateways.
async fn download(east: &Cluster, gateway: &Running) -> (f64, f64) {
    let mut call = call_until(east, gateway.local, &header("west"), "accepted").await;
    let began = Instant::now();
    let cpu = gateway_cpu();
    call.tcp.write_all(&[0; REQUEST]).await.unwrap();
    let mut received = 0;
    let mut part = vec![0; 1 << 18];
    while received < DOWNLOAD {
        received += call.tcp.read(&mut part).await.unwrap();
    }
    (began.elapsed().as_secs_f64(), gateway_cpu() - cpu)
}

/// Returns the CPU time of all threads but those of the load and the main one, in seconds.
fn gateway_cpu() -> f64 {
    let own = std::process::id().to_string();
    let threads = std::fs::read_dir("/proc/self/task").unwrap().map(|entry| entry.unwrap());
    let of_gateways = threads.filter(|thread| {
        let name = std::fs::read_to_string(thread.path().join("comm")).unwrap_or_default();
        name.trim() != LOAD_THREAD && thread.file_name().to_string_lossy() != own
    });
    let nanoseconds = of_gateways.map(|thread| {
        let text = std::fs::read_to_string(thread.path().join("schedstat")).unwrap_or_default();
        text.split(' ').next().and_then(|field| field.parse::<u64>().ok()).unwrap_or(0)
    });
    nanoseconds.sum::<u64>() as f64 / 1e9
}
