//! Opens sockets. A listener without `SO_REUSEPORT` is also a lock, because two processes cannot bind its address. With
//! it, the workers of one process share an address. The families of listeners follow the rule of [`family`].

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};

use isthmus_types::family;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::{TcpListener, UdpSocket};

pub use crate::accept::{accept, is_connection_error};

/// The most connections that the kernel keeps ready for `accept`.
const BACKLOG: i32 = 4096;

/// Opens a TCP listener that no other process can share.
///
/// # Errors
/// If the address cannot be bound. The text names the address and the likely reason.
pub fn tcp(address: SocketAddr) -> io::Result<TcpListener> {
    listener(address, false).map_err(|error| explain(address, "tcp", error))
}

/// Opens a TCP listener that other workers of this process can share (`SO_REUSEPORT`).
///
/// # Errors
/// As [`tcp`].
pub fn tcp_shared(address: SocketAddr) -> io::Result<TcpListener> {
    listener(address, true).map_err(|error| explain(address, "tcp", error))
}

/// Opens TCP listeners on all addresses of the network namespace, one for IPv4 and, if available, one for IPv6. Other
/// workers of this process can share them. If `transparent` is true, they also accept connections to foreign addresses
/// that a kernel rule redirects here (TPROXY); this needs the capability `NET_ADMIN`.
///
/// # Errors
/// As [`tcp`], and if the capability is missing.
pub fn tcp_all_interfaces(port: u16, transparent: bool) -> io::Result<Vec<TcpListener>> {
    let open = |address| all_interfaces(address, transparent).map_err(|error| explain(address, "tcp", error));
    wildcards(port).map(open).collect()
}

/// Returns the loopback addresses that exist in the network of the calling thread.
#[must_use]
pub fn loopbacks() -> Vec<IpAddr> {
    family::LOOPBACKS.into_iter().filter(|address| exists(*address)).collect()
}

/// Returns the address at which one socket of this module serves all interfaces, in every family that the kernel has.
#[must_use]
pub fn wildcard() -> IpAddr {
    let ipv6 = Ipv6Addr::UNSPECIFIED.into();
    if exists(ipv6) { ipv6 } else { Ipv4Addr::UNSPECIFIED.into() }
}

/// Returns a port of all interfaces, once for each family that the kernel has.
fn wildcards(port: u16) -> impl Iterator<Item = SocketAddr> {
    let addresses = family::LOOPBACKS.into_iter().map(family::unspecified);
    addresses.filter(|address| exists(*address)).map(move |address| SocketAddr::new(address, port))
}

/// Returns false for `::` under `ipv6.disable=1`, and for `::1` under the sysctl `disable_ipv6` too.
fn exists(address: IpAddr) -> bool {
    address.is_ipv4() || std::net::UdpSocket::bind((address, 0)).is_ok()
}

/// Returns the loopback address of the same family.
#[must_use]
pub const fn loopback(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(_) => IpAddr::V4(Ipv4Addr::LOCALHOST),
        IpAddr::V6(_) => IpAddr::V6(Ipv6Addr::LOCALHOST),
    }
}

/// Opens a UDP socket that no other process can share.
///
/// # Errors
/// As [`tcp`].
pub fn udp(address: SocketAddr) -> io::Result<UdpSocket> {
    udp_socket(address, false).and_then(UdpSocket::from_std).map_err(|error| explain(address, "udp", error))
}

/// Opens a UDP socket that other workers of this process can share (`SO_REUSEPORT`).
///
/// # Errors
/// As [`tcp`].
pub fn udp_shared(address: SocketAddr) -> io::Result<UdpSocket> {
    udp_socket(address, true).and_then(UdpSocket::from_std).map_err(|error| explain(address, "udp", error))
}

/// Opens UDP sockets on all addresses of the network namespace, as [`tcp_all_interfaces`] does for TCP.
///
/// # Errors
/// As [`tcp`].
pub fn udp_all_interfaces(port: u16) -> io::Result<Vec<UdpSocket>> {
    let open = |address: SocketAddr| {
        let socket = new_socket(address, Type::DGRAM, Protocol::UDP)?;
        if address.is_ipv6() {
            socket.set_only_v6(true)?;
        }
        UdpSocket::from_std(bind_udp(socket, address, true)?)
    };
    wildcards(port).map(|address| open(address).map_err(|error| explain(address, "udp", error))).collect()
}

