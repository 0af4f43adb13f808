//! Reaches an application in a network namespace that the sidecar cannot enter. The sidecar sends a port to a Unix socket,
//! and gets a connected socket back.

use std::{io, path::Path, time::Duration};

use isthmus_runtime::{network::Network, packet_socket::Connection};
use tokio::net::TcpStream;

use super::dial::Dial;
use crate::config::Settings;

const TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(2);
/// With this bit beside the port, the sidecar only asks whether the application listens.
const HEALTH_CHECK: u32 = 1 << 16;
/// The answer if it does.
const OPEN: u32 = 1;

/// Connects through the `application_socket` if there is one and the destination is the application, and otherwise
/// through the network.
pub(crate) async fn connect(config: &Settings, network: &Network, dial: Dial) -> io::Result<TcpStream> {
    match config.application_socket.as_deref().filter(|_| dial.to.ip() == config.application) {
        // It is boxed, so that other connections reserve no room for it.
        Some(path) => Box::pin(tokio::time::timeout(TIMEOUT, request(path, dial.to.port()))).await?,
        None => dial.connect(network).await,
    }
}

/// Asks whether the application listens on a port. The application sees no connection.
pub(crate) async fn is_open(path: &Path, port: u16) -> io::Result<bool> {
    match send(path, HEALTH_CHECK | u32::from(port)).await?.receive::<u32>().await? {
        Some((answer, _)) => Ok(answer == OPEN),
        // The `isthmus run` of release 0.4.0 does not know the question.
        None => request(path, port).await.map(|_| true),
    }
}

async fn send(path: &Path, message: u32) -> io::Result<Connection> {
    let connection = loop {
        match Connection::connect(path) {
            // A Unix socket gives no event when its queue has room again.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => tokio::time::sleep(RETRY_INTERVAL).await,
            // The socket is deleted when the program has ended.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            connected => break connected?,
        }
    };
    connection.send(&message, &[]).await?;
    Ok(connection)
}

async fn request(path: &Path, port: u16) -> io::Result<TcpStream> {
    let connection = send(path, port.into()).await?;
    let socket = connection.receive::<u32>().await?.and_then(|(_, mut sockets)| sockets.pop());
    let stream = std::net::TcpStream::from(socket.ok_or(io::ErrorKind::ConnectionRefused)?);
    stream.set_nonblocking(true)?;
    let _ = stream.set_nodelay(true);
    TcpStream::from_std(stream)
}
