//! Checks a port with a handshake that is never completed: SYN, SYN-ACK, RST. Only the server's kernel takes part.
//!
//! An empty connection would do harm: MariaDB blocks a host after a hundred, OpenSSH logs each, and `nc -l` ends. The table
//! of listening sockets would miss ports that Docker publishes by DNAT, firewalls, and full queues.

use std::{io, net::SocketAddr, time::Duration};

use socket2::SockRef;
use tokio::net::{TcpSocket, TcpStream};

/// The time in which a server of this machine or of its network answers.
pub const TIMEOUT: Duration = Duration::from_millis(500);

/// Returns true if a server answers at the address within [`TIMEOUT`].
pub async fn is_open(to: SocketAddr) -> bool {
    let probing = async {
        let socket = if to.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() };
        half_open(socket?, to).await
    };
    matches!(tokio::time::timeout(TIMEOUT, probing).await, Ok(Ok(())))
}

/// Checks a port from a socket that is not connected yet.
///
/// The kernel holds the last ACK back for 200 ms. If this process stalls for longer just then, the server sees one
/// connection that is reset.
///
/// # Errors
/// Fails as a connection would.
pub async fn half_open(socket: TcpSocket, to: SocketAddr) -> io::Result<()> {
    let options = SockRef::from(&socket);
    options.set_tcp_quickack(false)?;
    options.set_linger(Some(Duration::ZERO))?;
    if let Err(error) = options.connect(&to.into())
        && error.raw_os_error() != Some(libc::EINPROGRESS)
    {
        return Err(error);
    }
    // The kernel may choose a closed port as the source too, and then connects the socket to itself.
    if socket.local_addr()? == to {
        return Err(io::ErrorKind::ConnectionRefused.into());
    }
    // A server of this machine has answered already, so no other task gets the chance to delay the reset.
    if options.peer_addr().is_ok() {
        return Ok(());
    }
    let stream = TcpStream::from_std(options.try_clone()?.into())?;
    stream.writable().await?;
    stream.take_error()?.map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[tokio::test]
    async fn the_first_connection_of_a_probed_server_is_that_of_its_first_client() {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = server.local_addr().unwrap();
        assert!(is_open(address).await);
        let client = TcpStream::connect(address).unwrap();
        assert_eq!(server.accept().unwrap().1, client.local_addr().unwrap());
    }

    #[tokio::test]
    async fn a_port_is_open_only_while_its_queue_has_room() {
        let server = TcpSocket::new_v4().unwrap();
        server.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = server.local_addr().unwrap();
        assert!(!is_open(address).await);
        let _server = server.listen(1).unwrap();
        assert!(is_open(address).await);
        let _waiting = [address; 2].map(|address| TcpStream::connect(address).unwrap());
        assert!(!is_open(address).await);
    }
}
