//! What a compromised gateway can do with the bytes between two sidecars.

use std::{net::SocketAddr, sync::Arc};

use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use crate::support::{Cluster, PORT, endpoint, eventually, gateway::Gateway, group, http, resources};

const URL: &str = "http://details.bookinfo.svc.clusterset.local:9080/secret-request";
/// The position in each connection of the byte that is changed: after the handshake and a few short requests.
const CHANGED_BYTE: usize = 8_000;

type Seen = Arc<Mutex<Vec<u8>>>;

/// Passes connections on to a sidecar, and keeps their bytes.
async fn relay(sidecar: SocketAddr, seen: Seen) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let Ok(server) = TcpStream::connect(sidecar).await else { continue };
            let (client, server) = (client.into_split(), server.into_split());
            tokio::spawn(copy(client.0, server.1, Arc::clone(&seen)));
            tokio::spawn(copy(server.0, client.1, Arc::clone(&seen)));
        }
    });
    address
}

async fn copy(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, seen: Seen) -> std::io::Result<()> {
    let (mut buffer, mut position) = ([0; 4096], 0);
    while let read @ 1.. = from.read(&mut buffer).await? {
        seen.lock().extend(&buffer[..read]);
        if (position..position + read).contains(&CHANGED_BYTE) {
            buffer[CHANGED_BYTE - position] ^= 1;
        }
        position += read;
        to.write_all(&buffer[..read]).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_can_neither_read_nor_change_a_request() {
    let (east, west) = (Cluster::new("east", 108), Cluster::new("west", 109));
    let endpoints = vec![endpoint(&west, "details-1", "details", 3)];
    let server = west.sidecar("details-1", "details", 3, resources(&west, &[&east], endpoints, vec![]));
    let (application, seen) = (http::Gate::open(), Seen::default());
    application.application(server.port(PORT), "secret-response").await;
    crate::callers::listens(&server).await;
    let relay = relay(server.port(15006), Arc::clone(&seen)).await;
    let _gateway = Gateway::start(east.gateway(), vec![("west", vec![("details-1", relay)])]).await;
    let groups = vec![(&west, group(&west, "details", 1))];
    let client = east.sidecar("curl", "curl", 3, resources(&east, &[&west], vec![], groups));

    assert_eq!(eventually("a response", || http::ok(client.port(15080), URL)).await, "secret-response");
    let text = String::from_utf8_lossy(&seen.lock()).into_owned();
    assert!(text.contains("details.bookinfo") && !text.contains("secret-"), "it sees only the name of the service");

    // With a changed bit, this would still be a valid request.
    let long = format!("{URL}/{}", "b".repeat(2 * CHANGED_BYTE));
    eventually("the changed byte has passed", || async {
        let (requests, bytes) = (application.count(), seen.lock().len());
        let (status, body) = http::get(client.port(15080), &long).await?;
        assert!(status.contains(" 50") && application.count() == requests, "{status}: {body}");
        if seen.lock().len() > bytes + CHANGED_BYTE { Ok(()) } else { Err(body) }
    })
    .await;
}
