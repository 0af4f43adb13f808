//! QUIC endpoints, and the settings of their connections.

use std::{
    net::{IpAddr, SocketAddr, UdpSocket},
    path::Path,
    sync::Arc,
    time::Duration,
};

use aws_lc_rs::{hkdf, hmac};
use isthmus_mesh::name::SpiffeId;
use isthmus_runtime::{disk, identity::Identity, listen, tls::ClientAuth};
use isthmus_wire::MEMBER_ALPN;
use quinn::{
    AckFrequencyConfig, ClientConfig, Endpoint, EndpointConfig, IdleTimeout, MtuDiscoveryConfig, ServerConfig,
    TransportConfig,
    crypto::rustls::{QuicClientConfig, QuicServerConfig},
};

use super::{
    DATAGRAM_RECEIVE_BUFFER, DATAGRAM_SEND_BUFFER, INITIAL_STREAMS, STREAM_WINDOW, TUNNEL_WINDOW,
    tls::{self, QUIC_ALPN},
    udp::{Socket, steering::Steering},
};
use crate::{
    congestion::{BoundedBbr, Signals, UNACKNOWLEDGED_PACKETS},
    error::Error,
    workers::Workers,
};

/// The gateway itself closes silent tunnels. QUIC's idle timeout is longer by this time, and ends other connections.
const IDLE_MARGIN: Duration = Duration::from_secs(30);
/// The most bytes that a client may have in flight before it is known as a gateway: one part of the federation's log.
const ANONYMOUS_WINDOW: u32 = 256 * 1024;
/// The round trip that is assumed before the first measurement. A lost first packet is sent again after about 0.3 s
/// instead of 1 s.
const INITIAL_RTT: Duration = Duration::from_millis(100);
/// A packet is lost if a later packet has arrived, and so many round trips have passed, as in TCP's RACK. By default, three
/// later packets would be enough, so a link that reorders packets would count as lossy and carry them twice.
const LOSS_RTTS: f32 = 1.25;
/// How often a tunnel with small packets tries larger ones. By default, it would wait up to ten minutes after a repair.
const MTU_SEARCH_INTERVAL: Duration = Duration::from_secs(10);
/// The bytes that the kernel is asked to buffer for a socket. A burst that does not fit is lost.
pub const SOCKET_BUFFER: usize = 4 * 1024 * 1024;
/// The length of the secret in the state directory, in bytes.
const SECRET_LENGTH: usize = 64;

/// The sizes of a socket's buffers that the kernel has granted, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BufferSizes {
    /// Capped by `net.core.rmem_max`.
    pub receive: usize,
    /// Capped by `net.core.wmem_max`.
    pub send: usize,
}

/// The port that accepts QUIC connections.
#[derive(Clone, Debug)]
pub struct Listener {
    /// Its address.
    pub address: SocketAddr,
    /// The endpoint of each worker, in their order.
    pub endpoints: Arc<[Endpoint]>,
    /// The buffers of each socket. The sockets of dialled tunnels get the same.
    pub buffers: BufferSizes,
    config: Arc<ServerConfig>,
}

/// Creates QUIC endpoints and configurations.
#[derive(Clone, Debug)]
pub struct Quic {
    identity: Identity,
    offload: bool,
    outage_timeout: Duration,
}

impl Quic {
    /// Uses the certificate and roots of `identity`. If `offload` is true, the kernel gets packets in batches (GSO);
    /// some network cards and tunnels below damage such packets. Connections outlive a silence of `outage_timeout`.
    #[must_use]
    pub fn new(identity: Identity, offload: bool, outage_timeout: Duration) -> Self {
        Self { identity, offload, outage_timeout }
    }

    /// Returns the silence that connections outlive.
    pub(crate) fn outage_timeout_seconds(&self) -> u32 {
        u32::try_from(self.outage_timeout.as_secs()).unwrap_or(u32::MAX)
    }

