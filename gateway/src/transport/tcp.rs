//! The options of TCP sockets: those between clusters, and those to the sidecars of this one.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    os::fd::AsFd,
};

use isthmus_runtime::keepalive;
use isthmus_wire::MAX_SEGMENT_SIZE;
use socket2::SockRef;
use tokio::net::{TcpListener, TcpSocket, TcpStream};

/// The most bytes that wait unsent in the kernel. More would only delay probes and small requests behind bulk data, and
/// be held for readers that have stopped.
const MAX_UNSENT: u32 = 64 * 1024;
/// The receive buffer of a connection inside the cluster; the kernel doubles it. By default the kernel grows it to 6 MB,
/// which a stream whose reader has stopped would fill.
const LOCAL_RECEIVE_BUFFER: usize = 128 * 1024;
/// The segment that fills a packet of 1,500 bytes.
pub(crate) const FULL_SEGMENT_SIZE: u32 = 1460;

/// Prepares the listener for other clusters. Its connections inherit the segment size.
///
/// # Errors
/// If the kernel refuses the option.
pub fn prepare_listener(listener: &TcpListener) -> io::Result<()> {
    SockRef::from(listener).set_tcp_mss(MAX_SEGMENT_SIZE)
}

/// Lets lanes use full segments. Tunnels and members keep small segments, because the side that dials asks for them.
pub(crate) fn admit_full_segments(listener: &TcpListener) -> io::Result<()> {
    SockRef::from(listener).set_tcp_mss(FULL_SEGMENT_SIZE)
}

/// Connects from the address `from` to a gateway of another cluster.
///
/// # Errors
/// If the connection is refused, or there is no route.
pub async fn connect(from: IpAddr, to: SocketAddr) -> io::Result<TcpStream> {
    connect_with_segments(from, to, MAX_SEGMENT_SIZE).await
}

/// As [`connect`], with segments of up to `size` bytes.
pub(crate) async fn connect_with_segments(from: IpAddr, to: SocketAddr, size: u32) -> io::Result<TcpStream> {
    let socket = if to.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    SockRef::from(&socket).set_tcp_mss(size)?;
    if !from.is_unspecified() && from.is_ipv4() == to.is_ipv4() {
        socket.bind(SocketAddr::new(from, 0))?;
    }
    let tcp = socket.connect(to).await?;
    prepare_between_clusters(&tcp)?;
    Ok(tcp)
}

/// Prepares a connection with another cluster.
///
/// # Errors
/// If the connection is closed already.
pub fn prepare_between_clusters(tcp: &TcpStream) -> io::Result<()> {
    let socket = SockRef::from(tcp);
    // BBR keeps its rate on a lossy link. If the kernel refuses it, the default serves, and `lacks_bbr` tells.
    let _ = socket.set_tcp_congestion(b"bbr");
    socket.set_tcp_notsent_lowat(MAX_UNSENT)?;
    tcp.set_nodelay(true)
}

/// Returns true if the kernel has refused BBR for a prepared connection. Most distributions ship BBR as a module, which only
/// a privileged process can load.
#[must_use]
pub fn lacks_bbr(tcp: &TcpStream) -> bool {
    SockRef::from(tcp).tcp_congestion().is_ok_and(|name| !name.starts_with(b"bbr"))
}

/// Prepares a connection with a sidecar of this cluster.
///
/// # Errors
/// If the connection is closed already.
pub fn prepare_local(tcp: &TcpStream) -> io::Result<()> {
    set_local_options(tcp)
}

/// Prepares a listener for the sidecars of this cluster. Its connections inherit the options.
pub(crate) fn prepare_local_listener(listener: &TcpListener) -> io::Result<()> {
    // The answer to a header acknowledges it too. Sidecars do not wait for acknowledgements before they send more.
    SockRef::from(listener).set_tcp_quickack(false)?;
    set_local_options(listener)
}

fn set_local_options(tcp: &impl AsFd) -> io::Result<()> {
    let socket = SockRef::from(tcp);
    socket.set_tcp_notsent_lowat(MAX_UNSENT)?;
    socket.set_recv_buffer_size(LOCAL_RECEIVE_BUFFER)?;
    keepalive::enable(tcp);
    socket.set_tcp_nodelay(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn local_connections_inherit_their_options() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        prepare_local_listener(&listener).unwrap();
        let dialled = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        prepare_local(&dialled).unwrap();
        let (accepted, _) = listener.accept().await.unwrap();
        let socket = SockRef::from(&accepted);
        assert!(socket.tcp_nodelay().unwrap() && socket.keepalive().unwrap());
        assert_eq!(socket.tcp_notsent_lowat().unwrap(), MAX_UNSENT);
        assert_eq!(socket.recv_buffer_size().unwrap(), SockRef::from(&dialled).recv_buffer_size().unwrap());
    }

    #[tokio::test]
    async fn the_congestion_control_of_a_connection_is_read_back() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let tcp = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        // Every kernel has Reno.
        SockRef::from(&tcp).set_tcp_congestion(b"reno").unwrap();
        assert!(lacks_bbr(&tcp));
        prepare_between_clusters(&tcp).unwrap();
        assert_eq!(lacks_bbr(&tcp), SockRef::from(&tcp).set_tcp_congestion(b"bbr").is_err());
    }
}
