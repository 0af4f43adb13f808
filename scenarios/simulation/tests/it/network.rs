//! The network between members. Each cluster has a gateway on loopback, which passes TCP on to its member.
//!
//! Only one process runs at a time, so a new connection comes from the member that has just run. A link that is cut
//! carries nothing and closes nothing, as in a partition.

use std::{
    collections::BTreeSet,
    io::{self, ErrorKind, Read, Write},
    net::{SocketAddr, TcpListener, TcpStream, UdpSocket},
};

struct Gateway {
    listener: TcpListener,
    /// Members try QUIC too, and get no answer.
    _udp: UdpSocket,
    member: SocketAddr,
}

struct Connection {
    from: usize,
    to: usize,
    client: TcpStream,
    /// `None` until the link has carried the first packet.
    server: Option<TcpStream>,
}

#[derive(Default)]
pub struct Network {
    gateways: Vec<Gateway>,
    connections: Vec<Connection>,
    /// The directions, from one cluster to another, that carry nothing.
    cuts: BTreeSet<(usize, usize)>,
}

/// The addresses of one cluster.
#[derive(Clone, Copy)]
pub struct Addresses {
    pub gateway: SocketAddr,
    pub member: SocketAddr,
}

impl Network {
    /// Adds the gateway of the next cluster.
    pub fn add_gateway(&mut self) -> Addresses {
        loop {
            let listener = TcpListener::bind("127.249.0.1:0").unwrap();
            listener.set_nonblocking(true).unwrap();
            let gateway = listener.local_addr().unwrap();
            let Ok(udp) = UdpSocket::bind(gateway) else { continue };
            // No other run has this port, so no other run has this address, not even while the member is down.
            let [high, low] = gateway.port().to_be_bytes();
            let member = SocketAddr::from(([127, 249, high, low], isthmus_mesh::ports::FEDERATION));
            self.gateways.push(Gateway { listener, _udp: udp, member });
            return Addresses { gateway, member };
        }
    }

    /// Cuts one direction of a link.
    pub fn cut(&mut self, from: usize, to: usize) {
        self.cuts.insert((from, to));
    }

    pub fn isolate(&mut self, cluster: usize) {
        self.cuts.extend((0..self.gateways.len()).flat_map(|other| [(cluster, other), (other, cluster)]));
    }

    pub fn heal(&mut self) {
        self.cuts.clear();
    }

    /// Accepts the connections that the member of a cluster has just opened.
    pub fn accept_from(&mut self, from: usize) {
        for (to, gateway) in self.gateways.iter().enumerate() {
            while let Ok((client, _)) = gateway.listener.accept() {
                self.connections.extend(prepare(client).map(|client| Connection { from, to, client, server: None }));
            }
        }
    }

    /// Delivers what was sent. Some connections wait a turn, so that messages on different links overtake each other.
    pub fn deliver(&mut self) {
        self.connections.retain_mut(|connection| {
            fastrand::u8(..4) == 0 || connection.deliver(self.gateways[connection.to].member, &self.cuts).is_ok()
        });
    }
}

impl Connection {
    fn deliver(&mut self, member: SocketAddr, cuts: &BTreeSet<(usize, usize)>) -> io::Result<()> {
        let carries_out = !cuts.contains(&(self.from, self.to));
        let carries_back = !cuts.contains(&(self.to, self.from));
        if self.server.is_none() && carries_out && carries_back {
            self.server = Some(prepare(TcpStream::connect(member)?)?);
        }
        let Some(server) = &self.server else { return Ok(()) };
        if carries_out {
            forward(&self.client, server)?;
        }
        if carries_back {
            forward(server, &self.client)?;
        }
        Ok(())
    }
}

fn prepare(stream: TcpStream) -> io::Result<TcpStream> {
    stream.set_nonblocking(true)?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Moves as many bytes as the receiver takes. Fails once the sender has closed.
fn forward(mut from: &TcpStream, mut to: &TcpStream) -> io::Result<()> {
    let mut buffer = [0; 16 << 10];
    match from.peek(&mut buffer).and_then(|length| to.write(&buffer[..length])) {
        Ok(0) => Err(ErrorKind::UnexpectedEof.into()),
        Ok(length) => from.read_exact(&mut buffer[..length]),
        Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(()),
        Err(error) => Err(error),
    }
}