    /// Opens an endpoint on `address` for each worker. They accept tunnels and federation members.
    ///
    /// # Errors
    /// [`Error`] if the address is in use or the secret cannot be stored.
    pub fn listen(&self, address: SocketAddr, state_dir: &Path, workers: &Workers) -> Result<Listener, Error> {
        let secret = load_or_create_secret(state_dir)?;
        let reset_key = Arc::new(hmac::Key::new(hmac::HMAC_SHA256, &secret));
        // A restarted gateway recognises connection ids that it issued before, and answers them with a reset. It
        // ignores all others.
        let cid_key = secret.iter().take(8).fold(0u64, |key, byte| key << 8 | u64::from(*byte));
        let config = self.server_config(&secret)?;
        let Sockets { sockets, address, buffers } = Sockets::bind(address, workers.count())?;
        let mut endpoints = Vec::new();
        for (socket, steering) in sockets.into_iter().zip(Steering::among(workers.count())) {
            // A socket and the tasks of its endpoint belong to the runtime in which they are created.
            let _entered = workers.nth(endpoints.len()).enter();
            let mut endpoint_config = EndpointConfig::new(reset_key.clone());
            endpoint_config.cid_generator(steering.connection_ids(cid_key));
            let socket = Socket::new(socket, Some(steering))?;
            endpoints.push(Endpoint::new_with_abstract_socket(
                endpoint_config,
                Some(config.clone()),
                socket,
                runtime()?,
            )?);
        }
        Ok(Listener { address, endpoints: endpoints.into(), buffers, config: Arc::new(config) })
    }

    /// Opens an endpoint on a free port of `address`, for one dialled tunnel. Load balancers distribute connections by
    /// port, so two tunnels may reach two gateways, and a tunnel that is dialled again may reach another one.
    ///
    /// # Errors
    /// If there is no free port.
    pub fn client_endpoint(&self, address: IpAddr) -> Result<Endpoint, Error> {
        let socket = listen::udp_std(SocketAddr::new(address, 0), false)?;
        set_buffer_sizes(&socket)?;
        Ok(Endpoint::new_with_abstract_socket(EndpointConfig::default(), None, Socket::new(socket, None)?, runtime()?)?)
    }

    fn server_config(&self, secret: &[u8]) -> Result<ServerConfig, Error> {
        // Members show no certificate here, because they prove themselves to the local member. A client without one gets
        // no tunnel.
        let tls = tls::server_config(&self.identity, &[QUIC_ALPN, MEMBER_ALPN], ClientAuth::Optional);
        let crypto = QuicServerConfig::try_from(tls).map_err(|error| Error::Tunnels(error.to_string()))?;
        let token_key = Arc::new(hkdf::Salt::new(hkdf::HKDF_SHA256, b"isthmus-retry").extract(secret));
        let mut config = ServerConfig::new(Arc::new(crypto), token_key);
        // A NAT, or a node in front of the peer, may give it another port or address at any time. Its packets prove who
        // sent them, and QUIC confirms the new address before it sends much there.
        config.migration(true);
        Ok(config)
    }

    /// Returns the configuration for one connection that `listener` accepts. The client may be anyone, so it gets one
    /// stream and a small window at first.
    #[must_use]
    pub fn accept_config(&self, listener: &Listener, signals: Arc<Signals>) -> Arc<ServerConfig> {
        let mut transport = self.transport_config(signals);
        transport.max_concurrent_bidi_streams(1u32.into()).receive_window(ANONYMOUS_WINDOW.into());
        let mut config = ServerConfig::clone(&listener.config);
        config.transport_config(Arc::new(transport));
        Arc::new(config)
    }

    /// Returns the configuration for one connection to a gateway that must have the identity `peer`.
    ///
    /// # Errors
    /// [`Error::Tunnels`].
    pub fn client_config(&self, peer: SpiffeId, signals: Arc<Signals>) -> Result<ClientConfig, Error> {
        let tls = tls::client_config(&self.identity, peer, QUIC_ALPN);
        let crypto = QuicClientConfig::try_from(tls).map_err(|error| Error::Tunnels(error.to_string()))?;
        let mut config = ClientConfig::new(Arc::new(crypto));
        config.transport_config(Arc::new(self.transport_config(signals)));
        Ok(config)
    }

