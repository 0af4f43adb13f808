//! Tests the rules, listeners and sockets of an ambient pod. The test itself stands in for the proxy.

mod compat;

use std::{
    collections::BTreeSet,
    fs::File,
    io::{self, Read, Write},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    os::fd::{AsFd, OwnedFd},
    sync::Arc,
    time::Duration,
};

use isthmus_capture::{
    Options, Settings,
    ambient::{self, Found, ListenerPorts, Rules},
    probes,
};
use isthmus_mesh::ports;
use isthmus_node::{
    ambient::{listeners::Listeners, supply::Supply},
    namespace::CaptureError,
};
use isthmus_wire::node::{Listener, SocketKind, SocketRequest};
use rustix::{
    io::Errno,
    net::{
        AddressFamily, SocketType,
        sockopt::{Timeout, set_socket_timeout},
    },
    thread::move_into_link_name_space,
};

use crate::capture::network::{Pod, ROOT, SIDECAR, TIMEOUT, TestNetwork, assert_requirements};

/// The addresses of one family.
struct Family {
    pod: IpAddr,
    node: IpAddr,
    outside: IpAddr,
}

fn families() -> [Family; 2] {
    [["10.71.0.11", "10.71.0.1", "198.51.100.9"], ["fd71::11", "fd71::1", "fd72::9"]].map(|addresses| {
        let [pod, node, outside] = addresses.map(|address| address.parse().unwrap());
        Family { pod, node, outside }
    })
}

/// A pod with an application on port 80, and a host outside the mesh with a server on port 80.
struct TestSetup {
    network: TestNetwork,
    pod: Pod,
    outside: Pod,
    application: TcpListener,
    server: TcpListener,
    listeners: Listeners,
    supply: Supply,
}

impl TestSetup {
    fn new() -> Self {
        assert_requirements();
        let mut network = TestNetwork::new();
        let pod = network.pod("a", "10.71.0.11", "fd71::11");
        let outside = network.pod("out", "198.51.100.9", "fd72::9");
        let listen = || TcpListener::bind("[::]:80").unwrap();
        let application = inside(&pod, listen);
        let server = inside(&outside, listen);
        let listeners = inside(&pod, || Listeners::bind_at(ports::INBOUND, ListenerPorts::default())).unwrap();
        let supply = Supply::start().unwrap();
        supply.allow(1, &Arc::new(namespace(&pod)));
        Self { network, pod, outside, application, server, listeners, supply }
    }

    fn rules(&self, outbound: bool, inbound: bool) -> Rules {
        let options = Options::parse(&["--exclude-users=".into(), "--exclude-groups=".into()]).unwrap();
        Rules {
            settings: Settings::without_sidecar(&options, families().map(|family| family.outside).into()),
            outbound: outbound.then(|| self.listeners.ports()),
            inbound,
            node_addresses: families().map(|family| family.node).into(),
            probe_ports: [80].into(),
        }
    }

    fn ensure(&self, rules: &Rules) -> Found {
        inside(&self.pod, || ambient::ensure(rules)).unwrap()
    }

    /// Returns a listener as the proxy gets it. Those of IPv4 come first.
    fn listener(&self, kind: Listener, family: &Family) -> OwnedFd {
        let mut of_kind = self.listeners.kinds().zip(self.listeners.descriptors()).filter(|(found, _)| *found == kind);
        blocking(of_kind.nth(family.pod.is_ipv6().into()).unwrap().1.try_clone_to_owned().unwrap())
    }

    async fn proxy_socket(&self, kind: SocketKind, family: &Family) -> OwnedFd {
        let request = SocketRequest { request: 1, id: 1, kind: kind.into(), is_ipv6: family.pod.is_ipv6(), count: 1 };
        blocking(self.supply.sockets(request).await.unwrap().remove(0))
    }
}

fn namespace(pod: &Pod) -> File {
    File::open(format!("/run/netns/{}", pod.name)).unwrap()
}

fn inside<T: Send>(pod: &Pod, work: impl FnOnce() -> T + Send) -> T {
    let enter_and_work = || {
        move_into_link_name_space(namespace(pod).as_fd(), None).unwrap();
        work()
    };
    std::thread::scope(|scope| scope.spawn(enter_and_work).join().unwrap())
}

fn blocking(socket: OwnedFd) -> OwnedFd {
    rustix::io::ioctl_fionbio(&socket, false).unwrap();
    socket
}

