//! Connects to a server on loopback from another address of the machine, so that the server does not take the client for
//! a local one. The destination stays on loopback, so no change of the machine's addresses can lead to another host.

// Neither the standard library nor rustix lists the addresses of a machine, or has IP_BIND_ADDRESS_NO_PORT.
#![allow(unsafe_code)]

use std::{
    io,
    net::{IpAddr, SocketAddr},
    os::fd::AsRawFd,
    ptr,
    sync::{Mutex, PoisonError},
};

use tokio::net::TcpSocket;

/// Returns an address of this machine in the family of `like` that is neither for loopback nor for one link.
///
/// # Errors
/// Fails if the machine has none.
pub fn machine_address(like: IpAddr) -> io::Result<IpAddr> {
    let is_usable = |address: &IpAddr| match address {
        IpAddr::V4(address) => like.is_ipv4() && !address.is_loopback() && !address.is_link_local(),
        IpAddr::V6(address) => like.is_ipv6() && !address.is_loopback() && !address.is_unicast_link_local(),
    };
    let missing = || {
        format!(
            "this machine has no address from which to call {like} as a remote client; connect it to a network, or \
             expose the server with --address {like}"
        )
    };
    addresses()?.into_iter().find(is_usable).ok_or_else(|| io::Error::other(missing()))
}

/// Binds a socket that will connect to `to` to [`machine_address`].
///
/// # Errors
/// Fails if the machine has no such address.
pub fn bind_to_machine(socket: &TcpSocket, to: IpAddr) -> io::Result<()> {
    // Listing the interfaces takes milliseconds on a machine with many containers.
    static LAST: Mutex<Option<IpAddr>> = Mutex::new(None);
    defer_port(socket)?;
    let mut last = LAST.lock().unwrap_or_else(PoisonError::into_inner);
    if last.is_some_and(|address| socket.bind(SocketAddr::new(address, 0)).is_ok()) {
        return Ok(());
    }
    socket.bind(SocketAddr::new(*last.insert(machine_address(to)?), 0))
}

/// Leaves the choice of the port to `connect`. A port that `bind` chooses is lost to all clients until a minute after the close.
fn defer_port(socket: &TcpSocket) -> io::Result<()> {
    let enabled: libc::c_int = 1;
    let length = size_of_val(&enabled) as libc::socklen_t;
    let value = ptr::from_ref(&enabled).cast();
    // SAFETY: the kernel reads `length` bytes of `enabled`, which outlives the call.
    match unsafe {
        libc::setsockopt(socket.as_raw_fd(), libc::IPPROTO_IP, libc::IP_BIND_ADDRESS_NO_PORT, value, length)
    } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

fn addresses() -> io::Result<Vec<IpAddr>> {
    let mut list = ptr::null_mut();
    // SAFETY: the function writes one pointer.
    if unsafe { libc::getifaddrs(&raw mut list) } != 0 {
        return Err(io::Error::last_os_error());
    }
    let mut addresses = vec![];
    // SAFETY: the list is valid until it is freed, and no reference outlives that. Each pointer in it is null or valid,
    // and an address has the type that its family names (getifaddrs(3)).
    unsafe {
        for entry in std::iter::successors(list.as_ref(), |entry| entry.ifa_next.as_ref()) {
            match entry.ifa_addr.as_ref().map(|address| libc::c_int::from(address.sa_family)) {
                Some(libc::AF_INET) => {
                    let address = entry.ifa_addr.cast::<libc::sockaddr_in>().read_unaligned();
                    addresses.push(address.sin_addr.s_addr.to_ne_bytes().into());
                }
                Some(libc::AF_INET6) => {
                    let address = entry.ifa_addr.cast::<libc::sockaddr_in6>().read_unaligned();
                    addresses.push(address.sin6_addr.s6_addr.into());
                }
                _ => {}
            }
        }
        libc::freeifaddrs(list);
    }
    Ok(addresses)
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_server_on_loopback_sees_another_address_or_no_client() {
        let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let to = server.local_addr().unwrap();
        assert!(addresses().unwrap().contains(&to.ip()));
        let socket = TcpSocket::new_v4().unwrap();
        let bound = bind_to_machine(&socket, to.ip());
        assert_eq!(bound.is_ok(), machine_address(to.ip()).is_ok());
        if bound.is_ok() {
            let _client = socket.connect(to).await.unwrap();
            assert!(!server.accept().await.unwrap().1.ip().is_loopback());
        }
    }
}
