//! The listeners of a pod, as the agent passes them.

use std::{io, net, os::fd::OwnedFd};

use isthmus_wire::node::Listener;
use tokio::net::{TcpListener, UdpSocket};

/// The descriptors, each with its purpose. They belong to no thread yet.
#[derive(Debug, Default)]
pub(super) struct Listeners(pub(super) Vec<(Listener, OwnedFd)>);

impl Listeners {
    /// Returns other descriptors of the same sockets.
    pub(super) fn try_clone(&self) -> io::Result<Self> {
        let clone = |(purpose, socket): &(Listener, OwnedFd)| Ok((*purpose, socket.try_clone()?));
        self.0.iter().map(clone).collect::<io::Result<_>>().map(Self)
    }

    /// Takes out the TCP listeners of one purpose, for the runtime of this thread.
    pub(super) fn take_tcp(&mut self, purpose: Listener) -> io::Result<Vec<TcpListener>> {
        self.take(purpose).map(|socket| TcpListener::from_std(net::TcpListener::from(socket))).collect()
    }

    /// Takes out the sockets of DNS, one pair for each address family.
    pub(super) fn take_dns(&mut self) -> io::Result<Vec<(UdpSocket, TcpListener)>> {
        let udp = self.take(Listener::DnsUdp).map(|socket| UdpSocket::from_std(net::UdpSocket::from(socket)));
        let udp = udp.collect::<io::Result<Vec<_>>>()?;
        Ok(udp.into_iter().zip(self.take_tcp(Listener::DnsTcp)?).collect())
    }

    fn take(&mut self, purpose: Listener) -> impl Iterator<Item = OwnedFd> {
        self.0.extract_if(.., move |(own, _)| *own == purpose).map(|(_, socket)| socket)
    }
}
