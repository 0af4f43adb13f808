//! Reaches services through the explicit proxy of the sidecar. Unlike a listener for each service, that needs no port which
//! another process of the machine may hold, or which only root can bind.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use isthmus_mesh::{clusterset_ip, ports, service_address};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{Instant, sleep},
};

const MAX_HEAD_BYTES: usize = 4096;
/// How long a call or a lookup waits for a sidecar that may be restarting. Resolvers give up after 5 s.
const RESTART_TIMEOUT: Duration = Duration::from_secs(4);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// What the sidecar does with a connection to another host.
pub(super) enum Offer {
    /// It treats the connection as the sidecar of a pod does.
    Taken(TcpStream),
    /// The program may call any host.
    Declined,
}

/// The address of the program's sidecar.
#[derive(Clone, Copy)]
pub(super) struct Sidecar(pub(super) IpAddr);

impl Sidecar {
    /// Returns true for the addresses that the sidecar's DNS gives to services and pods.
    pub(super) fn serves(self, address: IpAddr) -> bool {
        let IpAddr::V4(address) = address else { return false };
        let [.., index] = address.octets();
        service_address::on_workload(self.0, index.into()) == Some(address)
            || clusterset_ip::is_of_pod(address.into())
            || clusterset_ip::internal::is_of_service_on_host(address.into())
    }

    /// Opens a connection to `host:port`.
    pub(super) async fn connect(self, authority: &str) -> io::Result<TcpStream> {
        let (stream, head) = across_restart(|| self.request(authority, "")).await?;
        if head.starts_with(b"HTTP/1.1 200") { Ok(stream) } else { Err(io::ErrorKind::ConnectionRefused.into()) }
    }

    /// Offers the sidecar a connection to an address outside the mesh. With port 0, it only asks what the sidecar would do.
    pub(super) async fn offer(self, to: SocketAddr) -> io::Result<Offer> {
        // The target has no port, so a sidecar that does not know the field answers 400, and connects to nothing.
        let (stream, head) = self.request("captured", &format!("x-isthmus-original-destination: {to}\r\n")).await?;
        match head.split(|byte| *byte == b' ').nth(1) {
            Some(b"200") => Ok(Offer::Taken(stream)),
            Some(b"400" | b"421") => Ok(Offer::Declined),
            _ => Err(io::ErrorKind::ConnectionRefused.into()),
        }
    }

    /// Sends CONNECT, and returns the connection with the head of the response.
    async fn request(self, authority: &str, fields: &str) -> io::Result<(TcpStream, Vec<u8>)> {
        let mut stream = TcpStream::connect((self.0, ports::EXPLICIT_PROXY)).await?;
        stream
            .write_all(format!("CONNECT {authority} HTTP/1.1\r\nhost: {authority}\r\n{fields}\r\n").as_bytes())
            .await?;
        // The head is read without a buffer, because the first bytes of the server may follow it at once.
        let mut head = vec![];
        while !head.ends_with(b"\r\n\r\n") {
            if head.len() == MAX_HEAD_BYTES {
                return Err(io::ErrorKind::InvalidData.into());
            }
            head.push(stream.read_u8().await?);
        }
        Ok((stream, head))
    }
}

/// Repeats a failed exchange with the sidecar for as long as a restart takes.
pub(super) async fn across_restart<T, F: Future<Output = io::Result<T>>>(attempt: impl Fn() -> F) -> io::Result<T> {
    let deadline = Instant::now() + RESTART_TIMEOUT;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < deadline => sleep(RETRY_INTERVAL).await,
            result => return result,
        }
    }
}
