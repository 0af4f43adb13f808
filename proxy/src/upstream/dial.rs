//! Opens plaintext connections: to the application, and to destinations outside the mesh. With traffic capture, the
//! source address tells the application that the sidecar calls, or is the client's own address (TPROXY).

use std::{
    io,
    net::{IpAddr, SocketAddr},
};

use isthmus_mesh::interception::{APPLICATION_SOURCE_V4, APPLICATION_SOURCE_V6, InterceptionMode};
use isthmus_runtime::network::Network;
use tokio::net::{TcpSocket, TcpStream};

/// The source address of a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum SourceAddress {
    /// The kernel chooses.
    #[default]
    Any,
    /// The sidecar's own loopback address.
    Sidecar,
    /// An address of the pod itself.
    Pod(IpAddr),
    /// An address that the machine has at present, other than loopback.
    Machine,
    /// The address of the client. The rules of traffic capture route the replies back to the sidecar.
    Client(IpAddr),
}

/// The destination of a plaintext connection, and its source address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Dial {
    pub(crate) to: SocketAddr,
    pub(crate) source: SourceAddress,
    /// The other address of a dual-stack pod, which is tried if its application does not listen at `to`.
    pub(crate) fallback: Option<IpAddr>,
}

impl Dial {
    /// Returns a destination outside the mesh.
    pub(crate) fn external(to: SocketAddr) -> Self {
        Self { to, source: SourceAddress::Any, fallback: None }
    }

    /// Returns the application, for a request of this client.
    pub(crate) fn application(to: SocketAddr, capture: Option<InterceptionMode>, client: Option<IpAddr>) -> Self {
        let source = match (capture, client) {
            (None, _) => SourceAddress::Any,
            (Some(InterceptionMode::Tproxy), Some(client))
                if client.is_ipv4() == to.is_ipv4() && !client.is_loopback() =>
            {
                SourceAddress::Client(client)
            }
            (Some(_), _) => SourceAddress::Sidecar,
        };
        Self { to, source, fallback: None }
    }

    /// Replaces a loopback source, which many servers trust. The sidecar's IPv6 address is none.
    pub(crate) fn without_loopback(self, pod: IpAddr) -> Self {
        if self.source == SourceAddress::Any && self.to.ip().is_loopback() {
            return Self { source: SourceAddress::Machine, ..self };
        }
        if self.source != SourceAddress::Sidecar || self.to.is_ipv6() {
            return self;
        }
        let source = if self.to.ip().is_loopback() { pod } else { self.to.ip() };
        Self { source: SourceAddress::Pod(source), ..self }
    }

    /// Connects.
    pub(crate) async fn connect(self, network: &Network) -> io::Result<TcpStream> {
        match (self.connect_once(network).await, self.fallback) {
            (Err(error), Some(other)) if error.kind() == io::ErrorKind::ConnectionRefused => {
                // The client's address is of the wrong family, and a loopback address would pass for a local caller.
                let to = SocketAddr::new(other, self.to.port());
                Self { to, source: SourceAddress::Pod(other), fallback: None }.connect_once(network).await
            }
            (connected, _) => connected,
        }
    }

    async fn connect_once(self, network: &Network) -> io::Result<TcpStream> {
        let stream = match self.source {
            SourceAddress::Any => network.connect(self.to).await,
            SourceAddress::Client(client) => {
                let socket = network.transparent_socket(self.to).await?;
                self.connect_from(socket, client).await
            }
            SourceAddress::Pod(pod) => {
                let socket = network.tcp_socket(self.to).await?;
                self.connect_from(socket, pod).await
            }
            SourceAddress::Machine => {
                let socket = network.tcp_socket(self.to).await?;
                isthmus_tcp::source::bind_to_machine(&socket, self.to.ip())?;
                socket.connect(self.to).await
            }
            SourceAddress::Sidecar => {
                let source =
                    if self.to.is_ipv4() { APPLICATION_SOURCE_V4.into() } else { APPLICATION_SOURCE_V6.into() };
                let socket = network.tcp_socket(self.to).await?;
                match self.connect_from(socket, source).await {
                    // All ports of the source address are in use, or the pod has no address of this family.
                    Err(error) if is_source_unavailable(&error) => network.connect(self.to).await,
                    connected => connected,
                }
            }
        }?;
        let _ = stream.set_nodelay(true);
        Ok(stream)
    }

    async fn connect_from(self, socket: TcpSocket, source: IpAddr) -> io::Result<TcpStream> {
        socket.bind(SocketAddr::new(source, 0))?;
        socket.connect(self.to).await
    }
}

/// Connects to a host outside the mesh by its name or address. Its addresses are tried in turn.
pub(crate) async fn connect_to_host(network: &Network, host: &str, port: u16) -> io::Result<TcpStream> {
    // An IPv6 address stands in brackets.
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    let mut last_error = io::Error::other("the name has no address");
    for address in network.resolve(host, port).await? {
        match Dial::external(address).connect(network).await {
            Ok(stream) => return Ok(stream),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

fn is_source_unavailable(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::AddrInUse | io::ErrorKind::AddrNotAvailable)
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn the_clients_address_is_the_source_only_under_tproxy() {
        let (to, six) = ("10.0.0.2:80".parse().unwrap(), "[fd00::2]:80".parse().unwrap());
        let client: Option<IpAddr> = Some([10, 0, 0, 1].into());
        let from = |to, capture, client| Dial::application(to, capture, client).source;
        assert_eq!(from(to, None, client), SourceAddress::Any);
        assert_eq!(from(to, Some(InterceptionMode::Redirect), client), SourceAddress::Sidecar);
        assert_eq!(from(to, Some(InterceptionMode::Tproxy), client), SourceAddress::Client([10, 0, 0, 1].into()));
        assert_eq!(from(six, Some(InterceptionMode::Tproxy), client), SourceAddress::Sidecar);
        assert_eq!(from(to, Some(InterceptionMode::Tproxy), Some([127, 0, 0, 1].into())), SourceAddress::Sidecar);
    }

    #[test]
    fn the_pods_address_replaces_only_a_loopback_source() {
        let pod = IpAddr::from([10, 0, 0, 2]);
        let client = IpAddr::from([10, 0, 0, 1]);
        let from = |to: &str, mode| {
            Dial::application(to.parse().unwrap(), Some(mode), Some(client)).without_loopback(pod).source
        };
        assert_eq!(from("10.0.0.2:80", InterceptionMode::Redirect), SourceAddress::Pod(pod));
        assert_eq!(from("127.0.0.1:80", InterceptionMode::Redirect), SourceAddress::Pod(pod));
        assert_eq!(from("10.0.0.2:80", InterceptionMode::Tproxy), SourceAddress::Client(client));
        let on_host = Dial::application("127.0.0.1:80".parse().unwrap(), None, None);
        assert_eq!(on_host.without_loopback(pod).source, SourceAddress::Machine);
    }

    #[tokio::test]
    async fn the_application_sees_the_sidecars_address() {
        let application = TcpListener::bind("127.71.0.1:0").await.unwrap();
        let dial = Dial::application(application.local_addr().unwrap(), Some(InterceptionMode::Redirect), None);
        let (_stream, accepted) =
            (dial.connect(&Network::default()).await.unwrap(), application.accept().await.unwrap());
        assert_eq!(accepted.1.ip(), APPLICATION_SOURCE_V4);
    }
}
