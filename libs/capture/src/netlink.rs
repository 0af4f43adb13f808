//! Sets up addresses and routes that the sidecar needs, with rtnetlink(7):
//!
//! - The IPv6 address from which it connects to its application. In IPv4, all of 127.0.0.0/8 exists already. A pod
//!   without IPv6 does not get it, because resolvers would conclude from it that the pod has IPv6.
//! - With TPROXY and in ambient mode, the route by which responses to a client's address return to the sidecar.

use std::net::Ipv6Addr;

use isthmus_mesh::interception::{APPLICATION_SOURCE_V6, InterceptionMode, SIDECAR_ID};
use rustix::{
    io::Errno,
    net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink, recv, sendto, socket_with},
};

use crate::error::Error;

/// The IPv6 addresses in the network namespace of the calling thread. `/proc/net` is that of the main thread.
pub(crate) const IPV6_ADDRESSES: &str = "/proc/thread-self/net/if_inet6";
/// The routing table for responses to client addresses.
const ROUTE_TABLE: u32 = 133;
/// `RTM_NEWADDR`, `RTM_NEWROUTE`, `RTM_NEWRULE`.
const RTM_NEWADDR: u16 = 20;
const RTM_NEWROUTE: u16 = 24;
const RTM_NEWRULE: u16 = 32;
/// `NLM_F_REQUEST`, `NLM_F_ACK`, `NLM_F_EXCL` and `NLM_F_CREATE`.
const REQUEST_FLAGS: u16 = 0x1 | 0x4 | 0x200 | 0x400;
/// `RT_SCOPE_HOST`.
const RT_SCOPE_HOST: u8 = 254;
/// The index of `lo` in every network namespace.
const LOOPBACK_INDEX: u32 = 1;
const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;

/// Adds the address and, with TPROXY, the routes. What exists already stays.
///
/// # Errors
/// If the kernel rejects a request, with the remedy.
pub(crate) fn prepare(mode: InterceptionMode) -> Result<(), Error> {
    prepare_with_mark((mode == InterceptionMode::Tproxy).then_some(SIDECAR_ID))
}

/// Adds the address, and the routes for responses that have this mark.
pub(crate) fn prepare_with_mark(mark: Option<u32>) -> Result<(), Error> {
    let add = |what, message: Vec<u8>| send_request(&message).map_err(|cause| Error::Netlink { what, cause });
    let has_ipv6 = std::fs::read_to_string(IPV6_ADDRESSES).is_ok_and(|addresses| has_global_ipv6(&addresses));
    if has_ipv6 {
        add("the address ::6 to lo, which the sidecar needs for IPv6", add_address_message(APPLICATION_SOURCE_V6))?;
    }
    if let Some(mark) = mark {
        for family in [AF_INET].into_iter().chain(has_ipv6.then_some(AF_INET6)) {
            for message in [add_local_route_message(family), add_mark_rule_message(family, mark)] {
                add("the route for responses to client addresses, which TPROXY and ambient mode need", message)?;
            }
        }
    }
    Ok(())
}

/// Returns true if an interface other than `lo` has an address of global scope. Each line of `/proc/net/if_inet6` has
/// address, interface index, prefix length, scope, flags and interface name.
fn has_global_ipv6(addresses: &str) -> bool {
    addresses.lines().any(|line| {
        let fields: Vec<_> = line.split_whitespace().collect();
        fields.get(3) == Some(&"00") && fields.get(5).is_some_and(|name| *name != "lo")
    })
}

/// Returns the request that adds an address to `lo`: `ifaddrmsg`, `IFA_LOCAL`, `IFA_CACHEINFO`. Its valid lifetime is
/// unlimited and its preferred lifetime 0, so only programs that bind to it explicitly use it as source address.
fn add_address_message(address: Ipv6Addr) -> Vec<u8> {
    let head = [&[AF_INET6, 128, 0, RT_SCOPE_HOST], LOOPBACK_INDEX.to_ne_bytes().as_slice()].concat();
    let lifetime = [0, u32::MAX, 0, 0].map(u32::to_ne_bytes).concat();
    encode_message(RTM_NEWADDR, &head, &[(2, &address.octets()), (6, &lifetime)])
}