/// Returns both ends of a connection that must arrive at this listener.
fn arrives(client: TcpStream, listener: impl AsFd) -> [TcpStream; 2] {
    set_socket_timeout(&listener, Timeout::Recv, Some(TIMEOUT)).unwrap();
    [client, rustix::net::accept(&listener).unwrap().into()]
}

fn connect(from: &Pod, address: IpAddr, port: u16) -> TcpStream {
    inside(from, || TcpStream::connect((address, port))).unwrap()
}

fn assert_open(connections: &mut [[TcpStream; 2]], moment: &str) {
    for (number, ends) in connections.iter_mut().enumerate() {
        // The server speaks first, which NAT that has not seen the connection begin takes for a new flow.
        for [sender, receiver] in [[1, 0], [0, 1]] {
            ends[receiver].set_read_timeout(Some(TIMEOUT)).unwrap();
            let result = ends[sender].write_all(b"x").and_then(|()| ends[receiver].read_exact(&mut [0]));
            result.unwrap_or_else(|error| panic!("connection {number} {moment}: {error}"));
        }
    }
}

fn assert_query_arrives(resolver: &UdpSocket, nameserver: IpAddr, at: &UdpSocket) {
    [resolver, at].iter().for_each(|socket| socket.set_read_timeout(Some(TIMEOUT)).unwrap());
    resolver.send_to(b"?", (nameserver, 53)).unwrap();
    let (_, sender) = at.recv_from(&mut [0]).unwrap();
    at.send_to(b"!", sender).unwrap();
    assert_eq!(resolver.recv_from(&mut [0]).unwrap().1, SocketAddr::new(nameserver, 53));
}

fn unspecified(family: &Family) -> IpAddr {
    if family.pod.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() }
}

#[tokio::test]
async fn connections_survive_enrolling_and_leaving_and_the_application_sees_its_client() {
    let setup = TestSetup::new();
    for family in families() {
        let outbound = || connect(&setup.pod, family.outside, 80);
        let inbound = || connect(&setup.outside, family.pod, 80);
        let nameserver = inside(&setup.outside, || UdpSocket::bind((family.outside, 53))).unwrap();
        let resolver = inside(&setup.pod, || UdpSocket::bind((unspecified(&family), 0))).unwrap();
        let mut direct = [arrives(outbound(), &setup.server), arrives(inbound(), &setup.application)];

        setup.ensure(&setup.rules(true, true));
        assert_open(&mut direct, "after enrolling");
        assert_query_arrives(&resolver, family.outside, &setup.listener(Listener::DnsUdp, &family).into());
        let from_client = arrives(inbound(), setup.listener(Listener::Inbound, &family));
        // With the client's port too, the dial has the same addresses as the redirected connection.
        let client = from_client[0].local_addr().unwrap();
        let dial = setup.proxy_socket(SocketKind::TransparentTcp, &family).await;
        rustix::net::bind(&dial, &client).unwrap();
        rustix::net::connect(&dial, &SocketAddr::new(family.pod, 80)).unwrap();
        let to_application = arrives(dial.into(), &setup.application);
        assert_eq!(to_application[1].peer_addr().unwrap().ip().to_canonical(), family.outside);
        let upstream = setup.proxy_socket(SocketKind::Tcp, &family).await;
        rustix::net::connect(&upstream, &SocketAddr::new(family.outside, 80)).unwrap();
        let to_server = arrives(upstream.into(), &setup.server);
        let from_application = arrives(outbound(), setup.listener(Listener::Outbound, &family));
        let mut proxied = [from_client, to_application, from_application, to_server];
        assert_open(&mut proxied, "while enrolled");

        setup.ensure(&setup.rules(false, false));
        assert_open(&mut proxied, "after leaving");
        assert_query_arrives(&resolver, family.outside, &nameserver);
        let mut later = [arrives(outbound(), &setup.server), arrives(inbound(), &setup.application)];
        inside(&setup.pod, ambient::remove).unwrap();
        assert_open(&mut direct, "without the table");
        assert_open(&mut later, "without the table");
    }
}

