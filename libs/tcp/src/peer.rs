//! Tells who has opened a connection. The kernel knows the user of a socket that a process holds, but a client such as
//! `logger` has written and closed before the server can ask. Two sources may still know its user:
//!
//! | module | source | needs |
//! | --- | --- | --- |
//! | `stamp` | the SYN, into which the firewall has written the user | [`prepare_machine`], and so root |
//! | `closing` | the closed socket | a kernel newer than 6.12, and a server that asks within 40 ms |
//!
//! If neither answers, the peer is [`Peer::Unknown`]. Nothing is guessed.

mod closing;
mod stamp;

use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream},
    os::fd::AsFd,
};

use isthmus_base::socket_owner::SocketOwners;
use socket2::{SockAddr, SockRef};

use crate::{netlink, saved_syn};

/// The other end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Peer {
    /// A process of this user, in this network namespace.
    User(u32),
    /// A process of any user in this network namespace.
    Unknown,
    /// Another machine or a container, with this address.
    Remote(IpAddr),
}

/// Identifies the clients of listeners.
#[derive(Debug, Default)]
pub struct Peers(SocketOwners);

impl Peers {
    /// Returns who has opened a connection. Call it once, as soon as the connection is accepted.
    ///
    /// # Errors
    /// Fails with [`io::ErrorKind::NotConnected`] if the client has reset the connection, or if the kernel does not answer.
    pub fn identify(&mut self, stream: &impl AsFd) -> io::Result<Peer> {
        let stream = SockRef::from(stream);
        let from = ip_address(&stream.peer_addr()?)?;
        let to = ip_address(&stream.local_addr()?)?;
        if let Some(user) = self.0.find(from, to)? {
            return Ok(Peer::User(user));
        }
        let source = from.ip().to_canonical();
        // This comes before the stamp, because another machine can write anything into its SYN.
        if !source.is_loopback() && !netlink::is_local(source)? {
            return Ok(Peer::Remote(source));
        }
        let user = match stamp::read(stream.as_fd()) {
            None if closing::shows_user() => self.0.find_closing(from, to)?,
            stamp => stamp,
        };
        Ok(user.map_or(Peer::Unknown, Peer::User))
    }
}

fn ip_address(address: &SockAddr) -> io::Result<SocketAddr> {
    address.as_socket().ok_or_else(|| io::ErrorKind::InvalidInput.into())
}

/// Lets [`Peers::identify`] know the clients of a listener that have closed already.
///
/// # Errors
/// Fails if the kernel refuses a socket option. The listener still works, and such clients are unknown.
pub fn prepare(listener: &impl AsFd) -> io::Result<()> {
    // The first client has no time to wait for this trial.
    closing::shows_user();
    saved_syn::enable(listener.as_fd())
}

/// Adds the nftables table `inet isthmus_users`. The table lasts until the next boot.
///
/// # Errors
/// Fails without the capability `NET_ADMIN`, or if the kernel has no nftables.
pub fn prepare_machine() -> io::Result<()> {
    stamp::install()
}

/// Undoes [`prepare_machine`].
///
/// # Errors
/// As [`prepare_machine`].
pub fn restore_machine() -> io::Result<()> {
    stamp::remove()
}

/// Tries whether [`prepare_machine`] is in effect. That needs no privilege.
///
/// # Errors
/// Fails if there is no connection on loopback.
pub fn is_machine_prepared() -> io::Result<bool> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    prepare(&listener)?;
    drop(TcpStream::connect(listener.local_addr()?)?);
    let (stream, _) = listener.accept()?;
    Ok(stamp::read(stream.as_fd()).is_some())
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use isthmus_base::users::current_user_id;

    use super::*;

    #[test]
    fn a_client_that_has_closed_with_unsent_bytes_is_known_if_the_kernel_shows_its_user() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        client.set_nonblocking(true).unwrap();
        while client.write(&[0; 1 << 16]).is_ok() {}
        drop(client);
        let peer = Peers::default().identify(&listener.accept().unwrap().0).unwrap();
        assert!(peer == Peer::User(current_user_id()) || peer == Peer::Unknown && !closing::shows_user(), "{peer:?}");
    }

    #[test]
    fn a_socket_that_the_kernel_has_forgotten_is_not_taken_for_one_of_root() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (stream, _) = listener.accept().unwrap();
        drop(client);
        // The user is known until the kernel has acknowledged the FIN.
        let deadline = std::time::Instant::now() + std::time::Duration::from_secs(20);
        while let Peer::User(user) = Peers::default().identify(&stream).unwrap() {
            assert_eq!(user, current_user_id());
            assert!(std::time::Instant::now() < deadline, "the socket keeps its user");
        }
    }
}
