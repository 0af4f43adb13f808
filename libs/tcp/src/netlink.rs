//! Sets up the loopback device with rtnetlink(7), and reads the packets that nftables logs (`nfnetlink_log.h`).

use std::{io, net::IpAddr, os::fd::OwnedFd};

use isthmus_base::netlink::{Attributes, Message, NLM_F_ACK, NLM_F_CREATE, Socket, find_attribute};
use rustix::net::{netlink::NETFILTER, sockopt};

const RTM_SETLINK: u16 = 19;
const RTM_NEWADDR: u16 = 20;
const RTM_NEWROUTE: u16 = 24;
const RTM_GETROUTE: u16 = 26;
pub(crate) const RTN_LOCAL: u8 = 2;
const RTA_DST: u16 = 1;
const IFF_UP: u32 = 1;
const IFLA_GSO_MAX_SEGS: u16 = 40;
const IFA_LOCAL: u16 = 2;
const RTA_OIF: u16 = 4;
const RTA_PREFSRC: u16 = 7;
pub(crate) const NFPROTO_INET: u8 = 1;
const NFULNL_MSG_CONFIG: u16 = 0x401;
const NFULA_CFG_CMD: u16 = 1;
const NFULNL_CFG_CMD_BIND: u8 = 1;
const NFULA_PAYLOAD: u16 = 9;
pub(crate) const LOOPBACK_INDEX: u32 = 1;
/// Room for bursts of datagrams. The kernel caps it at `net.core.rmem_max`.
const LOG_BUFFER_BYTES: usize = 8 << 20;

/// Brings the loopback device up. With segmentation offload, a batch of datagrams would be logged as one datagram.
pub fn enable_loopback() -> io::Result<()> {
    let link = [0, LOOPBACK_INDEX, IFF_UP, IFF_UP].map(u32::to_ne_bytes).concat();
    let attributes = Attributes::new().bytes(IFLA_GSO_MAX_SEGS, &1u32.to_ne_bytes());
    configure(RTM_SETLINK, 0, &link, attributes)
}

/// Adds an address to the loopback device.
pub fn add_address(address: IpAddr) -> io::Result<()> {
    let prefix_length = if address.is_ipv4() { 32 } else { 128 };
    let (family, octets) = encode(address);
    // An `ifaddrmsg` with `RT_SCOPE_HOST`.
    let head = [[family, prefix_length, 0, 254], LOOPBACK_INDEX.to_ne_bytes()].concat();
    configure(RTM_NEWADDR, NLM_F_CREATE, &head, Attributes::new().bytes(IFA_LOCAL, &octets))
}

/// Does what `ip route add local default dev lo src LOOPBACK` does.
pub fn make_all_addresses_local(loopback: IpAddr) -> io::Result<()> {
    let (family, source) = encode(loopback);
    // An `rtmsg` with `RT_TABLE_LOCAL`, `RTPROT_STATIC`, `RT_SCOPE_HOST` and `RTN_LOCAL`.
    let route = [family, 0, 0, 0, 255, 4, 254, 2, 0, 0, 0, 0];
    let attributes = Attributes::new().bytes(RTA_OIF, &LOOPBACK_INDEX.to_ne_bytes()).bytes(RTA_PREFSRC, &source);
    configure(RTM_NEWROUTE, NLM_F_CREATE, &route, attributes)
}

/// Returns true if packets to the address stay in this network namespace.
pub(crate) fn is_local(address: IpAddr) -> io::Result<bool> {
    let (family, octets) = encode(address);
    let head = [family, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    let socket = Socket::open(None)?;
    socket.send(&[Message::new(RTM_GETROUTE, 0, &head, Attributes::new().bytes(RTA_DST, &octets))])?;
    let route = socket.receive().map_err(|_| io::Error::other(format!("there is no route to {address}")))?;
    // The type of the route is the eighth byte of an `rtmsg`.
    Ok(route.get(7) == Some(&RTN_LOCAL))
}

/// Returns a socket that receives the packets of a log group.
pub fn subscribe_to_log(group: u16) -> io::Result<OwnedFd> {
    let socket = Socket::open(Some(NETFILTER))?;
    sockopt::set_socket_recv_buffer_size(&socket, LOG_BUFFER_BYTES)?;
    let head = [[0, 0], group.to_be_bytes()].concat();
    let command = Attributes::new().bytes(NFULA_CFG_CMD, &[NFULNL_CFG_CMD_BIND]);
    socket.request(Message::new(NFULNL_MSG_CONFIG, NLM_F_ACK, &head, command))?;
    Ok(socket.into())
}

/// Returns the IP packet in a message of the log.
pub fn logged_packet(message: &[u8]) -> Option<&[u8]> {
    // An `nfgenmsg` of four bytes comes before the attributes.
    find_attribute(message, 4, NFULA_PAYLOAD)
}

/// Returns the family and the bytes of an address.
pub(crate) fn encode(address: IpAddr) -> (u8, Vec<u8>) {
    match address {
        IpAddr::V4(address) => (2, address.octets().into()),
        IpAddr::V6(address) => (10, address.octets().into()),
    }
}

/// Changes a link, an address or a route.
fn configure(kind: u16, flags: u16, head: &[u8], attributes: Attributes) -> io::Result<()> {
    Socket::open(None)?.request(Message::new(kind, NLM_F_ACK | flags, head, attributes))?;
    Ok(())
}
