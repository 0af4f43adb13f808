//! How byte streams end: a break is a reset at both ends, an orderly end passes with all data, and CONNECT is answered with
//! 200 only if the connection stands.

use std::{io::ErrorKind, net::SocketAddr};

use isthmus_mesh::{ports::EXPLICIT_PROXY, statement::Protocol};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use crate::support::{
    TIMEOUT, eventually,
    ways::{Targets, Ways, application_address},
};

const TCP: u16 = 7000;
const UNDECLARED: u16 = 7001;
const HTTP: u16 = 7002;
const PORTS: [(u16, Protocol); 3] = [(TCP, Protocol::Tcp), (UNDECLARED, Protocol::Detect), (HTTP, Protocol::Http)];

/// How a client gets a stream of bytes to the application.
#[derive(Clone, Copy, Debug)]
enum Kind {
    Address(u16),
    Connect(u16),
    Upgrade,
    /// The response to a client of HTTP/1.0, which ends with the connection. The client sends nothing more.
    UntilClose,
}

const TWO_WAY_KINDS: [Kind; 5] =
    [Kind::Address(TCP), Kind::Address(UNDECLARED), Kind::Connect(TCP), Kind::Connect(UNDECLARED), Kind::Upgrade];

fn all_kinds() -> impl Iterator<Item = Kind> {
    TWO_WAY_KINDS.into_iter().chain([Kind::UntilClose])
}

struct Mesh {
    ways: Ways,
    /// The application behind each of [`PORTS`].
    listeners: Vec<TcpListener>,
}

impl Mesh {
    async fn start(number: u8) -> Self {
        let (listeners, targets) = listen(number, 0).await;
        let ways = Ways::start(number, &PORTS, &[(0, targets)]).await;
        let mesh = Self { ways, listeners };
        for client in 0..2 {
            eventually("a first connection", || mesh.connect(client, HTTP)).await;
        }
        mesh
    }

    /// Sends CONNECT. The error is the whole response.
    async fn connect(&self, client: usize, port: u16) -> Result<TcpStream, String> {
        let mut stream = TcpStream::connect(self.ways.clients[client].1.port(EXPLICIT_PROXY)).await.unwrap();
        let target = format!("details.bookinfo.svc.clusterset.local:{port}");
        send(&mut stream, &format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n\r\n")).await;
        let head = read_until(&mut stream, "\r\n\r\n").await;
        if head.starts_with("HTTP/1.1 200") { Ok(stream) } else { Err(head + &read_until(&mut stream, "\n").await) }
    }

    /// Returns the client's and the application's end of a stream, on which the application has sent its first bytes.
    async fn open(&self, client: usize, kind: Kind) -> (TcpStream, TcpStream) {
        let port = if let Kind::Address(port) | Kind::Connect(port) = kind { port } else { HTTP };
        let mut client = match kind {
            Kind::Connect(_) => self.connect(client, port).await.unwrap(),
            _ => TcpStream::connect(self.ways.addresses(port)[client].1).await.unwrap(),
        };
        let (request, response) = match kind {
            Kind::Upgrade => (
                "GET / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n",
                "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\nfirst",
            ),
            Kind::UntilClose => ("GET / HTTP/1.0\r\nHost: a\r\n\r\n", "HTTP/1.1 200 OK\r\n\r\nfirst"),
            _ => ("\0hello\r\n\r\n", "first"),
        };
        send(&mut client, request).await;
        let mut server = loop {
            let mut server = self.listeners[usize::from(port - TCP)].accept().await.unwrap().0;
            // `Ways` has tried the ports with empty connections.
            if matches!(server.read(&mut [0]).await, Ok(1)) {
                break server;
            }
        };
        read_until(&mut server, "\r\n\r\n").await;
        send(&mut server, response).await;
        read_until(&mut client, "first").await;
        (client, server)
    }
}

async fn listen(number: u8, endpoint: usize) -> (Vec<TcpListener>, Targets) {
    let mut listeners = vec![];
    let mut targets = Targets::new();
    for (port, _) in PORTS {
        let listener = TcpListener::bind(SocketAddr::new(application_address(number, endpoint), 0)).await.unwrap();
        targets.insert(port, listener.local_addr().unwrap().port());
        listeners.push(listener);
    }
    (listeners, targets)
}

async fn send(stream: &mut TcpStream, text: &str) {
    stream.write_all(text.as_bytes()).await.unwrap();
}

async fn read_until(stream: &mut TcpStream, end: &str) -> String {
    let mut all = String::new();
    while !all.ends_with(end) {
        all.push(tokio::time::timeout(TIMEOUT, stream.read_u8()).await.expect(&all).expect(&all).into());
    }
    all
}

/// Returns the number of bytes before an orderly end, or the error.
async fn ending(stream: &mut TcpStream) -> Result<usize, ErrorKind> {
    let read = tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut vec![])).await;
    read.map_err(std::io::Error::from).flatten().map_err(|error| error.kind())
}

