//! Connects from the address by which the mesh knows this workload, because `ipBlocks` at the destination name that
//! address. On a host with several addresses, and on loopback, the kernel may prefer another one.

use std::{
    io::{self, ErrorKind},
    net::{IpAddr, SocketAddr, UdpSocket},
    ops::RangeInclusive,
};

use isthmus_mesh::family;
use isthmus_runtime::network::Network;
use tokio::net::TcpStream;

/// The ports above those that Linux gives to clients by default. A port that `bind` takes from the kernel's range is lost
/// to all clients of the host until a minute after the close. One of these can serve many destinations at once.
const SHARED_PORTS: RangeInclusive<u16> = 61_000..=65_535;
/// How many of these ports are tried before the kernel chooses one.
const ATTEMPTS: usize = 8;

/// Connects from `own`, if that address can reach the destination. `None`: the kernel chooses, as in every pod.
pub(crate) async fn connect(network: &Network, own: Option<IpAddr>, to: SocketAddr) -> io::Result<TcpStream> {
    let Some(own) = own.filter(|own| must_bind(*own, to)) else { return network.connect(to).await };
    for _ in 0..ATTEMPTS {
        match connect_from(network, SocketAddr::new(own, fastrand::u16(SHARED_PORTS)), to).await {
            Err(error) if matches!(error.kind(), ErrorKind::AddrInUse | ErrorKind::AddrNotAvailable) => {}
            connected => return connected,
        }
    }
    connect_from(network, SocketAddr::new(own, 0), to).await
}

fn must_bind(own: IpAddr, to: SocketAddr) -> bool {
    let can_reach =
        own.is_ipv4() == to.is_ipv4() && !own.is_unspecified() && own.is_loopback() == to.ip().is_loopback();
    can_reach && !preferred_source(to).is_ok_and(|preferred| preferred == own)
}

/// Asks the kernel which source it would choose. No packet is sent.
fn preferred_source(to: SocketAddr) -> io::Result<IpAddr> {
    let socket = UdpSocket::bind((family::unspecified(to.ip()), 0))?;
    socket.connect(to)?;
    Ok(socket.local_addr()?.ip())
}

async fn connect_from(network: &Network, source: SocketAddr, to: SocketAddr) -> io::Result<TcpStream> {
    let socket = network.tcp_socket(to).await?;
    socket.set_reuseaddr(true)?;
    socket.bind(source)?;
    socket.connect(to).await
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn the_destination_sees_the_own_address_if_that_can_reach_it() {
        let listener = TcpListener::bind("127.71.0.2:0").await.unwrap();
        for (own, seen) in [("127.71.0.3", "127.71.0.3"), ("127.0.0.1", "127.0.0.1"), ("::1", "127.0.0.1")] {
            let _stream = connect(&Network::default(), own.parse().ok(), listener.local_addr().unwrap()).await.unwrap();
            assert_eq!(listener.accept().await.unwrap().1.ip().to_string(), seen);
        }
    }
}