/// As [`udp`] and [`udp_shared`], but returns the standard library's type, which quinn needs. The socket is
/// non-blocking.
///
/// # Errors
/// As [`tcp`].
pub fn udp_std(address: SocketAddr, shared: bool) -> io::Result<std::net::UdpSocket> {
    udp_socket(address, shared).map_err(|error| explain(address, "udp", error))
}

fn listener(address: SocketAddr, shared: bool) -> io::Result<TcpListener> {
    listen(tcp_socket(address, shared)?, address)
}

fn all_interfaces(address: SocketAddr, transparent: bool) -> io::Result<TcpListener> {
    let socket = tcp_socket(address, true)?;
    match address {
        SocketAddr::V4(_) => socket.set_ip_transparent_v4(transparent)?,
        SocketAddr::V6(_) => {
            socket.set_only_v6(true)?;
            socket.set_ip_transparent_v6(transparent)?;
        }
    }
    listen(socket, address)
}

fn new_socket(address: SocketAddr, kind: Type, protocol: Protocol) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), kind, Some(protocol))?;
    // Otherwise the sysctl `bindv6only` would decide whether `::` takes IPv4 too.
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    Ok(socket)
}

fn tcp_socket(address: SocketAddr, shared: bool) -> io::Result<Socket> {
    let socket = new_socket(address, Type::STREAM, Protocol::TCP)?;
    // A restarted role can bind while connections of the old process linger. On Linux, a live listener is still
    // exclusive.
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(shared)?;
    Ok(socket)
}

fn listen(socket: Socket, address: SocketAddr) -> io::Result<TcpListener> {
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into())
}

fn udp_socket(address: SocketAddr, shared: bool) -> io::Result<std::net::UdpSocket> {
    bind_udp(new_socket(address, Type::DGRAM, Protocol::UDP)?, address, shared)
}

fn bind_udp(socket: Socket, address: SocketAddr, shared: bool) -> io::Result<std::net::UdpSocket> {
    socket.set_reuse_port(shared)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    Ok(socket.into())
}

fn explain(address: SocketAddr, protocol: &str, error: io::Error) -> io::Error {
    let reason = match error.kind() {
        io::ErrorKind::AddrInUse => "another process holds it",
        io::ErrorKind::AddrNotAvailable => "no interface of this machine has the address",
        io::ErrorKind::PermissionDenied => "ports below 1024 need a privilege",
        _ => "the system refused it",
    };
    io::Error::new(error.kind(), format!("cannot listen on {address}/{protocol}: {reason} ({error})"))
}

/// Listens on a Unix socket in an existing directory. A socket that is there is replaced, but no other file.
///
/// # Errors
/// Fails if the socket cannot be created.
pub fn unix(path: &std::path::Path) -> io::Result<tokio::net::UnixListener> {
    use std::os::{fd::AsRawFd, unix::fs::FileTypeExt};
    let path = std::path::absolute(path)?;
    let (dir, name) = path.parent().zip(path.file_name()).ok_or(io::ErrorKind::InvalidFilename)?;
    if path.symlink_metadata().is_ok_and(|file| file.file_type().is_socket()) {
        std::fs::remove_file(&path)?;
    }
    // The path of a socket has at most 107 bytes. This one is short for any directory.
    let dir = std::fs::File::open(dir)?;
    tokio::net::UnixListener::bind(format!("/proc/self/fd/{}/{}", dir.as_raw_fd(), name.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_unshared_listener_is_a_lock_and_its_error_names_the_address() {
        let occupied = tcp("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = occupied.local_addr().unwrap();
        for second in [tcp(address), tcp_shared(address)] {
            let error = second.unwrap_err().to_string();
            assert!(error.contains(&address.to_string()) && error.contains("another process"), "{error}");
        }
    }

    #[tokio::test]
    async fn shared_sockets_share_an_address() {
        let first = tcp_shared("127.0.0.1:0".parse().unwrap()).unwrap();
        tcp_shared(first.local_addr().unwrap()).unwrap();
        let first = udp_shared("127.0.0.1:0".parse().unwrap()).unwrap();
        udp_shared(first.local_addr().unwrap()).unwrap();
    }

    #[tokio::test]
    async fn the_wildcard_serves_every_loopback_address() {
        let listener = tcp(SocketAddr::new(wildcard(), 0)).unwrap();
        assert_eq!(loopbacks()[0], family::LOCALHOST);
        for address in loopbacks() {
            std::net::TcpStream::connect((address, listener.local_addr().unwrap().port())).unwrap();
        }
    }
}
