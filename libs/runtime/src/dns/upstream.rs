//! Forwards DNS queries to the nameservers of the system unchanged, and returns their responses unchanged. Workloads
//! with traffic capture get the same answers as without it.
//!
//! A query that arrived over UDP is forwarded over UDP. If the response is truncated, the client itself asks again over
//! TCP.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::Path,
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::Instant,
};

use crate::network::Network;

/// The time that a nameserver has before the next one is asked. Resolvers wait for 5 s in all (resolv.conf(5)).
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// How many times as long the last nameserver has. A failure would make resolvers give the name up, although they wait for 10 s
/// over their two attempts, and a busy nameserver often answers in that time.
const LAST_PATIENCE: u32 = 5;
/// The time for which a nameserver that did not answer is asked after the others. Resolvers that wait for less than
/// [`ANSWER_TIMEOUT`] would otherwise never get the answer of the next one.
const SILENCE: Duration = Duration::from_secs(30);
/// The most nameservers that are used (resolv.conf(5), `MAXNS`).
const MAX_NAMESERVERS: usize = 3;
/// The port of nameservers.
const PORT: u16 = 53;
/// The bit in the third byte that marks a response (RFC 1035, 4.1.1).
const RESPONSE_FLAG: u8 = 0x80;
/// The codes after which resolvers ask the next nameserver: SERVFAIL, NOTIMP and REFUSED (RFC 1035, 4.1.1).
const FAILURE_CODES: [u8; 3] = [2, 4, 5];

/// Returns the nameservers in the text of a `resolv.conf`, as resolvers use them: the first three, or the one on this
/// machine if there is none (resolv.conf(5)).
#[must_use]
pub fn nameservers(resolv_conf: &str) -> Vec<IpAddr> {
    let nameserver = |line: &str| {
        let mut fields = line.split_whitespace();
        fields.next().filter(|field| *field == "nameserver").and_then(|_| fields.next())?.parse().ok()
    };
    let servers: Vec<IpAddr> = resolv_conf.lines().filter_map(nameserver).take(MAX_NAMESERVERS).collect();
    if servers.is_empty() { vec![Ipv4Addr::LOCALHOST.into()] } else { servers }
}

/// The nameservers, in the order in which they are asked. Clones share what is known of them.
#[derive(Clone, Debug)]
pub struct Upstream {
    servers: Arc<[Nameserver]>,
    network: Network,
}

#[derive(Debug)]
struct Nameserver {
    address: SocketAddr,
    /// When it left a query without an answer; `None`: it has answered since.
    silent_at: Mutex<Option<Instant>>,
}

#[derive(Clone, Copy, Debug)]
enum Transport {
    Udp,
    Tcp,
}

impl Upstream {
    /// Reads the nameservers from a file such as `/etc/resolv.conf`.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn read(file: &Path) -> io::Result<Self> {
        let with_path = |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", file.display()));
        let text = std::fs::read_to_string(file).map_err(with_path)?;
        Ok(Self::in_network(Network::default(), &nameservers(&text)))
    }

    /// Returns nameservers that are asked from a network.
    #[must_use]
    pub fn in_network(network: Network, nameservers: &[IpAddr]) -> Self {
        let servers = nameservers.iter().take(MAX_NAMESERVERS).map(|address| SocketAddr::new(*address, PORT));
        Self { network, ..Self::new(servers) }
    }

    pub(super) fn new(servers: impl IntoIterator<Item = SocketAddr>) -> Self {
        let servers = servers.into_iter().map(|address| Nameserver { address, silent_at: Mutex::new(None) });
        Self { servers: servers.collect(), network: Network::default() }
    }

    /// Forwards a query over UDP. Returns `None` if no nameserver responds.
    pub(super) async fn query_udp(&self, question: &[u8]) -> Option<Vec<u8>> {
        self.query(question, Transport::Udp, ANSWER_TIMEOUT).await
    }

    /// Forwards a query over TCP. Returns `None` if no nameserver responds.
    pub(super) async fn query_tcp(&self, question: &[u8]) -> Option<Vec<u8>> {
        self.query(question, Transport::Tcp, ANSWER_TIMEOUT).await
    }

    /// Returns the first response that is not a failure, else the first failure. Each nameserver but the last has this time.
    async fn query(&self, question: &[u8], transport: Transport, limit: Duration) -> Option<Vec<u8>> {
        let mut failure = None;
        let mut servers = self.in_order(Instant::now()).into_iter().peekable();
        while let Some(server) = servers.next() {
            let is_last = servers.peek().is_none() && failure.is_none();
            let limit = if is_last { limit * LAST_PATIENCE } else { limit };
            let exchange = async {
                match transport {
                    Transport::Udp => exchange_udp(&self.network, server.address, question).await,
                    Transport::Tcp => exchange_tcp(&self.network, server.address, question).await,
                }
            };
            let result = tokio::time::timeout(limit, exchange).await;
            *server.silent_at.lock() = result.is_err().then(Instant::now);
            match result {
                Ok(Ok(answer)) if is_failure(&answer) => failure = failure.or(Some(answer)),
                Ok(Ok(answer)) => return Some(answer),
                Ok(Err(_)) | Err(_) => {}
            }
        }
        failure
    }

    /// Returns the nameservers in their order, but those last that were silent recently.
    fn in_order(&self, now: Instant) -> Vec<&Nameserver> {
        let is_silent = |server: &&Nameserver| {
            server.silent_at.lock().is_some_and(|silent_at| now.saturating_duration_since(silent_at) < SILENCE)
        };
        let (silent, mut servers): (Vec<_>, Vec<_>) = self.servers.iter().partition(is_silent);
        servers.extend(silent);
        servers
    }
}

