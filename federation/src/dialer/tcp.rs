//! TCP as the carrier of a connection between members.

use std::{io, net::SocketAddr};

use isthmus_wire::MAX_SEGMENT_SIZE;
use socket2::SockRef;
use tokio::net::{TcpSocket, TcpStream};

pub(super) async fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    // The SYN announces the size, so it has to be set first. Some sandboxes lack the option, and most paths work without.
    if let Err(error) = SockRef::from(&socket).set_tcp_mss(MAX_SEGMENT_SIZE) {
        tracing::debug!(%error, "the size of TCP segments cannot be limited");
    }
    socket.set_nodelay(true)?;
    socket.connect(address).await
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn both_sides_send_small_segments() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let dialled = connect(listener.local_addr().unwrap()).await.unwrap();
        let (accepted, _) = listener.accept().await.unwrap();
        for stream in [dialled, accepted] {
            assert!(SockRef::from(&stream).tcp_mss().unwrap() <= MAX_SEGMENT_SIZE);
        }
    }
}
