//! Paths between gateways that a test can pull: one for UDP, whose NAT can change its mappings, and one for TCP.

use std::{
    collections::HashMap,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use parking_lot::Mutex;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream, UdpSocket, tcp},
    sync::watch,
    task::JoinSet,
};

/// A cable between gateways. It forwards datagrams between its address and `to`, unless it is pulled. Like a NAT, it
/// sends those of each client from a port of its own.
pub struct Cable {
    pub address: SocketAddr,
    pulled: Arc<AtomicBool>,
    /// True if only the datagrams to `to` are dropped.
    closed_inwards: Arc<AtomicBool>,
    nat: Arc<Mutex<Nat>>,
}

struct Nat {
    front: Arc<UdpSocket>,
    to: SocketAddr,
    pulled: Arc<AtomicBool>,
    /// The address from which datagrams are sent to `to`.
    source: IpAddr,
    backs: HashMap<SocketAddr, Arc<UdpSocket>>,
    /// Forward what arrives for each client.
    tasks: JoinSet<()>,
}

impl Cable {
    pub async fn new(to: SocketAddr) -> Self {
        let front = Arc::new(UdpSocket::bind("127.0.0.1:0").await.unwrap());
        let address = front.local_addr().unwrap();
        let source = Ipv4Addr::LOCALHOST.into();
        let pulled = Arc::<AtomicBool>::default();
        let backs = HashMap::new();
        let tasks = JoinSet::new();
        let nat = Nat { front: front.clone(), to, pulled: pulled.clone(), source, backs, tasks };
        let nat = Arc::new(Mutex::new(nat));
        let closed_inwards = Arc::<AtomicBool>::default();
        tokio::spawn(forward(front, nat.clone(), closed_inwards.clone()));
        Self { address, pulled, closed_inwards, nat }
    }

    /// Drops the datagrams of clients, as a firewall does, and still forwards those to them.
    pub fn close_inwards(&self) {
        self.closed_inwards.store(true, Ordering::Relaxed);
    }

    pub fn pull(&self, pulled: bool) {
        self.pulled.store(pulled, Ordering::Relaxed);
    }

    /// Leads new clients to another address, as a load balancer does. Known clients keep their destination.
    pub fn lead_to(&self, to: SocketAddr) {
        self.nat.lock().to = to;
    }

    /// Forgets all mappings. What arrives for the old ports is lost, and later datagrams come from new ports of `source`.
    pub async fn remap(&self, source: IpAddr) {
        let mut tasks = {
            let mut nat = self.nat.lock();
            nat.source = source;
            nat.backs.clear();
            std::mem::take(&mut nat.tasks)
        };
        tasks.shutdown().await;
    }
}

async fn forward(front: Arc<UdpSocket>, nat: Arc<Mutex<Nat>>, closed_inwards: Arc<AtomicBool>) {
    let mut packet = vec![0; 65_536];
    while let Ok((length, from)) = front.recv_from(&mut packet).await {
        let (back, pulled) = {
            let mut nat = nat.lock();
            (nat.back_for(from), nat.pulled.load(Ordering::Relaxed))
        };
        if !pulled && !closed_inwards.load(Ordering::Relaxed) {
            let _ = back.send(&packet[..length]).await;
        }
    }
}

impl Nat {
    /// Returns the socket that sends the datagrams of this client.
    fn back_for(&mut self, client: SocketAddr) -> Arc<UdpSocket> {
        if let Some(back) = self.backs.get(&client) {
            return back.clone();
        }
        let back = std::net::UdpSocket::bind((self.source, 0)).unwrap();
        back.connect(self.to).unwrap();
        back.set_nonblocking(true).unwrap();
        let back = Arc::new(UdpSocket::from_std(back).unwrap());
        self.backs.insert(client, back.clone());
        self.tasks.spawn(forward_back(back.clone(), self.front.clone(), client, self.pulled.clone()));
        back
    }
}

async fn forward_back(back: Arc<UdpSocket>, front: Arc<UdpSocket>, client: SocketAddr, pulled: Arc<AtomicBool>) {
    let mut packet = vec![0; 65_536];
    while let Ok(length) = back.recv(&mut packet).await {
        if !pulled.load(Ordering::Relaxed) {
            let _ = front.send_to(&packet[..length], client).await;
        }
    }
}

/// A cable for TCP. While it is pulled, bytes and new connections wait, as they do in an outage.
pub struct TcpCable {
    pub address: SocketAddr,
    pulled: watch::Sender<bool>,
}

impl TcpCable {
    pub async fn new(to: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (pulled, state) = watch::channel(false);
        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                let state = state.clone();
                tokio::spawn(async move {
                    let Ok(mut server) = TcpStream::connect(to).await else { return };
                    client.set_nodelay(true).unwrap();
                    server.set_nodelay(true).unwrap();
                    let (from_client, to_client) = client.split();
                    let (from_server, to_server) = server.split();
                    tokio::select! {
                        () = copy_unless_pulled(from_client, to_server, state.clone()) => {}
                        () = copy_unless_pulled(from_server, to_client, state) => {}
                    }
                });
            }
        });
        Self { address, pulled }
    }

    pub fn pull(&self, pulled: bool) {
        self.pulled.send_replace(pulled);
    }
}

async fn copy_unless_pulled(
    mut from: tcp::ReadHalf<'_>,
    mut to: tcp::WriteHalf<'_>,
    mut pulled: watch::Receiver<bool>,
) {
    let mut bytes = vec![0; 65_536];
    loop {
        let read = from.read(&mut bytes).await.unwrap_or(0);
        if pulled.wait_for(|pulled| !pulled).await.is_err() || read == 0 || to.write_all(&bytes[..read]).await.is_err()
        {
            return;
        }
    }
}
