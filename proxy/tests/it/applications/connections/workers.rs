//! The connections to an application leave room for others, and follow the `connectionPool` of its service.

use std::{
    net::SocketAddr,
    sync::atomic::{AtomicUsize, Ordering},
};

use isthmus_mesh::{model::ConnectionPool, statement::Protocol};
use tokio::{io::AsyncWriteExt, net::TcpListener, task::JoinSet};

use crate::{
    applications::http1::{Application, Client},
    support::{
        PORT, eventually, http,
        ways::{Ways, application_address},
        wire::Reader,
        yaml::claim_numbers,
    },
};

async fn start(number: u8, port: u16) -> Ways {
    let ways = Ways::start(number, &[(PORT, Protocol::Http)], &[(0, [(PORT, port)].into())]).await;
    for (_, to) in ways.addresses(PORT) {
        eventually("a first answer", || http::ok(to, "/")).await;
    }
    ways
}

/// The server never closes a connection, so a request behind an idle one would wait until its client gives up.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_with_one_worker_serves_all_clients() {
    static ANSWERED: AtomicUsize = AtomicUsize::new(0);
    let number = claim_numbers();
    let listener = TcpListener::bind((application_address(number, 0), 0)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((tcp, _)) = listener.accept().await {
            let mut reader = Reader::new(tcp, None);
            while reader.head().await.is_ok() {
                ANSWERED.fetch_add(1, Ordering::Relaxed);
                let _ = reader.stream().write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok").await;
            }
        }
    });
    let ways = start(number, port).await;
    let before = ANSWERED.load(Ordering::Relaxed);
    let mut clients = JoinSet::new();
    for (way, to) in ways.addresses(PORT).repeat(6) {
        clients.spawn(async move {
            for _ in 0..5 {
                assert_eq!(Client::connect(to).await.request("POST", "/").await.unwrap().0, "200", "{way:?}");
            }
        });
    }
    clients.join_all().await;
    assert_eq!(ANSWERED.load(Ordering::Relaxed) - before, 60);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_pool_of_a_service_also_applies_to_the_connections_to_its_application() {
    let number = claim_numbers();
    let application = Application::start(SocketAddr::new(application_address(number, 0), 0)).await;
    let ways = start(number, application.address.port()).await;
    // The client is in the other cluster, whose sidecars do not get the rule.
    let [_, (_, to)] = ways.addresses(PORT);

    ways.set_local_pool(ConnectionPool { max_requests_per_connection: Some(1), ..ConnectionPool::default() }).await;
    let before = application.connections();
    for _ in 0..5 {
        http::ok(to, "/").await.unwrap();
    }
    assert_eq!(application.connections() - before, 5);

    ways.set_local_pool(ConnectionPool { max_requests: Some(1), ..ConnectionPool::default() }).await;
    let mut upload = tokio::net::TcpStream::connect(to).await.unwrap();
    upload.write_all(b"POST /upload HTTP/1.1\r\nHost: app\r\nContent-Length: 2\r\n\r\na").await.unwrap();
    eventually("the upload has begun", || async {
        (application.requests("/upload") == 1).then_some(()).ok_or(String::new())
    })
    .await;
    let (status, text) = Client::connect(to).await.request("POST", "/").await.unwrap();
    assert!(status == "503" && text.contains("http2MaxRequests: 1 of its inbound connection pool"), "{status} {text}");
    upload.write_all(b"b").await.unwrap();
    eventually("there is room again", || http::ok(to, "/")).await;
}
