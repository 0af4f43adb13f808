//! Finds the user that owns the other end of a TCP connection on this machine. TCP has no peer credentials as Unix sockets
//! have, but the kernel knows the owner of each socket (sock_diag(7)).

use std::{
    io,
    net::{IpAddr, SocketAddr},
};

use rustix::{io::Errno, net::netlink::SOCK_DIAG};

use crate::netlink::{Attributes, Message, Socket};

/// `SOCK_DIAG_BY_FAMILY`.
const SOCK_DIAG_BY_FAMILY: u16 = 20;
/// `IPPROTO_TCP`.
const TCP: u8 = 6;
/// `TCP_FIN_WAIT1`.
const FIN_WAIT1: u8 = 4;
/// `TCP_LISTEN`.
const LISTENING: u8 = 10;
/// The positions of `idiag_state`, `idiag_uid` and `idiag_inode` in an `inet_diag_msg`.
const STATE: usize = 1;
const USER: usize = 64;
const INODE: usize = 68;

/// Asks the kernel. It keeps a socket for that, so a question takes two system calls.
#[derive(Debug, Default)]
pub struct SocketOwners(Option<Socket>);

impl SocketOwners {
    /// Returns the user that owns the socket with the local address `from` that is connected to `to`. `None` if there is
    /// none on this machine, or if its process has closed it: the kernel shows the remaining connection as root's.
    ///
    /// # Errors
    /// If neither netlink nor `/proc` answers.
    pub fn find(&mut self, from: SocketAddr, to: SocketAddr) -> io::Result<Option<u32>> {
        Ok(self.look_up(from, to)?.filter(|owner| owner.inode != 0).map(|owner| owner.user))
    }

    /// Returns the user that the kernel shows for a socket whose FIN is not acknowledged yet. Older kernels show root for
    /// every socket that its process has closed, so the caller must know that this kernel does not.
    ///
    /// # Errors
    /// As [`Self::find`].
    pub fn find_closing(&mut self, from: SocketAddr, to: SocketAddr) -> io::Result<Option<u32>> {
        Ok(self.look_up(from, to)?.filter(|owner| owner.is_closing).map(|owner| owner.user))
    }

    fn look_up(&mut self, from: SocketAddr, to: SocketAddr) -> io::Result<Option<Owner>> {
        let from = canonical(from);
        let to = canonical(to);
        match self.ask(from, to) {
            Ok(Some(owner)) => Ok(Some(owner)),
            // A kernel without the module tcp_diag gives the same error as for an unknown socket, but for our own end too.
            // Reading the table takes as long as the machine has connections.
            Ok(None) if matches!(self.ask(to, from), Ok(Some(_))) => Ok(None),
            Ok(None) | Err(_) => {
                let file = if from.is_ipv4() { "/proc/net/tcp" } else { "/proc/net/tcp6" };
                Ok(find_in_table(&std::fs::read_to_string(file)?, from, to))
            }
        }
    }

    fn ask(&mut self, from: SocketAddr, to: SocketAddr) -> Result<Option<Owner>, Errno> {
        let socket = match self.0.take() {
            Some(socket) => socket,
            None => Socket::open(Some(SOCK_DIAG))?,
        };
        let response = match socket.request(request(from, to)) {
            Err(Errno::NOENT) => None,
            // After any other error the socket is closed, so that a late response cannot answer the next question.
            response => Some(response?),
        };
        self.0 = Some(socket);
        response.map(|response| parse_response(&response).ok_or(Errno::BADMSG)).transpose()
    }
}

/// A socket's user, and the inode by which a process holds it. It is 0 if no process does.
#[derive(Debug, PartialEq, Eq)]
struct Owner {
    user: u32,
    inode: u64,
    is_closing: bool,
}

fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// Returns the request for one socket: `inet_diag_req_v2` for TCP in all states, without a cookie.
fn request(from: SocketAddr, to: SocketAddr) -> Message {
    let mut head = vec![if from.is_ipv4() { 2 } else { 10 }, TCP, 0, 0];
    head.extend(u32::MAX.to_ne_bytes());
    head.extend(from.port().to_be_bytes());
    head.extend(to.port().to_be_bytes());
    for address in [from, to] {
        let mut octets = [0; 16];
        match address.ip() {
            IpAddr::V4(ip) => octets[..4].copy_from_slice(&ip.octets()),
            IpAddr::V6(ip) => octets = ip.octets(),
        }
        head.extend(octets);
    }
    head.extend([0; 4]);
    head.extend([0xFF; 8]);
    Message::new(SOCK_DIAG_BY_FAMILY, 0, &head, Attributes::new())
}

fn parse_response(response: &[u8]) -> Option<Owner> {
    let number = |at: usize| response.get(at..)?.first_chunk().copied().map(u32::from_ne_bytes);
    let state = *response.get(STATE)?;
    // Without such a connection, the kernel answers with a listener on that port. Its owner has not connected.
    let inode = if state == LISTENING { 0 } else { number(INODE)?.into() };
    Some(Owner { user: number(USER)?, inode, is_closing: state == FIN_WAIT1 })
}

/// Finds a socket in the text of `/proc/net/tcp` or `tcp6`.
fn find_in_table(table: &str, from: SocketAddr, to: SocketAddr) -> Option<Owner> {
    let from = hex(from);
    let to = hex(to);
    table.lines().find_map(|line| {
        let fields: Vec<_> = line.split_whitespace().collect();
        let is_wanted = fields.get(1) == Some(&from.as_str()) && fields.get(2) == Some(&to.as_str());
        let is_closing = u8::from_str_radix(fields.get(3)?, 16) == Ok(FIN_WAIT1);
        let owner =
            || Some(Owner { user: fields.get(7)?.parse().ok()?, inode: fields.get(9)?.parse().ok()?, is_closing });
        is_wanted.then(owner).flatten()
    })
}

/// Returns an address as the kernel prints it: words of 32 bits in the machine's byte order.
fn hex(address: SocketAddr) -> String {
    let octets = match address.ip() {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    let words = octets.as_chunks::<4>().0.iter().map(|word| format!("{:08X}", u32::from_ne_bytes(*word)));
    format!("{}:{:04X}", words.collect::<String>(), address.port())
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn the_owner_of_a_connection_is_known_until_its_process_closes_it() {
        for address in ["127.0.0.1:0", "[::1]:0"] {
            let Ok(listener) = TcpListener::bind(address) else { continue };
            let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let (server, from) = listener.accept().unwrap();
            let to = server.local_addr().unwrap();
            let user = rustix::process::geteuid().as_raw();
            let mut owners = SocketOwners::default();
            assert_eq!(owners.find(from, to).unwrap(), Some(user), "{address}");
            assert_eq!(owners.find(from, to).unwrap(), Some(user), "the netlink socket is used again");
            let table = std::fs::read_to_string(if from.is_ipv4() { "/proc/net/tcp" } else { "/proc/net/tcp6" });
            assert_eq!(find_in_table(&table.unwrap(), from, to).unwrap().user, user);
            drop(client);
            assert_eq!(owners.find(from, to).unwrap(), None, "a closed socket has no owner, and is not root's");
        }
    }

    #[test]
    fn a_listener_on_the_port_of_a_client_is_not_its_owner() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let from = listener.local_addr().unwrap();
        let to = "127.0.0.1:1".parse().unwrap();
        assert_eq!(SocketOwners::default().find(from, to).unwrap(), None);
    }

    #[test]
    fn addresses_are_printed_as_the_kernel_does() {
        let line = "   1: 0100007F:0016 0200007F:9C40 01 00000000:00000000 00:00000000 00000000  1000        0 4711 1";
        let from = "127.0.0.1:22".parse().unwrap();
        let to = "127.0.0.2:40000".parse().unwrap();
        if cfg!(target_endian = "little") {
            assert_eq!(find_in_table(line, from, to), Some(Owner { user: 1000, inode: 4711, is_closing: false }));
        }
        assert_eq!(find_in_table(line, to, from), None);
    }
}