/// Returns the request for a route that makes every address local: `rtmsg` of type `RTN_LOCAL`, `RTA_OIF`, `RTA_TABLE`.
fn add_local_route_message(family: u8) -> Vec<u8> {
    let head = [family, 0, 0, 0, 0, 4, RT_SCOPE_HOST, 2, 0, 0, 0, 0];
    encode_message(RTM_NEWROUTE, &head, &[(4, &LOOPBACK_INDEX.to_ne_bytes()), (15, &ROUTE_TABLE.to_ne_bytes())])
}

/// Returns the request for the rule that applies this route to marked packets: `fib_rule_hdr` with `FR_ACT_TO_TBL`,
/// `FRA_PRIORITY`, `FRA_FWMARK`, `FRA_TABLE`. With a fixed priority, the kernel recognizes an existing rule.
fn add_mark_rule_message(family: u8, mark: u32) -> Vec<u8> {
    let head = [family, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0];
    let mark = mark.to_ne_bytes();
    let table = ROUTE_TABLE.to_ne_bytes();
    encode_message(RTM_NEWRULE, &head, &[(6, &mark), (10, &mark), (15, &table)])
}

/// Encodes a netlink message. The lengths of all attributes must be multiples of 4, because it adds no padding.
fn encode_message(kind: u16, head: &[u8], attributes: &[(u16, &[u8])]) -> Vec<u8> {
    let mut body = head.to_vec();
    for (kind, value) in attributes {
        body.extend(u16::try_from(value.len() + 4).unwrap_or(u16::MAX).to_ne_bytes());
        body.extend(kind.to_ne_bytes());
        body.extend_from_slice(value);
    }
    let length = u32::try_from(body.len() + 16).unwrap_or(u32::MAX);
    let mut message = length.to_ne_bytes().to_vec();
    message.extend(kind.to_ne_bytes());
    message.extend(REQUEST_FLAGS.to_ne_bytes());
    // Sequence number 1 and port 0: the socket is used for one request only.
    message.extend([1, 0, 0, 0, 0, 0, 0, 0]);
    message.extend(body);
    message
}

/// Sends a request to the kernel. It succeeds too if the address, route or rule exists already.
fn send_request(message: &[u8]) -> Result<(), Errno> {
    // Protocol 0 is NETLINK_ROUTE.
    let socket = socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, None)?;
    sendto(&socket, message, SendFlags::empty(), &netlink::SocketAddrNetlink::new(0, 0))?;
    let mut response = [0; 1024];
    let (_, length) = recv(&socket, &mut response[..], RecvFlags::empty())?;
    match error_code(response.get(..length).unwrap_or_default()).ok_or(Errno::BADMSG)? {
        0 => Ok(()),
        code => match Errno::from_raw_os_error(code.saturating_neg()) {
            Errno::EXIST => Ok(()),
            error => Err(error),
        },
    }
}

/// Returns the error code in an `nlmsgerr`: 0, or a negative errno.
pub(crate) fn error_code(response: &[u8]) -> Option<i32> {
    let code = response.get(16..20)?.try_into().ok()?;
    Some(i32::from_ne_bytes(code))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_and_link_local_addresses_are_not_global_ipv6() {
        let local_only = "00000000000000000000000000000001 01 80 10 80       lo\n00000000000000000000000000000006 01 \
                   80 00 80       lo\nfe8000000000000000504dfffe000001 02 40 20 80     eth0\n";
        assert!(!has_global_ipv6(local_only));
        assert!(has_global_ipv6(&format!("{local_only}fd000000000000000000000000000002 02 40 00 80     eth0\n")));
    }

    #[test]
    fn messages_have_their_length_and_responses_an_error_code() {
        for message in [
            add_address_message(APPLICATION_SOURCE_V6),
            add_local_route_message(AF_INET),
            add_mark_rule_message(AF_INET6, SIDECAR_ID),
        ] {
            let length = u32::from_ne_bytes(message[..4].try_into().unwrap());
            assert_eq!(usize::try_from(length), Ok(message.len()));
            assert_eq!(message.len() % 4, 0);
        }
        let error = [[0; 16].as_slice(), &(-17i32).to_ne_bytes(), &[0; 16]].concat();
        assert_eq!((error_code(&error), error_code(&error[..18])), (Some(-17), None));
    }
}
