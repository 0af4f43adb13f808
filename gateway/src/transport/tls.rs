//! Mutual TLS between gateways, for every transport.
//!
//! Tunnels cross the internet, where anyone can record them. So gateways prefer the post-quantum hybrid key exchange.

use std::sync::Arc;

use isthmus_mesh::name::SpiffeId;
use isthmus_runtime::{
    identity::Identity,
    tls::{self, AllowedPeers, ClientAuth, KeyExchange},
};
use rustls::{ClientConfig, ServerConfig};

/// The ALPN protocol of tunnels over QUIC.
pub const QUIC_ALPN: &[u8] = b"isthmus-tunnel/1";
/// The ALPN protocol of tunnels over TCP and in transit. Gateways of version 1 close a connection that offers it.
pub const HTTP2_ALPN: &[u8] = b"isthmus-tunnel-h2/1";
/// The ALPN protocol of lanes. A gateway without lanes closes a connection that offers it.
pub const LANE_ALPN: &[u8] = b"isthmus-lane/1";
/// TLS requires a server name. The verifier ignores it and checks the SPIFFE identity.
pub const SERVER_NAME: &str = "gateway.isthmus.internal";

/// Returns the configuration for dialling a gateway that must have the identity `peer`.
#[must_use]
pub fn client_config(identity: &Identity, peer: SpiffeId, alpn: &[u8]) -> Arc<ClientConfig> {
    tls::client_config_with(identity, AllowedPeers::only(peer), &[alpn], KeyExchange::PostQuantum)
}

/// Returns the configuration for accepting gateways of any cluster.
#[must_use]
pub fn server_config(identity: &Identity, alpn: &[&[u8]], client_auth: ClientAuth) -> Arc<ServerConfig> {
    let gateways = AllowedPeers::Matching(Arc::new(|id: &SpiffeId| id.is_system("gateway")));
    tls::server_config_with(identity, gateways, alpn, client_auth, KeyExchange::PostQuantum)
}
