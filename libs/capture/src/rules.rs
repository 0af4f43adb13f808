//! The capture rules, independent of the program that applies them. In each chain, the first rule that matches and ends the
//! evaluation decides.
//!
//! Excluded in every case: outbound, the sidecar's own user and loopback traffic, which includes requests to the same pod,
//! but not queries to a nameserver there; inbound, the sidecar's own ports.

use std::net::Ipv4Addr;

use isthmus_mesh::{
    clusterset_ip::{CIDR, IPV6_CIDR, POD_CIDR},
    interception::{Cidr, InterceptionMode, InterfaceName, SIDECAR_ID, Selection},
    ports,
    request::external_hosts::AUTOMATIC_CIDR,
};

use crate::settings::{DnsCapture, Settings};

/// Inbound ports on which the sidecar itself listens.
const SIDECAR_PORTS: [u16; 5] = [ports::ADMIN, ports::INBOUND, ports::METRICS, ports::HEALTH, ports::PROXY_METRICS];
/// The port of nameservers.
pub const DNS_PORT: u16 = 53;

/// The loopback ports to which outbound traffic is redirected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ListenerPorts {
    /// For TCP connections.
    pub outbound: u16,
    /// For DNS queries, over both transports.
    pub dns: u16,
}

/// A condition on a packet. All conditions of a rule must hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Match {
    /// Sent by a process of this user.
    User(u32),
    /// Sent by a process of this group.
    Group(u32),
    /// On the loopback interface.
    Loopback,
    /// On this interface.
    Interface(InterfaceName),
    /// To this port.
    Port(Transport, u16),
    /// With this protocol.
    Protocol(Transport),
    /// To these addresses.
    Destination(Cidr),
    /// Sent by the sidecar with a client's address.
    PacketMark,
    /// In a connection that the sidecar opened with a client's address.
    ConnectionMark,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    Tcp,
    Udp,
}

/// What happens to a matching packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// It continues unchanged.
    Return,
    /// It goes to this port of the pod instead.
    Redirect(u16),
    /// A listener on this port receives it with its original addresses.
    Tproxy(u16),
    /// Its connection is marked, and the next rule is evaluated.
    SaveMark,
    /// It is marked, which routes it back to the sidecar, and the next rule is evaluated.
    SetMark,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    pub matches: Vec<Match>,
    pub target: Target,
}

/// The point at which the kernel evaluates a chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hook {
    /// For the first packet of an outbound connection.
    NatOutput,
    /// For the first packet of an inbound connection.
    NatPrerouting,
    /// For every inbound packet, before its addresses change.
    ManglePrerouting,
    /// For every outbound packet. It is routed again afterwards.
    MangleOutput,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chain {
    pub hook: Hook,
    pub rules: Vec<Rule>,
}

/// The chains for these settings.
pub fn chains(settings: &Settings) -> Vec<Chain> {
    let listeners = ListenerPorts { outbound: ports::OUTBOUND, dns: ports::DNS };
    let mut chains = vec![Chain { hook: Hook::NatOutput, rules: outbound(settings, listeners) }];
    match settings.mode {
        InterceptionMode::Redirect => {
            let rules = inbound(settings, &SIDECAR_PORTS, Target::Redirect(ports::INBOUND));
            chains.push(Chain { hook: Hook::NatPrerouting, rules });
        }
        InterceptionMode::Tproxy => {
            let mut rules = vec![rule([Match::Loopback, Match::PacketMark], Target::SaveMark)];
            rules.extend(inbound(settings, &SIDECAR_PORTS, Target::Tproxy(ports::INBOUND)));
            chains.push(Chain { hook: Hook::ManglePrerouting, rules });
            let rules = vec![rule([Match::ConnectionMark], Target::SetMark)];
            chains.push(Chain { hook: Hook::MangleOutput, rules });
        }
    }
    chains
}

fn rule<const N: usize>(matches: [Match; N], target: Target) -> Rule {
    Rule { matches: matches.to_vec(), target }
}

fn tcp_port(port: u16, target: Target) -> Rule {
    rule([Match::Port(Transport::Tcp, port)], target)
}

fn all_tcp(target: Target) -> Rule {
    rule([Match::Protocol(Transport::Tcp)], target)
}

fn tcp_to(range: Cidr, target: Target) -> Rule {
    rule([Match::Destination(range), Match::Protocol(Transport::Tcp)], target)
}