#[test]
fn probes_pass_the_proxy_by_and_traffic_of_a_node_port_does_not() {
    let setup = TestSetup::new();
    let node = &setup.network.node;
    setup.ensure(&setup.rules(true, true));
    let targets = families().map(|family| SocketAddr::new(family.pod, 80)).into();
    inside(node, || probes::apply(&targets, ROOT.0)).unwrap();
    let node_port = "add table inet ports
        add chain inet ports pre { type nat hook prerouting priority -100; }
        add rule inet ports pre tcp dport 30080 dnat ip to 10.71.0.11:80
        add rule inet ports pre tcp dport 30080 dnat ip6 to [fd71::11]:80
        add chain inet ports post { type nat hook postrouting priority 100; }
        add rule inet ports post ct status dnat masquerade";
    node.run_ok(ROOT, &["nft", node_port]);
    for family in families() {
        let [_, probe] = arrives(connect(node, family.pod, 80), &setup.application);
        assert_eq!(probe.peer_addr().unwrap().ip().to_canonical(), family.node);
        arrives(connect(&setup.outside, family.node, 30080), setup.listener(Listener::Inbound, &family));

        let from_low_port = inside(&setup.outside, || {
            let domain = if family.pod.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
            let socket = rustix::net::socket(domain, SocketType::STREAM, None)?;
            set_socket_timeout(&socket, Timeout::Send, Some(Duration::from_millis(100)))?;
            rustix::net::bind(&socket, &SocketAddr::new(family.outside, 700))?;
            rustix::net::connect(&socket, &SocketAddr::new(family.node, 30080))
        });
        assert_eq!(from_low_port, Err(Errno::INPROGRESS), "the node drops it");
    }
    inside(node, || probes::apply(&BTreeSet::new(), ROOT.0)).unwrap();
    assert!(!node.run_ok(ROOT, &["nft", "list", "tables"]).contains("isthmus"));
}

#[test]
fn nft_reads_the_table_for_probes_of_a_large_node() {
    assert_requirements();
    let network = TestNetwork::new();
    let node = &network.node;
    let targets = (1..=2500).map(|port| SocketAddr::new(families()[1].pod, port)).collect();
    inside(node, || probes::apply(&targets, 7)).unwrap();
    let listing = node.run_ok(ROOT, &["nft", "list", "table", "inet", "isthmus_probes"]);
    assert_eq!(listing.matches("fd71::11 . ").count(), 2500);
    assert!(listing.contains("ip6 daddr . tcp dport @ip6_targets tcp sport 1-1023 fib saddr type local drop"));
    assert!(listing.contains("skuid 7 ") && !listing.contains("ip_targets"));
}

#[test]
fn damage_is_told_from_a_change_and_the_guard_resets_what_is_not_redirected() {
    let setup = TestSetup::new();
    let mut rules = setup.rules(true, true);
    assert_eq!([setup.ensure(&rules), setup.ensure(&rules)], [Found::Damaged, Found::Same]);
    setup.pod.run_ok(ROOT, &["nft", "flush chain inet isthmus inbound"]);
    let refused = inside(&setup.outside, || TcpStream::connect("10.71.0.11:80")).unwrap_err();
    assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
    assert_eq!(setup.ensure(&rules), Found::Damaged);

    rules.settings.opens_gate = true;
    assert_eq!(setup.ensure(&rules), Found::Other);
    setup.pod.run_ok(SIDECAR, &[env!("CARGO_BIN_EXE_isthmus"), "wait", "--ambient"]);
    let second = inside(&setup.pod, || Listeners::bind_at(ports::INBOUND, ListenerPorts::default()));
    assert!(matches!(second, Err(CaptureError::InboundPortInUse)), "{second:?}");
}

#[test]
fn a_listener_at_another_port_gets_all_connections_and_cannot_be_dialled() {
    let mut setup = TestSetup::new();
    let moved = inside(&setup.pod, || Listeners::bind_at(0, ListenerPorts::default())).unwrap();
    let _holder_of_the_usual_port = std::mem::replace(&mut setup.listeners, moved);
    let port = setup.listeners.inbound_port();
    for (inbound, dialled) in [(false, 15006), (true, 15006), (true, 80)] {
        let rules = setup.rules(true, inbound);
        inside(&setup.pod, || ambient::ensure_for_listener(&rules, port)).unwrap();
        for family in families() {
            let client = inside(&setup.outside, || TcpStream::connect((family.pod, dialled))).unwrap();
            let (_, from) = TcpListener::from(setup.listener(Listener::Inbound, &family)).accept().unwrap();
            assert_eq!(from.ip(), client.local_addr().unwrap().ip());
            for place in [&setup.outside, &setup.pod] {
                let refused = inside(place, || TcpStream::connect((family.pod, port))).unwrap_err();
                assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
            }
        }
    }
}
