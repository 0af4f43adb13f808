//! Captures what leaves the program. Its namespace has only a loopback device, to which all addresses are routed. The
//! rules drop each SYN and each datagram that is not for the program itself, and give the relay a copy.

use std::{
    fs, io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener},
    os::fd::OwnedFd,
};

use anyhow::{Context, Result};
use isthmus_tcp::{
    netlink,
    nftables::{self, Chain, Rule},
};
use socket2::{Domain, Protocol, Socket, Type};

/// The mark of packets that the relay has made.
const INJECTED: u32 = 1;
/// The mark of the relay's connections to the program.
const UNCAPTURED: u32 = 2;
const LOG_GROUP: u16 = 1;
const IPPROTO_RAW: i32 = 255;
const BACKLOG: i32 = 4096;

/// The relay's sockets in the namespace.
pub(crate) struct Capture {
    /// Receives the dropped packets.
    pub(crate) log: OwnedFd,
    /// They accept the connections whose SYN is injected again, whatever their destination is.
    pub(crate) listeners: Vec<TcpListener>,
    pub(crate) injector: Injector,
}

impl Capture {
    /// Sets up the new network namespace of the calling thread.
    pub(super) fn install() -> Result<Self> {
        let capture = Self::open().context("cannot set up a network namespace")?;
        let listeners = capture.listeners.iter().map(TcpListener::local_addr).collect::<io::Result<Vec<_>>>()?;
        // `/proc/net` shows the network of the main thread, which is that of the machine.
        let machine = local_addresses(&fs::read_to_string("/proc/net/fib_trie").unwrap_or_default());
        nftables::install(Chain::prerouting("isthmus", "capture"), rules(&listeners, &machine)).context(
            "the kernel refuses the rules that capture traffic, which need its modules nf_tables, nft_tproxy, \
             nft_socket and nft_log",
        )?;
        // The program may listen on port 80, as in a container. Inside a container this file is read-only.
        let _ = fs::write("/proc/sys/net/ipv4/ip_unprivileged_port_start", "0");
        Ok(capture)
    }

    fn open() -> io::Result<Self> {
        netlink::enable_loopback()?;
        let (listener, ipv4) = open_family(Ipv4Addr::LOCALHOST.into())?;
        // The kernel may have no IPv6.
        let (ipv6_listener, ipv6) = open_family(Ipv6Addr::LOCALHOST.into()).ok().unzip();
        let listeners = [listener].into_iter().chain(ipv6_listener).collect();
        Ok(Self { log: netlink::subscribe_to_log(LOG_GROUP)?, listeners, injector: Injector { ipv4, ipv6 } })
    }
}

/// Sends IP packets with any source address into the namespace.
pub(crate) struct Injector {
    ipv4: Socket,
    ipv6: Option<Socket>,
}

impl Injector {
    /// A packet that cannot be sent is lost, as on any network.
    pub(crate) fn send(&self, packet: &[u8], to: IpAddr) {
        let socket = if to.is_ipv4() { Some(&self.ipv4) } else { self.ipv6.as_ref() };
        if let Some(socket) = socket {
            let _ = socket.send_to(packet, &SocketAddr::new(to, 0).into());
        }
    }
}

pub(super) fn uncaptured_socket(domain: Domain) -> io::Result<Socket> {
    let socket = Socket::new(domain, Type::STREAM.nonblocking(), None)?;
    socket.set_mark(UNCAPTURED)?;
    Ok(socket)
}

/// Adds the route of an address family, and returns its listener and its raw socket.
fn open_family(loopback: IpAddr) -> io::Result<(TcpListener, Socket)> {
    netlink::make_all_addresses_local(loopback)?;
    // With `AI_ADDRCONFIG`, glibc resolves no names in a family that has only its loopback address.
    netlink::add_address(if loopback.is_ipv4() {
        [127, 0, 0, 2].into()
    } else {
        [0xFE80, 0, 0, 0, 0, 0, 0, 1].into()
    })?;
    let address = SocketAddr::new(loopback, 0);
    let domain = Domain::for_address(address);
    let listener = uncaptured_socket(domain)?;
    match loopback {
        IpAddr::V4(_) => listener.set_ip_transparent_v4(true)?,
        IpAddr::V6(_) => listener.set_ip_transparent_v6(true)?,
    }
    listener.bind(&address.into())?;
    // An accepted socket has the port that the program has called. It inherits this option, so that the program can
    // still listen on that port, as a replica does after it has copied its primary.
    listener.set_reuse_address(true)?;
    listener.listen(BACKLOG)?;
    let raw = Socket::new(domain, Type::RAW.nonblocking(), Some(Protocol::from(IPPROTO_RAW)))?;
    raw.set_mark(INJECTED)?;
    Ok((listener.into(), raw))
}

fn rules(listeners: &[SocketAddr], machine: &[Ipv4Addr]) -> Vec<Rule> {
    let rule = Rule::default;
    let mut rules = vec![rule().tcp_after_syn().accept()];
    rules.extend(listeners.iter().map(|listener| rule().mark(INJECTED).tcp().tproxy(*listener).accept()));
    rules.extend([INJECTED, UNCAPTURED].map(|mark| rule().mark(mark).accept()));
    // At the addresses of the machine, a socket of the program comes before that of another process. The rest of
    // 127.0.0.0/8 belongs to the mesh.
    let own = |address, prefix_length| rule().destination(address, prefix_length).has_ordinary_socket().accept();
    rules.push(own(Ipv4Addr::LOCALHOST.into(), 16));
    rules.push(own(Ipv6Addr::LOCALHOST.into(), 128));
    rules.extend(machine.iter().map(|address| own(IpAddr::V4(*address), 32)));
    rules.push(rule().log(LOG_GROUP).discard());
    rules
}

/// Returns the addresses of interfaces in the text of `/proc/net/fib_trie`.
fn local_addresses(trie: &str) -> Vec<Ipv4Addr> {
    let leaves = trie.split("|-- ").filter(|leaf| leaf.contains("/32 host LOCAL"));
    let mut addresses: Vec<_> = leaves.filter_map(|leaf| leaf.lines().next()?.parse().ok()).collect();
    addresses.sort_unstable();
    addresses.dedup();
    addresses
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_addresses_of_the_machine_are_told_from_its_routes() {
        let table =
            "  +-- 192.0.2.0/24 2 0 2\n  |-- 192.0.2.0\n    /24 link UNICAST\n  |-- 192.0.2.2\n    /32 host LOCAL\n";
        assert_eq!(local_addresses(&format!("Main:\n{table}Local:\n{table}")), [Ipv4Addr::new(192, 0, 2, 2)]);
    }
}
