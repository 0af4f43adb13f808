//! Sets up addresses and routes that the sidecar needs, with rtnetlink(7):
//!
//! - The IPv6 address from which it connects to its application. In IPv4, all of 127.0.0.0/8 exists already. A pod
//!   without IPv6 does not get it, because resolvers would conclude from it that the pod has IPv6.
//! - With TPROXY and in ambient mode, the route by which responses to a client's address return to the sidecar.

use std::net::Ipv6Addr;

use isthmus_base::netlink::{Attributes, Message, NLM_F_ACK, NLM_F_CREATE, NLM_F_EXCL, Socket};
use isthmus_mesh::interception::{APPLICATION_SOURCE_V6, InterceptionMode, SIDECAR_ID};
use rustix::io::Errno;

use crate::error::Error;

/// The IPv6 addresses in the network namespace of the calling thread. `/proc/net` is that of the main thread.
pub(crate) const IPV6_ADDRESSES: &str = "/proc/thread-self/net/if_inet6";
/// The routing table for responses to client addresses.
const ROUTE_TABLE: u32 = 133;
/// `RTM_NEWADDR`, `RTM_NEWROUTE`, `RTM_NEWRULE`.
const RTM_NEWADDR: u16 = 20;
const RTM_NEWROUTE: u16 = 24;
const RTM_NEWRULE: u16 = 32;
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
    let add = |what, message| send_request(message).map_err(|cause| Error::Netlink { what, cause });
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
fn add_address_message(address: Ipv6Addr) -> Message {
    let head = [&[AF_INET6, 128, 0, RT_SCOPE_HOST], LOOPBACK_INDEX.to_ne_bytes().as_slice()].concat();
    let lifetime = [0, u32::MAX, 0, 0].map(u32::to_ne_bytes).concat();
    creation(RTM_NEWADDR, &head, Attributes::new().bytes(2, &address.octets()).bytes(6, &lifetime))
}

/// Returns the request for a route that makes every address local: `rtmsg` of type `RTN_LOCAL`, `RTA_OIF`, `RTA_TABLE`.
fn add_local_route_message(family: u8) -> Message {
    let head = [family, 0, 0, 0, 0, 4, RT_SCOPE_HOST, 2, 0, 0, 0, 0];
    let attributes = Attributes::new().bytes(4, &LOOPBACK_INDEX.to_ne_bytes()).bytes(15, &ROUTE_TABLE.to_ne_bytes());
    creation(RTM_NEWROUTE, &head, attributes)
}

/// Returns the request for the rule that applies this route to marked packets: `fib_rule_hdr` with `FR_ACT_TO_TBL`,
/// `FRA_PRIORITY`, `FRA_FWMARK`, `FRA_TABLE`. With a fixed priority, the kernel recognizes an existing rule.
fn add_mark_rule_message(family: u8, mark: u32) -> Message {
    let head = [family, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0];
    let mark = mark.to_ne_bytes();
    let table = ROUTE_TABLE.to_ne_bytes();
    creation(RTM_NEWRULE, &head, Attributes::new().bytes(6, &mark).bytes(10, &mark).bytes(15, &table))
}

fn creation(kind: u16, head: &[u8], attributes: Attributes) -> Message {
    Message::new(kind, NLM_F_ACK | NLM_F_EXCL | NLM_F_CREATE, head, attributes).with_sequence(1)
}

/// Sends a request to the kernel. It succeeds too if the address, route or rule exists already.
fn send_request(message: Message) -> Result<(), Errno> {
    match Socket::open(None)?.request(message) {
        Ok(_) | Err(Errno::EXIST) => Ok(()),
        Err(error) => Err(error),
    }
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
}
