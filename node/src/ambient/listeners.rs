//! The listeners of an ambient pod. Agent and proxy both hold them, so clients wait in the backlog while either restarts.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    os::fd::{AsFd, BorrowedFd, OwnedFd},
};

use isthmus_capture::ambient::ListenerPorts;
use isthmus_mesh::family;
use isthmus_runtime::listen;
use isthmus_wire::node::{Listener, SocketKind};
use socket2::Socket;

use super::supply::new_socket;
use crate::namespace::CaptureError;

/// The kernel lowers it to the pod's `somaxconn`.
const BACKLOG: i32 = 65_535;
/// How often a free port is tried. The kernel picks it for the first socket only, and the others may find it in use.
const PORT_ATTEMPTS: usize = 16;

/// The sockets, each with its purpose.
#[derive(Debug)]
pub struct Listeners {
    sockets: Vec<(Listener, Socket)>,
    ports: ListenerPorts,
    inbound_port: u16,
}

impl Listeners {
    /// Makes them in the namespace of the calling thread. For the inbound port 0, the kernel picks a port. The other listeners
    /// get the preferred ports if those are free, because the kernel goes on redirecting known DNS flows to the previous port.
    ///
    /// # Errors
    /// [`CaptureError::InboundPortInUse`] or [`CaptureError::Listen`].
    pub fn bind_at(inbound_port: u16, preferred: ListenerPorts) -> Result<Self, CaptureError> {
        let loopback = listen::loopbacks();
        let everywhere: Vec<_> = loopback.iter().copied().map(family::unspecified).collect();
        // The fixed port comes first. Of two generations that try at once, only one gets it.
        let mut sockets = bind_all(&everywhere, &[Listener::Inbound], inbound_port).map_err(|error| {
            if is_in_use(&error) { CaptureError::InboundPortInUse } else { CaptureError::Listen(error) }
        })?;
        sockets.extend(bind_free(&loopback, &[Listener::Outbound], preferred.outbound)?);
        sockets.extend(bind_free(&loopback, &[Listener::DnsUdp, Listener::DnsTcp], preferred.dns)?);
        Self::new(sockets).map_err(CaptureError::Listen)
    }

    /// Takes those that another process has passed.
    pub(crate) fn adopt(kinds: Vec<Listener>, descriptors: Vec<OwnedFd>) -> io::Result<Self> {
        if kinds.len() != descriptors.len() {
            let counts = format!("{} of {}", descriptors.len(), kinds.len());
            return Err(io::Error::other(format!(
                "{counts} listeners have arrived; the agent may be out of descriptors"
            )));
        }
        Self::new(kinds.into_iter().zip(descriptors.into_iter().map(Socket::from)).collect())
    }

    fn new(sockets: Vec<(Listener, Socket)>) -> io::Result<Self> {
        let port = |wanted: Listener| {
            let found = sockets.iter().find(|(kind, _)| *kind == wanted);
            port_of(&found.ok_or_else(|| io::Error::other(format!("{} is missing", wanted.as_str_name())))?.1)
        };
        let inbound_port = port(Listener::Inbound)?;
        let ports = ListenerPorts { outbound: port(Listener::Outbound)?, dns: port(Listener::DnsUdp)? };
        Ok(Self { sockets, ports, inbound_port })
    }

    /// Returns the ports to which the rules redirect.
    #[must_use]
    pub fn ports(&self) -> ListenerPorts {
        self.ports
    }

    /// Returns the port of the inbound listener.
    #[must_use]
    pub fn inbound_port(&self) -> u16 {
        self.inbound_port
    }

    /// Returns the purpose of each descriptor.
    pub fn kinds(&self) -> impl Iterator<Item = Listener> {
        self.sockets.iter().map(|(kind, _)| *kind)
    }

    /// Returns the descriptors.
    #[must_use]
    pub fn descriptors(&self) -> Vec<BorrowedFd<'_>> {
        self.sockets.iter().map(|(_, socket)| socket.as_fd()).collect()
    }

    /// Returns false if one has been shut down, as `ss --kill` does.
    pub(crate) fn are_listening(&self) -> bool {
        self.sockets.iter().all(|(kind, socket)| *kind == Listener::DnsUdp || socket.is_listener().unwrap_or(true))
    }
}

fn bind_free(
    addresses: &[IpAddr],
    kinds: &[Listener],
    preferred: u16,
) -> Result<Vec<(Listener, Socket)>, CaptureError> {
    let mut result = bind_all(addresses, kinds, preferred);
    for _ in 0..PORT_ATTEMPTS {
        if !result.as_ref().is_err_and(is_in_use) {
            break;
        }
        result = bind_all(addresses, kinds, 0);
    }
    result.map_err(CaptureError::Listen)
}

/// Binds a socket of each kind on each address, all to one port. With port 0 the kernel picks it.
fn bind_all(addresses: &[IpAddr], kinds: &[Listener], mut port: u16) -> io::Result<Vec<(Listener, Socket)>> {
    let mut sockets = vec![];
    for address in addresses {
        for kind in kinds {
            let is_tcp = *kind != Listener::DnsUdp;
            let socket = new_socket(if is_tcp { SocketKind::Tcp } else { SocketKind::Udp }, address.is_ipv6())?;
            if address.is_ipv6() {
                socket.set_only_v6(true)?;
            }
            // A retired instance may still have connections on this port.
            socket.set_reuse_address(is_tcp)?;
            socket.bind(&SocketAddr::new(*address, port).into())?;
            if is_tcp {
                socket.listen(BACKLOG)?;
            }
            port = port_of(&socket)?;
            sockets.push((*kind, socket));
        }
    }
    Ok(sockets)
}

fn port_of(socket: &Socket) -> io::Result<u16> {
    let address = socket.local_addr()?.as_socket().ok_or_else(|| io::Error::other("a listener has no IP address"))?;
    Ok(address.port())
}

fn is_in_use(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::AddrInUse
}
