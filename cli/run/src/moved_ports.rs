//! The ports of the machine that stand for the declared ports of a program without namespaces.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{IpAddr, SocketAddr, UdpSocket},
    ops::RangeInclusive,
    os::{
        linux::net::SocketAddrExt,
        unix::net::{self as unix, UnixDatagram},
    },
    sync::atomic::{AtomicBool, Ordering},
};

use isthmus_mesh::family;
use parking_lot::Mutex;
use socket2::{Domain, Socket, Type};

/// By default the kernel gives no client a port of this range, so a port stays free while its server restarts.
const RANGE: RangeInclusive<u16> = 61000..=65535;

/// The moved ports of one program. The default moves no port.
#[derive(Default)]
pub(crate) struct MovedPorts {
    declared: BTreeSet<u16>,
    moved: Mutex<BTreeMap<u16, Moved>>,
    has_missed_bind: AtomicBool,
}

struct Moved {
    port: u16,
    /// The addresses on which the program has bound it.
    addresses: BTreeSet<IpAddr>,
    /// An abstract socket that is named after the port. It keeps other relays from choosing that port.
    _claim: UnixDatagram,
}

impl MovedPorts {
    pub(crate) fn new(declared: impl IntoIterator<Item = u16>) -> Self {
        Self { declared: declared.into_iter().collect(), ..Self::default() }
    }

    /// Returns the port to bind in place of a declared port. It stays the same, so `SO_REUSEPORT` and conflicts within the
    /// program work as usual.
    pub(crate) fn bind(&self, address: SocketAddr) -> io::Result<Option<u16>> {
        let mut all = self.moved.lock();
        if self.declared.contains(&address.port()) && !all.contains_key(&address.port()) {
            let free = RANGE.into_iter().find_map(claim);
            let free = free.ok_or_else(|| io::Error::other(format!("no port from {} on is free", RANGE.start())))?;
            all.insert(address.port(), free);
        }
        let Some(moved) = all.get_mut(&address.port()) else { return Ok(None) };
        moved.addresses.insert(address.ip());
        Ok(Some(moved.port))
    }

    /// Notes a `bind` whose address could not be read. Returns true the first time that this can concern a declared port.
    pub(crate) fn miss_bind(&self) -> bool {
        self.moved.lock().len() < self.declared.len() && !self.has_missed_bind.swap(true, Ordering::Relaxed)
    }

    /// Returns the port at which the sidecar reaches a port of the program. `None`: the program has not bound it, so a
    /// server at that port of the machine is another one.
    pub(crate) fn inbound(&self, port: u16) -> Option<u16> {
        let is_unmoved = !self.declared.contains(&port) || self.has_missed_bind.load(Ordering::Relaxed);
        self.moved.lock().get(&port).map(|moved| moved.port).or(is_unmoved.then_some(port))
    }

    /// Returns the moved address if the program connects to its own server.
    pub(crate) fn own_server(&self, to: SocketAddr) -> Option<SocketAddr> {
        let all = self.moved.lock();
        let moved = all.get(&to.port())?;
        let is_local = || UdpSocket::bind((to.ip(), 0)).is_ok();
        let is_own = moved.addresses.iter().any(|bound| *bound == to.ip() || bound.is_unspecified() && is_local());
        is_own.then(|| SocketAddr::new(to.ip(), moved.port))
    }
}

fn claim(port: u16) -> Option<Moved> {
    let name = unix::SocketAddr::from_abstract_name(format!("isthmus/port/{port}")).ok()?;
    let claim = UnixDatagram::bind_addr(&name).ok()?;
    let is_taken = |ip: IpAddr| {
        let address = SocketAddr::new(ip, port);
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, None);
        // Other errors mean that the machine lacks the family.
        socket
            .and_then(|socket| socket.bind(&address.into()))
            .is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse)
    };
    let is_free = !family::LOOPBACKS.into_iter().map(family::unspecified).any(is_taken);
    is_free.then(|| Moved { port, addresses: BTreeSet::new(), _claim: claim })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    #[test]
    fn each_copy_keeps_a_port_of_its_own() {
        let first = MovedPorts::new([80]);
        let port = first.bind(address("0.0.0.0:80")).unwrap();
        assert_eq!(first.bind(address("[::]:80")).unwrap(), port);
        assert_eq!(first.inbound(80), port);
        assert_ne!(MovedPorts::new([80]).bind(address("0.0.0.0:80")).unwrap(), port);
        assert_eq!(first.bind(address("0.0.0.0:81")).unwrap(), None);
        assert_eq!(first.own_server(address("127.0.0.1:80")).map(|to| to.port()), port);
        assert_eq!(first.own_server(address("203.0.113.1:80")), None);
    }

    #[test]
    fn a_server_of_the_machine_is_not_taken_for_the_program() {
        let ports = MovedPorts::new([80]);
        assert_eq!(ports.inbound(80), None);
        assert!(ports.miss_bind());
        assert_eq!(ports.inbound(80), Some(80));
    }
}