/// Each query has a socket of its own. Its port and the id of the query keep forged responses out.
async fn exchange_udp(network: &Network, server: SocketAddr, question: &[u8]) -> io::Result<Vec<u8>> {
    let socket = network.connect_udp(server).await?;
    socket.send(question).await?;
    let mut answer = vec![0; usize::from(u16::MAX)];
    loop {
        let length = socket.recv(&mut answer).await?;
        answer.truncate(length);
        if is_response_to(&answer, question) {
            return Ok(answer);
        }
        answer.resize(usize::from(u16::MAX), 0);
    }
}

async fn exchange_tcp(network: &Network, server: SocketAddr, question: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = network.connect(server).await?;
    let mut framed = u16::try_from(question.len()).map_err(io::Error::other)?.to_be_bytes().to_vec();
    framed.extend_from_slice(question);
    stream.write_all(&framed).await?;
    let mut answer = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut answer).await?;
    if is_response_to(&answer, question) { Ok(answer) } else { Err(io::ErrorKind::InvalidData.into()) }
}

/// Returns true if the message is a response with the same id.
fn is_response_to(answer: &[u8], question: &[u8]) -> bool {
    let is_answer = answer.get(2).is_some_and(|flags| flags & RESPONSE_FLAG != 0);
    is_answer && answer.get(..2).is_some() && answer.get(..2) == question.get(..2)
}

/// Returns true if the response says that the nameserver could not answer.
fn is_failure(answer: &[u8]) -> bool {
    answer.get(3).is_some_and(|flags| FAILURE_CODES.contains(&(flags & 0x0F)))
}

#[cfg(test)]
mod tests {
    use tokio::net::UdpSocket;

    use super::*;

    #[test]
    fn nameservers_are_read_as_resolvers_read_them() {
        let text = "# made by kubelet\nsearch a.svc.cluster.local svc.cluster.local\nnameserver 10.96.0.10\n\
                    nameserver\tfd00::a # second\noptions ndots:5\nnameserver nonsense\nnameserver 1.1.1.1\nnameserver 9.9.9.9\n";
        let expected = ["10.96.0.10", "fd00::a", "1.1.1.1"].map(|address| address.parse::<IpAddr>().unwrap());
        assert_eq!(nameservers(text), expected);
        assert_eq!(nameservers("search example.com\n"), [IpAddr::from([127, 0, 0, 1])]);
        let missing = Upstream::read(Path::new("/nowhere/resolv.conf")).unwrap_err().to_string();
        assert!(missing.starts_with("/nowhere/resolv.conf: "), "{missing}");
    }

