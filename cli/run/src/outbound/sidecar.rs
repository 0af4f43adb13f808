//! Reaches services through the explicit proxy of the sidecar. Unlike a listener for each service, that needs no port which
//! another process of the machine may hold, or which only root can bind.

use std::{io, net::IpAddr};

use isthmus_mesh::{clusterset_ip, ports, service_address};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

const MAX_HEAD_BYTES: usize = 4096;

/// The address of the program's sidecar.
#[derive(Clone, Copy)]
pub(super) struct Sidecar(pub(super) IpAddr);

impl Sidecar {
    /// Returns true for the addresses that the sidecar's DNS gives to services and pods.
    pub(super) fn serves(self, address: IpAddr) -> bool {
        let IpAddr::V4(address) = address else { return false };
        let [.., index] = address.octets();
        service_address::on_workload(self.0, index.into()) == Some(address) || clusterset_ip::is_of_pod(address.into())
    }

    /// Opens a connection to `host:port`.
    pub(super) async fn connect(self, authority: &str) -> io::Result<TcpStream> {
        let mut stream = TcpStream::connect((self.0, ports::EXPLICIT_PROXY)).await?;
        stream.write_all(format!("CONNECT {authority} HTTP/1.1\r\nhost: {authority}\r\n\r\n").as_bytes()).await?;
        // The head is read without a buffer, because the first bytes of the server may follow it at once.
        let mut head = vec![];
        while !head.ends_with(b"\r\n\r\n") {
            if head.len() == MAX_HEAD_BYTES {
                return Err(io::ErrorKind::InvalidData.into());
            }
            head.push(stream.read_u8().await?);
        }
        if head.starts_with(b"HTTP/1.1 200") { Ok(stream) } else { Err(io::ErrorKind::ConnectionRefused.into()) }
    }
}