pub fn outbound(settings: &Settings, listeners: ListenerPorts) -> Vec<Rule> {
    let exclude = Target::Return;
    let capture = Target::Redirect(listeners.outbound);
    let exclude_interface = |name: &InterfaceName| rule([Match::Interface(name.clone())], exclude);
    // The gate runs as the sidecar's user and connects on loopback, so its rules precede both exclusions.
    let mut rules = if settings.opens_gate { gate() } else { vec![] };
    rules.extend(settings.exclude_users.0.iter().map(|user| rule([Match::User(*user)], exclude)));
    rules.extend(settings.exclude_groups.0.iter().map(|group| rule([Match::Group(*group)], exclude)));
    rules.extend(dns_queries(settings, listeners.dns, true));
    rules.push(rule([Match::Loopback], exclude));
    // The exclusions below do not apply to the addresses of imports, of their pods and of external hosts, because only the
    // sidecar can route them.
    let ipv4_ranges = [CIDR, POD_CIDR, AUTOMATIC_CIDR].map(|(network, length)| Cidr::new(network.into(), length));
    let virtual_ranges = ipv4_ranges.into_iter().chain([Cidr::new(IPV6_CIDR.0.into(), IPV6_CIDR.1)]);
    rules.extend(virtual_ranges.flatten().map(|range| tcp_to(range, capture)));
    rules.extend(settings.exclude_interfaces.0.iter().map(exclude_interface));
    rules.extend(settings.exclude_outbound.0.iter().map(|port| tcp_port(port.get(), exclude)));
    rules.extend(dns_queries(settings, listeners.dns, false));
    rules.extend(settings.outbound.0.iter().map(|port| tcp_port(port.get(), capture)));
    rules.extend(settings.exclude_ranges.0.iter().map(|range| rule([Match::Destination(range.network())], exclude)));
    match &settings.ranges {
        Selection::All => rules.push(all_tcp(capture)),
        Selection::Only(ranges) => rules.extend(ranges.0.iter().map(|range| tcp_to(range.network(), capture))),
    }
    rules
}

/// The rules stay for the life of the pod. They match only the sidecar's user or group, so an application can use the port.
pub fn gate() -> Vec<Rule> {
    let port = Match::Port(Transport::Tcp, ports::GATE);
    let of_owner = |owner| {
        let localhost = Match::Destination(Cidr::new(Ipv4Addr::LOCALHOST.into(), 32)?);
        Some(rule([owner, localhost, port.clone()], Target::Redirect(ports::GATE_LISTENER)))
    };
    [Match::User(SIDECAR_ID), Match::Group(SIDECAR_ID)].into_iter().filter_map(of_owner).collect()
}

/// Redirects DNS queries to nameservers on loopback, or to all others.
fn dns_queries(settings: &Settings, listener: u16, on_loopback: bool) -> Vec<Rule> {
    let transports = [Transport::Udp, Transport::Tcp];
    let target = Target::Redirect(listener);
    if settings.exclude_outbound.0.iter().any(|port| port.get() == DNS_PORT) {
        return vec![];
    }
    match &settings.dns {
        DnsCapture::All if !on_loopback => {
            transports.map(|transport| rule([Match::Port(transport, DNS_PORT)], target)).to_vec()
        }
        DnsCapture::All | DnsCapture::Nothing => vec![],
        DnsCapture::Nameservers(servers) => {
            let servers = servers.iter().filter(|server| server.is_loopback() == on_loopback);
            let addresses = servers.filter_map(|server| Cidr::new(*server, if server.is_ipv4() { 32 } else { 128 }));
            let query =
                |address, transport| rule([Match::Destination(address), Match::Port(transport, DNS_PORT)], target);
            addresses.flat_map(|address| transports.map(|transport| query(address, transport))).collect()
        }
    }
}

pub fn inbound(settings: &Settings, own_ports: &[u16], capture: Target) -> Vec<Rule> {
    let exclude = Target::Return;
    let exclude_interface = |name: &InterfaceName| rule([Match::Interface(name.clone())], exclude);
    let excluded_ports = own_ports.iter().copied().chain(settings.exclude_inbound.0.iter().map(|port| port.get()));
    let mut rules = vec![rule([Match::Loopback], exclude)];
    rules.extend(settings.exclude_interfaces.0.iter().map(exclude_interface));
    rules.extend(excluded_ports.map(|port| tcp_port(port, exclude)));
    match &settings.inbound {
        Selection::All => rules.push(all_tcp(capture)),
        Selection::Only(ports) => rules.extend(ports.0.iter().map(|port| tcp_port(port.get(), capture))),
    }
    rules
}

/// The mark in hexadecimal notation.
pub fn mark() -> String {
    format!("{SIDECAR_ID:#x}")
}
