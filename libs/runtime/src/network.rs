//! The network in which a workload's connections begin: that of this process, or that of a pod which a node proxy serves.
//!
//! A node proxy cannot enter a pod's network namespace. It gets sockets that were made there, so its connections have the
//! pod's address and pass the pod's NetworkPolicies.

mod resolver;

use std::{
    fmt, io,
    net::{IpAddr, SocketAddr},
    os::fd::OwnedFd,
    sync::Arc,
};

use isthmus_mesh::{family, interception::SIDECAR_ID};
pub use isthmus_wire::node::SocketKind;
use socket2::{SockRef, Socket};
use tokio::net::{TcpSocket, TcpStream, UdpSocket};

use self::resolver::PodResolver;
use crate::metrics::Pending;

/// Makes sockets in the network namespace of one pod.
pub trait SocketSource: Send + Sync + 'static {
    /// Returns a new, non-blocking socket.
    fn socket(&self, kind: SocketKind, is_ipv6: bool) -> Pending<'_, io::Result<OwnedFd>>;
}

/// Makes sockets and resolves names. The default is the network of this process. Clones are the same network.
#[derive(Clone, Default)]
pub struct Network(Option<Arc<Pod>>);

struct Pod {
    sockets: Sockets,
    resolver: PodResolver,
}

/// The sockets of a pod.
#[derive(Clone)]
struct Sockets(Arc<dyn SocketSource>);

impl Sockets {
    async fn tcp(&self, kind: SocketKind, to: SocketAddr) -> io::Result<TcpSocket> {
        let socket = self.0.socket(kind, to.is_ipv6()).await?;
        Ok(TcpSocket::from_std_stream(socket.into()))
    }

    async fn udp(&self, local: SocketAddr) -> io::Result<UdpSocket> {
        let socket = Socket::from(self.0.socket(SocketKind::Udp, local.is_ipv6()).await?);
        socket.bind(&local.into())?;
        UdpSocket::from_std(socket.into())
    }
}

impl Network {
    /// Returns the network of a pod that asks these nameservers, and completes names with these domains.
    #[must_use]
    pub fn of_pod(sockets: Arc<dyn SocketSource>, nameservers: Vec<IpAddr>, search_domains: Vec<String>) -> Self {
        let sockets = Sockets(sockets);
        let resolver = PodResolver::new(sockets.clone(), nameservers, search_domains);
        Self(Some(Arc::new(Pod { sockets, resolver })))
    }

    /// Returns true unless it is the network of this process.
    #[must_use]
    pub fn is_of_pod(&self) -> bool {
        self.0.is_some()
    }

    /// Returns a TCP socket for a destination.
    ///
    /// # Errors
    /// Fails if there is no socket.
    pub async fn tcp_socket(&self, to: SocketAddr) -> io::Result<TcpSocket> {
        match &self.0 {
            Some(pod) => pod.sockets.tcp(SocketKind::Tcp, to).await,
            None => own_tcp_socket(to),
        }
    }

    /// Returns a TCP socket that can be bound to a client's address. The capture rules route its replies back.
    ///
    /// # Errors
    /// Fails if there is no socket. In its own network, the process needs the capability `NET_ADMIN`.
    pub async fn transparent_socket(&self, to: SocketAddr) -> io::Result<TcpSocket> {
        if let Some(pod) = &self.0 {
            return pod.sockets.tcp(SocketKind::TransparentTcp, to).await;
        }
        let socket = own_tcp_socket(to)?;
        let options = SockRef::from(&socket);
        match to {
            SocketAddr::V4(_) => options.set_ip_transparent_v4(true)?,
            SocketAddr::V6(_) => options.set_ip_transparent_v6(true)?,
        }
        options.set_mark(SIDECAR_ID)?;
        Ok(socket)
    }

    /// Opens a TCP connection.
    ///
    /// # Errors
    /// Fails if there is no socket, or no connection.
    pub async fn connect(&self, to: SocketAddr) -> io::Result<TcpStream> {
        self.tcp_socket(to).await?.connect(to).await
    }

    /// Returns a TCP socket for a caller that writes as soon as it is connected. The last packet of the TCP handshake
    /// waits for these bytes, for up to 200 ms. That saves a packet, and the server wakes once instead of twice.
    ///
    /// # Errors
    /// Fails if there is no socket.
    pub async fn socket_with_deferred_ack(&self, to: SocketAddr) -> io::Result<TcpSocket> {
        let socket = self.tcp_socket(to).await?;
        #[cfg(target_os = "linux")]
        SockRef::from(&socket).set_tcp_quickack(false)?;
        Ok(socket)
    }

    /// Returns a UDP socket at a local address.
    ///
    /// # Errors
    /// Fails if there is no socket, or if the address cannot be bound.
    pub async fn bind_udp(&self, local: SocketAddr) -> io::Result<UdpSocket> {
        match &self.0 {
            Some(pod) => pod.sockets.udp(local).await,
            None => UdpSocket::bind(local).await,
        }
    }

    /// Returns a UDP socket that exchanges datagrams with one peer.
    ///
    /// # Errors
    /// Fails if there is no socket, or no route.
    pub async fn connect_udp(&self, to: SocketAddr) -> io::Result<UdpSocket> {
        let socket = self.bind_udp(SocketAddr::new(family::unspecified(to.ip()), 0)).await?;
        socket.connect(to).await?;
        Ok(socket)
    }

    /// Returns the addresses of a host, which may be an address itself.
    ///
    /// # Errors
    /// Fails if DNS has no address for it.
    pub async fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        if let Ok(address) = host.parse() {
            return Ok(vec![SocketAddr::new(address, port)]);
        }
        let found = match &self.0 {
            // It is boxed, so that the futures of a sidecar reserve no room for a resolver.
            Some(pod) => Box::pin(pod.resolver.resolve(host, port)).await,
            None => tokio::net::lookup_host((host, port)).await.map(Iterator::collect),
        };
        // The clients of a proxy see this text, and the two resolvers would each give their own.
        found.map_err(|error| {
            tracing::debug!(host, %error, "a DNS lookup has failed");
            io::Error::new(error.kind(), format!("DNS has no address for {host}"))
        })
    }
}

fn own_tcp_socket(to: SocketAddr) -> io::Result<TcpSocket> {
    if to.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }
}

impl fmt::Debug for Network {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(if self.is_of_pod() { "Network(pod)" } else { "Network(own)" })
    }
}
