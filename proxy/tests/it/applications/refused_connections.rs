//! TCP connections to a service with an endpoint that is ready, while its application does not listen.

use std::{io, net::SocketAddr};

use isthmus_mesh::statement::Protocol;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use crate::support::{
    PORT, eventually,
    ways::{Targets, Ways, application_address},
    yaml::claim_numbers,
};

/// The first line of NATS, which resembles HTTP.
const GREETING: &[u8] = b"CONNECT {\"verbose\":false}\r\n";

async fn echo(to: SocketAddr) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(to).await?;
    stream.write_all(GREETING).await?;
    let mut answer = vec![0; GREETING.len()];
    stream.read_exact(&mut answer).await?;
    Ok(answer)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_connection_reaches_another_endpoint_with_its_first_bytes() {
    let number = claim_numbers();
    let listener = TcpListener::bind((application_address(number, 1), 0)).await.unwrap();
    let target = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let (mut from, mut to) = stream.split();
                let _ = tokio::io::copy(&mut from, &mut to).await;
            });
        }
    });
    let ports = [(PORT, Protocol::Tcp), (PORT + 1, Protocol::Detect)];
    let targets: Targets = ports.map(|(port, _)| (port, target)).into();
    let ways = Ways::start(number, &ports, &[(0, targets.clone()), (1, targets)]).await;
    for (way, to) in ports.iter().flat_map(|(port, _)| ways.addresses(*port)) {
        eventually("a first answer", || async { echo(to).await.map_err(|error| error.to_string()) }).await;
        for _ in 0..20 {
            assert_eq!(echo(to).await.unwrap(), GREETING, "{way:?}");
        }
    }
}
