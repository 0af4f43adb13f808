//! Leads the sockets of the program's resolvers to the relay. Resolvers keep the addresses of their nameservers and compare
//! them with the sender of each response. So their socket is replaced, while their addresses stay as they are.

use std::{
    collections::VecDeque,
    io,
    net::{Ipv4Addr, SocketAddr},
};

use socket2::{Domain, Socket, Type};

use super::{
    address::RawAddress,
    call::{Call, Protocol},
};
use crate::{
    outbound::{LocalPorts, is_nameserver},
    sys::seccomp::Answer,
};

/// The relay does not learn when a socket is closed, so it remembers only the latest.
const MAX_SOCKETS: usize = 1024;

/// The replaced sockets, the latest first.
#[derive(Default)]
pub(super) struct DnsSockets(VecDeque<Replaced>);

struct Replaced {
    inode: u64,
    nameserver: RawAddress,
}

impl DnsSockets {
    /// Answers the `connect` of a UDP socket.
    pub(super) fn connect(&mut self, call: &Call<'_>, raw: RawAddress, local: &mut LocalPorts) -> io::Result<Answer> {
        let inode = call.inode()?;
        // The program connects the socket anew, or a signal has restarted the call.
        let earlier = self.0.iter().position(|socket| socket.inode == inode).and_then(|index| self.0.remove(index));
        let Some(to) = raw.inet().filter(|to| is_nameserver(*to)) else { return Ok(Answer::Continue) };
        let protocol = call.protocol()?;
        // A resolver that has bound its socket may have registered it with epoll too, which a replacement would undo.
        if earlier.is_none() && call.is_bound(protocol)? {
            return Ok(Answer::Continue);
        }
        let port = local.for_nameserver(to)?;
        let relay = match protocol {
            Protocol::UdpV6 => SocketAddr::from((Ipv4Addr::LOCALHOST.to_ipv6_mapped(), port)),
            _ => SocketAddr::from((Ipv4Addr::LOCALHOST, port)),
        };
        let socket = Socket::new(Domain::for_address(relay), Type::DGRAM, None)?;
        if relay.is_ipv6() {
            socket.set_only_v6(false)?;
        }
        socket.connect(&relay.into())?;
        call.replace_socket(&socket)?;
        self.0.push_front(Replaced { inode: rustix::fs::fstat(&socket)?.st_ino, nameserver: raw });
        self.0.truncate(MAX_SOCKETS);
        Ok(Answer::Succeed)
    }

    /// Answers a `recvfrom`, so that a response seems to come from the nameserver.
    pub(super) fn receive(&self, call: &Call<'_>) -> io::Result<Answer> {
        let inode = call.inode()?;
        if let Some(socket) = self.0.iter().find(|socket| socket.inode == inode) {
            call.set_sender(&socket.nameserver)?;
        }
        Ok(Answer::Continue)
    }
}
