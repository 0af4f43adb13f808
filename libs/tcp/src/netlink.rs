//! Sets up the loopback device with rtnetlink(7), sends changes to nftables, and reads the packets that it logs
//! (`nfnetlink_log.h`).

use std::{
    io,
    net::IpAddr,
    os::fd::{AsFd, OwnedFd},
};

use rustix::net::{
    AddressFamily, Protocol, RecvFlags, SendFlags, SocketFlags, SocketType, netlink, recv, send, socket_with, sockopt,
};

const HEADER_BYTES: usize = 16;
const NLM_F_REQUEST: u16 = 0x1;
const NLM_F_ACK: u16 = 0x4;
const REQUEST: u16 = NLM_F_REQUEST | NLM_F_ACK;
const NLM_F_APPEND: u16 = 0x800;
const NLM_F_CREATE: u16 = 0x400;
const RTM_SETLINK: u16 = 19;
const RTM_NEWADDR: u16 = 20;
const RTM_NEWROUTE: u16 = 24;
const RTM_GETROUTE: u16 = 26;
const RTN_LOCAL: u8 = 2;
const RTA_DST: u16 = 1;
const IFF_UP: u32 = 1;
const IFLA_GSO_MAX_SEGS: u16 = 40;
const IFA_LOCAL: u16 = 2;
const RTA_OIF: u16 = 4;
const RTA_PREFSRC: u16 = 7;
const NFNL_MSG_BATCH_BEGIN: u16 = 16;
const NFNL_MSG_BATCH_END: u16 = 17;
const NFNL_SUBSYS_NFTABLES: u16 = 10;
const NFPROTO_INET: u8 = 1;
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
    request(open(None)?, RTM_SETLINK, REQUEST, &[link, attribute(IFLA_GSO_MAX_SEGS, &1u32.to_ne_bytes())?])
}

/// Adds an address to the loopback device.
pub fn add_address(address: IpAddr) -> io::Result<()> {
    let prefix_length = if address.is_ipv4() { 32 } else { 128 };
    let (family, octets) = encode(address);
    // An `ifaddrmsg` with `RT_SCOPE_HOST`.
    let head = [[family, prefix_length, 0, 254], LOOPBACK_INDEX.to_ne_bytes()].concat();
    request(open(None)?, RTM_NEWADDR, REQUEST | NLM_F_CREATE, &[head, attribute(IFA_LOCAL, &octets)?])
}

/// Does what `ip route add local default dev lo src LOOPBACK` does.
pub fn make_all_addresses_local(loopback: IpAddr) -> io::Result<()> {
    let (family, source) = encode(loopback);
    // An `rtmsg` with `RT_TABLE_LOCAL`, `RTPROT_STATIC`, `RT_SCOPE_HOST` and `RTN_LOCAL`.
    let route = vec![family, 0, 0, 0, 255, 4, 254, 2, 0, 0, 0, 0];
    let body = [route, attribute(RTA_OIF, &LOOPBACK_INDEX.to_ne_bytes())?, attribute(RTA_PREFSRC, &source)?];
    request(open(None)?, RTM_NEWROUTE, REQUEST | NLM_F_CREATE, &body)
}

/// Returns true if packets to the address stay in this network namespace.
pub(crate) fn is_local(address: IpAddr) -> io::Result<bool> {
    let (family, octets) = encode(address);
    let route = [vec![family], vec![0; 11], attribute(RTA_DST, &octets)?].concat();
    let socket = open(None)?;
    send(&socket, &message(RTM_GETROUTE, NLM_F_REQUEST, &route)?, SendFlags::empty())?;
    // The type of the route is the eighth byte of an `rtmsg`.
    let mut response = [0; HEADER_BYTES + 8];
    recv(&socket, &mut response, RecvFlags::DONTWAIT)?;
    let [_, _, _, _, a, b, .., route_type] = response;
    if u16::from_ne_bytes([a, b]) != RTM_NEWROUTE {
        return Err(io::Error::other(format!("there is no route to {address}")));
    }
    Ok(route_type == RTN_LOCAL)
}

fn open_netfilter() -> io::Result<OwnedFd> {
    open(Some(netlink::NETFILTER))
}