fn reset(stream: TcpStream) {
    stream.set_zero_linger().unwrap();
}

const RESET: Result<usize, ErrorKind> = Err(ErrorKind::ConnectionReset);

#[tokio::test]
async fn a_reset_of_one_end_or_a_dead_gateway_is_a_reset_at_the_other_ends() {
    let mesh = Mesh::start(204).await;
    let mut across = vec![];
    for kind in all_kinds() {
        for way in 0..2 {
            let (mut client, server) = mesh.open(way, kind).await;
            reset(server);
            assert_eq!(ending(&mut client).await, RESET, "the client of {kind:?}, way {way}");
            let (client, mut server) = mesh.open(way, kind).await;
            reset(client);
            assert_eq!(ending(&mut server).await, RESET, "the server of {kind:?}, way {way}");
        }
        across.push((kind, mesh.open(1, kind).await));
    }
    mesh.ways.kill_gateway();
    for (kind, (mut client, mut server)) in across {
        assert_eq!([ending(&mut client).await, ending(&mut server).await], [RESET; 2], "{kind:?}");
    }
    for port in [TCP, UNDECLARED, HTTP] {
        let response = mesh.connect(1, port).await.unwrap_err();
        assert!(response.starts_with("HTTP/1.1 503") && response.contains("east: "), "{response}");
    }
    let mut open = vec![];
    for kind in all_kinds() {
        open.push((kind, mesh.open(0, kind).await));
    }
    mesh.ways.clients[0].1.drain.trigger().close("the deadline of the drain has passed");
    for (kind, (mut client, mut server)) in open {
        assert_eq!([ending(&mut client).await, ending(&mut server).await], [RESET; 2], "{kind:?} after a drain");
    }
}

#[tokio::test]
async fn each_half_ends_by_itself_with_all_its_data() {
    const SIZE: usize = 2 << 20;
    let mesh = Mesh::start(206).await;
    let pass = async |from: &mut TcpStream, to: &mut TcpStream| {
        let sending = async {
            from.write_all(&vec![1; SIZE]).await.unwrap();
            from.shutdown().await.unwrap();
        };
        tokio::join!(sending, ending(to)).1
    };
    for way in 0..2 {
        for kind in TWO_WAY_KINDS {
            let (mut client, mut server) = mesh.open(way, kind).await;
            assert_eq!(pass(&mut client, &mut server).await, Ok(SIZE), "{kind:?}, way {way}");
            assert_eq!(pass(&mut server, &mut client).await, Ok(SIZE), "{kind:?}, way {way}");
            let (mut client, mut server) = mesh.open(way, kind).await;
            assert_eq!(pass(&mut server, &mut client).await, Ok(SIZE), "{kind:?}, way {way}");
            assert_eq!(pass(&mut client, &mut server).await, Ok(SIZE), "{kind:?}, way {way}");
        }
        let (mut client, mut server) = mesh.open(way, Kind::UntilClose).await;
        assert_eq!(pass(&mut server, &mut client).await, Ok(SIZE), "way {way}");
    }
}

#[tokio::test]
async fn connect_is_refused_unless_an_application_accepts_the_connection() {
    const NUMBER: u8 = 208;
    let mut mesh = Mesh::start(NUMBER).await;
    let ports = mesh.listeners.drain(..).map(|listener| listener.local_addr().unwrap().port());
    let closed: Targets = [TCP, UNDECLARED, HTTP].into_iter().zip(ports).collect();
    let cases = [(0, TCP), (0, UNDECLARED), (1, TCP), (1, UNDECLARED)];
    for (way, port) in cases {
        let response = mesh.connect(way, port).await.unwrap_err();
        assert!(response.starts_with("HTTP/1.1 503") && response.contains("does not listen"), "{response}");
    }
    let (listeners, targets) = listen(NUMBER, 1).await;
    mesh.ways.change(&[(0, closed), (1, targets)]).await;
    for (way, port) in cases {
        let mut client = mesh.connect(way, port).await.unwrap();
        let mut server = listeners[usize::from(port - TCP)].accept().await.unwrap().0;
        send(&mut server, "220 ready").await;
        read_until(&mut client, "220 ready").await;
    }
}