    /// There are no keep-alive packets, because probes do their work.
    fn transport_config(&self, signals: Arc<Signals>) -> TransportConfig {
        let mut acknowledgements = AckFrequencyConfig::default();
        // A gap is still acknowledged at once, so that a loss is repaired as early as without this extension.
        acknowledgements.ack_eliciting_threshold(UNACKNOWLEDGED_PACKETS.into()).reordering_threshold(1u32.into());
        let mut mtu_discovery = MtuDiscoveryConfig::default();
        mtu_discovery.interval(MTU_SEARCH_INTERVAL).black_hole_cooldown(MTU_SEARCH_INTERVAL);
        let mut transport = TransportConfig::default();
        transport
            .mtu_discovery_config(Some(mtu_discovery))
            .packet_threshold(u32::MAX)
            .time_threshold(LOSS_RTTS)
            .ack_frequency_config(Some(acknowledgements))
            .max_idle_timeout(IdleTimeout::try_from(self.outage_timeout + IDLE_MARGIN).ok())
            .max_concurrent_bidi_streams(INITIAL_STREAMS.into())
            .max_concurrent_uni_streams(0u32.into())
            .stream_receive_window(STREAM_WINDOW.into())
            .receive_window(TUNNEL_WINDOW.into())
            .send_window(u64::from(TUNNEL_WINDOW))
            .datagram_receive_buffer_size(Some(DATAGRAM_RECEIVE_BUFFER))
            .datagram_send_buffer_size(DATAGRAM_SEND_BUFFER)
            .initial_rtt(INITIAL_RTT)
            .enable_segmentation_offload(self.offload)
            .congestion_controller_factory(Arc::new(BoundedBbr { signals }));
        transport
    }
}

/// The sockets that share the port of a [`Listener`].
struct Sockets {
    sockets: Vec<UdpSocket>,
    address: SocketAddr,
    buffers: BufferSizes,
}

impl Sockets {
    fn bind(address: SocketAddr, count: usize) -> Result<Self, Error> {
        // The first socket shares its port only after it is bound, so that it fails if another process has the port.
        let first = listen::udp_std(address, false)?;
        socket2::SockRef::from(&first).set_reuse_port(count > 1)?;
        let address = first.local_addr()?;
        let buffers = set_buffer_sizes(&first)?;
        let mut sockets = vec![first];
        while sockets.len() < count {
            let socket = listen::udp_std(address, true)?;
            set_buffer_sizes(&socket)?;
            sockets.push(socket);
        }
        Ok(Self { sockets, address, buffers })
    }
}

fn runtime() -> Result<Arc<dyn quinn::Runtime>, Error> {
    quinn::default_runtime().ok_or_else(|| Error::Tunnels("there is no async runtime".into()))
}

/// Asks for [`SOCKET_BUFFER`] and returns what the kernel has granted, because it reduces the sizes without an error.
fn set_buffer_sizes(socket: &UdpSocket) -> std::io::Result<BufferSizes> {
    let socket = socket2::SockRef::from(socket);
    socket.set_recv_buffer_size(SOCKET_BUFFER)?;
    socket.set_send_buffer_size(SOCKET_BUFFER)?;
    // Linux reports twice the size, half of which is for its own bookkeeping (socket(7)).
    Ok(BufferSizes { receive: socket.recv_buffer_size()? / 2, send: socket.send_buffer_size()? / 2 })
}

/// Returns the secret from which stateless resets are derived. It is stored, so that the peers of a restarted gateway
/// learn of the restart at once.
fn load_or_create_secret(state_dir: &Path) -> Result<Vec<u8>, Error> {
    let path = state_dir.join("tunnel.secret");
    disk::make_dir(state_dir)?;
    if let Some(secret) = disk::read(&path)?.filter(|secret| secret.len() == SECRET_LENGTH) {
        return Ok(secret);
    }
    let mut secret = vec![0; SECRET_LENGTH];
    aws_lc_rs::rand::fill(&mut secret).map_err(|_| Error::Tunnels("the system has no randomness".into()))?;
    disk::write_atomic(&path, &secret)?;
    Ok(secret)
}