/// Makes all changes in the family `inet`, or none. Each has its kind of message and its attributes.
pub(crate) fn change_nftables(changes: &[(u16, Vec<u8>)]) -> io::Result<()> {
    let subsystem = [[0, 0], NFNL_SUBSYS_NFTABLES.to_be_bytes()].concat();
    let mut batch = message(NFNL_MSG_BATCH_BEGIN, NLM_F_REQUEST, &subsystem)?;
    for (kind, attributes) in changes {
        let body = [&[NFPROTO_INET, 0, 0, 0], attributes.as_slice()].concat();
        batch.extend(message((NFNL_SUBSYS_NFTABLES << 8) | kind, NLM_F_REQUEST | NLM_F_CREATE | NLM_F_APPEND, &body)?);
    }
    batch.extend(message(NFNL_MSG_BATCH_END, NLM_F_REQUEST, &subsystem)?);
    let socket = open_netfilter()?;
    send(&socket, &batch, SendFlags::empty())?;
    // Without `NLM_F_ACK`, the kernel answers only with errors.
    match read_acknowledgement(socket) {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(()),
        result => result,
    }
}

/// Returns a socket that receives the packets of a log group.
pub fn subscribe_to_log(group: u16) -> io::Result<OwnedFd> {
    let socket = open_netfilter()?;
    sockopt::set_socket_recv_buffer_size(&socket, LOG_BUFFER_BYTES)?;
    let body = [[[0, 0], group.to_be_bytes()].concat(), attribute(NFULA_CFG_CMD, &[NFULNL_CFG_CMD_BIND])?];
    request(&socket, NFULNL_MSG_CONFIG, REQUEST, &body)?;
    Ok(socket)
}

/// Returns the IP packet in a message of the log.
pub fn logged_packet(message: &[u8]) -> Option<&[u8]> {
    // An `nfgenmsg` of four bytes comes before the attributes.
    let mut attributes = message.get(HEADER_BYTES + 4..)?;
    loop {
        let (length, rest) = attributes.split_first_chunk()?;
        let length = usize::from(u16::from_ne_bytes(*length));
        let value = attributes.get(4..length)?;
        if u16::from_ne_bytes(*rest.first_chunk()?) == NFULA_PAYLOAD {
            return Some(value);
        }
        attributes = attributes.get(length.next_multiple_of(4)..)?;
    }
}

/// Returns the family and the bytes of an address.
pub(crate) fn encode(address: IpAddr) -> (u8, Vec<u8>) {
    match address {
        IpAddr::V4(address) => (2, address.octets().into()),
        IpAddr::V6(address) => (10, address.octets().into()),
    }
}

fn open(protocol: Option<Protocol>) -> io::Result<OwnedFd> {
    Ok(socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, protocol)?)
}

pub(crate) fn attribute(kind: u16, value: &[u8]) -> io::Result<Vec<u8>> {
    let length = u16::try_from(value.len() + 4).map_err(io::Error::other)?;
    let mut bytes = [&length.to_ne_bytes(), &kind.to_ne_bytes(), value].concat();
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    Ok(bytes)
}

fn request(socket: impl AsFd, kind: u16, flags: u16, body: &[Vec<u8>]) -> io::Result<()> {
    send(&socket, &message(kind, flags, &body.concat())?, SendFlags::empty())?;
    read_acknowledgement(socket)
}

fn message(kind: u16, flags: u16, body: &[u8]) -> io::Result<Vec<u8>> {
    let length = u32::try_from(HEADER_BYTES + body.len()).map_err(io::Error::other)?;
    Ok([length.to_ne_bytes().as_slice(), &kind.to_ne_bytes(), &flags.to_ne_bytes(), &[0; 8], body].concat())
}

/// It does not wait, because the kernel has answered when a request is sent.
fn read_acknowledgement(socket: impl AsFd) -> io::Result<()> {
    // The header of the acknowledgement is followed by 0 or a negative errno.
    let mut response = [0; HEADER_BYTES + 4];
    recv(&socket, &mut response, RecvFlags::DONTWAIT)?;
    let [.., a, b, c, d] = response;
    match i32::from_ne_bytes([a, b, c, d]) {
        0 => Ok(()),
        code => Err(io::Error::from_raw_os_error(code.saturating_neg())),
    }
}
