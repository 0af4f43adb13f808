//! The properties of the router, measured with sockets in two namespaces.

use std::{
    io::{ErrorKind, Read, Write},
    net::{SocketAddr, TcpListener, TcpStream, UdpSocket},
    time::{Duration, Instant},
};

use isthmus_localmesh::address_plan::{ClusterAddresses, NetworkMode};
use isthmus_localmesh::wan::{
    links::{LinkEnd, LinkSelector, PacketCounts},
    namespace::run_in_namespace,
    network::EmulatedNetwork,
    packet::PublicPorts,
    settings::{LinkChange, LinkSettings, UdpPolicy},
};

const MS: Duration = Duration::from_millis(1);
/// The port that other clusters can reach if not all are public.
const PUBLIC_PORT: u16 = 15_443;

/// Two clusters on a network without faults.
struct TwoClusters {
    network: EmulatedNetwork,
    names: Vec<String>,
    ends: [LinkEnd; 2],
}

impl TwoClusters {
    fn start(number: u8, public_ports: PublicPorts) -> Self {
        let end = |(name, number): (&str, u8)| LinkEnd { name: name.parse().unwrap(), number };
        let ends = [("near", number), ("far", number + 1)].map(end);
        let network = EmulatedNetwork::start(7, ends.to_vec(), public_ports, |_, _| LinkSettings::default());
        let network = network.unwrap_or_else(|reason| panic!("these tests need root and TUN devices: {reason:#}"));
        let names = network.namespaces().map(str::to_owned).collect();
        Self { network, names, ends }
    }

    fn address(&self, end: usize, port: u16) -> SocketAddr {
        SocketAddr::new(ClusterAddresses::new(NetworkMode::Namespaces, self.ends[end].number).gateway(), port)
    }

    fn udp(&self, end: usize, port: u16) -> UdpSocket {
        let address = self.address(end, port);
        let socket = run_in_namespace(&self.names[end], || UdpSocket::bind(address)).unwrap().unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
        // The receive buffer is large, so that the test itself drops no packets.
        socket2::SockRef::from(&socket).set_recv_buffer_size(4 << 20).unwrap();
        socket
    }

    fn listen(&self, port: u16) -> TcpListener {
        let address = self.address(1, port);
        run_in_namespace(&self.names[1], || TcpListener::bind(address)).unwrap().unwrap()
    }

    fn connect(&self, to: SocketAddr, limit: Duration) -> std::io::Result<TcpStream> {
        run_in_namespace(&self.names[0], || TcpStream::connect_timeout(&to, limit)).unwrap()
    }

    fn change(&self, one_way_from: Option<usize>, change: LinkChange) {
        let cluster = one_way_from.map(|end| self.ends[end].name.clone());
        let selector = LinkSelector { one_way: cluster.is_some(), cluster, peer: None };
        self.network.links.change(&selector, &change).unwrap();
    }

    /// Sends numbered packets from the first cluster to the second, waits until all are delivered or dropped, and
    /// returns those that arrived.
    fn send_packets(&self, count: u32, bytes: usize, gap: Duration) -> Vec<u32> {
        let (from, to, before) = (self.udp(0, 0), self.udp(1, PUBLIC_PORT), self.accounted_for());
        let passed_before = self.delivered();
        let target = to.local_addr().unwrap();
        for n in 0..count {
            let mut packet = vec![0; bytes];
            packet[..4].copy_from_slice(&n.to_be_bytes());
            from.send_to(&packet, target).unwrap();
            std::thread::sleep(gap);
        }
        self.wait_until_accounted_for(before + u64::from(count));
        // The system may deliver packets a moment after the router has written them; other packets than UDP never
        // arrive here.
        let mut buffer = [0; 2000];
        let mut received = || {
            retry_interrupted(|| to.recv(&mut buffer)).ok().map(|_| u32::from_be_bytes(buffer[..4].try_into().unwrap()))
        };
        (passed_before..self.delivered()).map_while(|_| received()).collect()
    }

    /// Packets from the first cluster to the second that were delivered.
    fn delivered(&self) -> u64 {
        self.network.links.rows()[0].counts.delivered
    }

    /// Packets from the first cluster to the second that were delivered or dropped.
    fn accounted_for(&self) -> u64 {
        let PacketCounts { delivered, lost, queue_full, cut, udp_blocked, too_large, .. } =
            self.network.links.rows()[0].counts;
        delivered + lost + queue_full + cut + udp_blocked + too_large
    }

    fn wait_until_accounted_for(&self, packets: u64) {
        let until = Instant::now() + Duration::from_secs(60);
        while self.accounted_for() < packets {
            assert!(
                Instant::now() < until,
                "{} of {packets} packets: {:?}",
                self.accounted_for(),
                self.network.links.rows()
            );
            std::thread::sleep(MS);
        }
    }