    #[tokio::test]
    async fn a_response_is_returned_unchanged_and_unrelated_packets_are_ignored() {
        let server = UdpSocket::bind("127.71.0.2:0").await.unwrap();
        let question = [7, 8, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0];
        let upstream = Upstream::new([server.local_addr().unwrap()]);
        let serve = async {
            let mut received = [0; 64];
            let (length, from) = server.recv_from(&mut received).await.unwrap();
            for response in [[7, 8, 0x01, 1], [9, 9, 0x81, 2], [7, 8, 0x81, 3]] {
                server.send_to(&response, from).await.unwrap();
            }
            received[..length].to_vec()
        };
        let (answer, received) = tokio::join!(upstream.query_udp(&question), serve);
        assert_eq!((answer, received.as_slice()), (Some(vec![7, 8, 0x81, 3]), question.as_slice()));
    }

    #[tokio::test]
    async fn an_unreachable_nameserver_is_skipped_over_udp_and_tcp() {
        let closed_address = std::net::UdpSocket::bind("127.71.0.3:0").unwrap().local_addr().unwrap();
        let tcp = tokio::net::TcpListener::bind("127.71.0.4:0").await.unwrap();
        let open_address = tcp.local_addr().unwrap();
        let udp = UdpSocket::bind(open_address).await.unwrap();
        let upstream = Upstream::new([closed_address, open_address]);
        let serve = async {
            let mut received = [0; 64];
            let (_, from) = udp.recv_from(&mut received).await.unwrap();
            udp.send_to(&[7, 8, 0x81, 3], from).await.unwrap();
            let (mut stream, _) = tcp.accept().await.unwrap();
            let length = usize::from(stream.read_u16().await.unwrap());
            stream.read_exact(&mut received[..length]).await.unwrap();
            stream.write_all(&[0, 4, 7, 8, 0x81, 4]).await.unwrap();
        };
        let queries = async { (upstream.query_udp(&[7, 8, 1]).await, upstream.query_tcp(&[7, 8, 1]).await) };
        let (answers, ()) = tokio::join!(queries, serve);
        assert_eq!(answers, (Some(vec![7, 8, 0x81, 3]), Some(vec![7, 8, 0x81, 4])));
    }

    #[tokio::test]
    async fn after_a_failure_the_next_nameserver_is_asked() {
        let failing = UdpSocket::bind("127.71.0.5:0").await.unwrap();
        let working = UdpSocket::bind("127.71.0.6:0").await.unwrap();
        let upstream = Upstream::new([&failing, &working].map(|server| server.local_addr().unwrap()));
        let serve = async |server: &UdpSocket, code: u8| {
            let mut received = [0; 64];
            let (_, from) = server.recv_from(&mut received).await.unwrap();
            server.send_to(&[received[0], received[1], 0x81, code], from).await.unwrap();
        };
        let (answer, ..) = tokio::join!(upstream.query_udp(&[7, 8, 1]), serve(&failing, 0x82), serve(&working, 0x80));
        assert_eq!(answer, Some(vec![7, 8, 0x81, 0x80]));
        let (answer, ..) = tokio::join!(upstream.query_udp(&[7, 9, 1]), serve(&failing, 0x85), serve(&working, 0x82));
        assert_eq!(answer, Some(vec![7, 9, 0x81, 0x85]), "all fail");
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_nameserver_has_as_long_as_a_resolver_would_give_it() {
        let servers = [UdpSocket::bind("127.71.0.7:0").await.unwrap(), UdpSocket::bind("127.71.0.8:0").await.unwrap()];
        let upstream = Upstream::new(servers.each_ref().map(|server| server.local_addr().unwrap()));
        let began = Instant::now();
        assert_eq!(upstream.query_udp(&[7, 8, 1]).await, None);
        assert_eq!(began.elapsed().as_secs(), 2 + 10);
    }

    #[tokio::test]
    async fn a_nameserver_that_was_silent_is_asked_last_for_a_while() {
        let servers = [UdpSocket::bind("127.71.0.7:0").await.unwrap(), UdpSocket::bind("127.71.0.8:0").await.unwrap()];
        let [first, second] = servers.each_ref().map(|server| server.local_addr().unwrap());
        let upstream = Upstream::new([first, second]);
        let order = |now| upstream.in_order(now).iter().map(|server| server.address).collect::<Vec<_>>();
        assert_eq!(upstream.query(&[7, 8, 1], Transport::Udp, Duration::ZERO).await, None);
        assert_eq!(order(Instant::now()), [first, second], "both were silent");
        *upstream.servers[1].silent_at.lock() = None;
        assert_eq!(order(Instant::now()), [second, first]);
        assert_eq!(order(Instant::now() + SILENCE), [first, second]);
    }
}