    /// Round trip times of an echo.
    fn round_trips(&self, count: usize) -> Vec<Duration> {
        let (client, echo) = (self.udp(0, 0), self.udp(1, 0));
        client.connect(echo.local_addr().unwrap()).unwrap();
        let mut buffer = [0; 100];
        let mut round_trip = || {
            let started_at = Instant::now();
            client.send(b"ask").unwrap();
            let (length, from) = retry_interrupted(|| echo.recv_from(&mut buffer)).expect("the request arrives");
            echo.send_to(&buffer[..length], from).unwrap();
            retry_interrupted(|| client.recv(&mut buffer)).expect("the response arrives");
            started_at.elapsed()
        };
        (0..count).map(|_| round_trip()).collect()
    }
}

/// Repeats a call that a signal has interrupted.
fn retry_interrupted<T>(mut call: impl FnMut() -> std::io::Result<T>) -> std::io::Result<T> {
    loop {
        match call() {
            Err(reason) if reason.kind() == ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}

fn wait_while(exists: impl Fn() -> bool, message: &str) {
    let until = Instant::now() + Duration::from_secs(60);
    while exists() {
        assert!(Instant::now() < until, "{message}");
        std::thread::sleep(MS);
    }
}

#[test]
fn packets_arrive_with_the_configured_delay() {
    let clusters = TwoClusters::start(152, PublicPorts::default());
    let delay = 100 * MS;
    let delay_us = delay.as_micros().try_into().unwrap();
    clusters.change(None, LinkChange { delay_us: Some(delay_us), ..LinkChange::default() });
    // A busy machine only ever adds time, so the test goes on until one round trip shows the delay of the router alone.
    let are_all_late = || {
        let fastest = clusters.round_trips(10).into_iter().min().unwrap();
        assert!(fastest >= 2 * delay, "a packet is early: {fastest:?}");
        fastest >= 2 * delay + delay / 2
    };
    wait_while(are_all_late, "every packet is late");
}

#[test]
fn loss_reordering_and_cuts_apply_to_one_direction() {
    let clusters = TwoClusters::start(154, PublicPorts::default());
    clusters.change(Some(0), LinkChange { loss: Some(0.2), ..LinkChange::default() });
    let received = clusters.send_packets(3000, 100, Duration::ZERO).len();
    assert!((2290..2510).contains(&received), "{received} of 3000 packets arrived at 20 % loss");
    // The other direction has no loss, so only one direction is counted.
    let counts = clusters.network.links.rows();
    assert_eq!(counts.iter().map(|row| row.counts.lost).sum::<u64>(), 3000 - received as u64);
    clusters.network.links.heal(&LinkSelector::default()).unwrap();
    clusters.change(Some(0), LinkChange { reorder: Some(0.1), delay_us: Some(80_000), ..LinkChange::default() });
    let received = clusters.send_packets(300, 100, MS / 5);
    let reordered = received.windows(2).filter(|pair| pair[0] > pair[1]).count();
    assert!(
        received.len() == 300 && (5..60).contains(&reordered),
        "{reordered} of {} packets were reordered",
        received.len()
    );
    clusters.change(Some(0), LinkChange::cut());
    assert_eq!(clusters.send_packets(50, 100, Duration::ZERO).len(), 0, "a cut link drops all packets");
    let (from, to) = (clusters.udp(1, 0), clusters.udp(0, 0));
    from.send_to(b"the response", to.local_addr().unwrap()).unwrap();
    assert_eq!(retry_interrupted(|| to.recv(&mut [0; 100])).expect("the other direction is not cut"), 12);
}

#[test]
fn blocked_udp_does_not_affect_tcp_and_only_public_ports_are_reachable() {
    let clusters = TwoClusters::start(156, PublicPorts(vec![PUBLIC_PORT]));
    clusters.change(None, LinkChange { udp: Some(UdpPolicy::Blocked), ..LinkChange::default() });
    let (public, admin) = (clusters.listen(PUBLIC_PORT), clusters.listen(15_000));
    let mut stream = clusters.connect(public.local_addr().unwrap(), Duration::from_secs(5)).expect("TCP passes");
    let (mut accepted, from) = public.accept().unwrap();
    accepted.write_all(b"over tcp").unwrap();
    let mut reply = [0; 8];
    stream.read_exact(&mut reply).unwrap();
    assert_eq!((&reply, from.ip().to_string()), (b"over tcp", "241.156.0.1".to_owned()));
    let error = clusters.connect(admin.local_addr().unwrap(), Duration::from_millis(500)).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::TimedOut, "{error}");
    // The machine itself reaches the admin port through the veth pair, not through the router.
    TcpStream::connect_timeout(&admin.local_addr().unwrap(), Duration::from_secs(5))
        .expect("the machine reaches the admin port");
    assert_eq!(clusters.send_packets(20, 100, Duration::ZERO).len(), 0);
}

#[test]
fn tcp_adapts_to_a_smaller_mtu() {
    let clusters = TwoClusters::start(158, PublicPorts::default());
    clusters.change(None, LinkChange { mtu: Some(1000), ..LinkChange::default() });
    let listener = clusters.listen(9000);
    let mut stream = clusters.connect(listener.local_addr().unwrap(), Duration::from_secs(5)).unwrap();
    let (mut accepted, _) = listener.accept().unwrap();
    let sent = vec![7; 200_000];
    let copy = sent.clone();
    let writer = std::thread::spawn(move || stream.write_all(&copy).unwrap());
    let mut received = Vec::new();
    accepted.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    accepted.read_to_end(&mut received).expect("TCP adapts to the MTU");
    writer.join().unwrap();
    assert_eq!(received, sent);
    let too_large = clusters.network.links.rows().iter().map(|row| row.counts.too_large).sum::<u64>();
    assert!(too_large > 0, "no packet was too large, so nothing was tested");
}

#[test]
fn the_rate_is_limited_and_excess_packets_are_queued() {
    let clusters = TwoClusters::start(160, PublicPorts::default());
    // 1 kB per ms with a queue of 50 kB: of 200 packets sent at once, about 50 wait and most are dropped.
    clusters.change(Some(0), LinkChange { rate: Some(8_000_000), queue: Some(50_000), ..LinkChange::default() });
    let started_at = Instant::now();
    let received = clusters.send_packets(200, 972, Duration::ZERO).len();
    let duration = started_at.elapsed();
    assert!(received >= 50, "{received} kB arrived with a queue of 50 kB");
    assert!(received as u128 <= duration.as_millis() + 2, "faster than the rate: {received} kB in {duration:?}");
    assert_eq!(clusters.network.links.rows()[0].counts.queue_full, 200 - received as u64);
}

#[test]
fn namespaces_are_removed_with_the_network_and_each_number_has_one_owner() {
    let names = {
        let clusters = TwoClusters::start(162, PublicPorts::default());
        let second =
            EmulatedNetwork::start(1, clusters.ends.to_vec(), PublicPorts::default(), |_, _| LinkSettings::default());
        let error = second.err().expect("the numbers are in use").to_string();
        assert!(error.contains("number 162") && error.contains("--first-number"), "{error}");
        assert!(clusters.names.iter().all(|name| std::path::Path::new("/run/netns").join(name).exists()));
        clusters.names.clone()
    };
    assert_eq!(names, ["isthmus-162-near", "isthmus-163-far"]);
    for (name, number) in names.iter().zip([162, 163]) {
        assert!(!std::path::Path::new("/run/netns").join(name).exists(), "{name} still exists");
        assert!(!std::path::Path::new(&format!("/sys/class/net/isth-{number}")).exists(), "isth-{number} still exists");
        // Another test that starts a network may hold the lock for a moment.
        let lock = format!("/run/isthmus/{number}.lock");
        wait_while(|| std::path::Path::new(&lock).exists(), "the lock file still exists");
    }
}

#[test]
fn only_namespaces_of_killed_runs_are_removed() {
    let ip = |arguments: &[&str]| {
        assert!(
            std::process::Command::new("ip").args(arguments).status().expect("iproute2").success(),
            "{arguments:?}"
        );
    };
    let exists = |name: &str| std::path::Path::new("/run/netns").join(name).exists();
    // A killed run leaves its namespaces and its lock file, which is no longer locked.
    ip(&["netns", "add", "isthmus-164-left"]);
    ip(&["link", "add", "isth-164", "type", "veth", "peer", "name", "host", "netns", "isthmus-164-left"]);
    ip(&["netns", "add", "isthmus-165-foreign"]);
    std::fs::create_dir_all("/run/isthmus").unwrap();
    // The lock file is written last, because from then on other tests may remove the namespace.
    std::fs::write("/run/isthmus/164.lock", "").unwrap();
    let running = TwoClusters::start(166, PublicPorts::default());
    // Another test may be removing them at the moment.
    let device = std::path::Path::new("/sys/class/net/isth-164");
    wait_while(|| exists("isthmus-164-left") || device.exists(), "the namespace of a killed run still exists");
    let still_exist = [exists("isthmus-165-foreign"), exists(&running.names[0])];
    ip(&["netns", "del", "isthmus-165-foreign"]);
    assert_eq!(still_exist, [true, true]);
    drop(TwoClusters::start(168, PublicPorts::default()));
    assert!(running.names.iter().all(|name| exists(name)), "the namespaces of a running mesh were removed");
}
