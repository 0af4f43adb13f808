//! Items that release 0.2.0 offered in `tunnel`.

/// The name of QUIC in reports and rows.
pub const TRANSPORT: &str = "quic";
/// The least number of tunnels that are dialled to the address of a gateway.
pub const TUNNELS_PER_GATEWAY: usize = 2;

/// The QUIC error codes with which tunnels are closed.
pub mod close_code {
    use quinn::VarInt;

    use crate::transport::connection::CloseCode;

    /// The gateway stops.
    pub const DRAINED: VarInt = VarInt::from_u32(CloseCode::Drained as u32);
    /// The cluster of the peer is not in the mesh, or not any more.
    pub const UNKNOWN_CLUSTER: VarInt = VarInt::from_u32(CloseCode::UnknownCluster as u32);
    /// The peer violated the protocol.
    pub const PROTOCOL: VarInt = VarInt::from_u32(CloseCode::Protocol as u32);
}

/// The handshake of tunnels over QUIC.
pub mod quic {
    use isthmus_mesh::name::SpiffeId;
    use rustls_pki_types::CertificateDer;

    pub use crate::transport::tls::QUIC_ALPN as ALPN;

    /// Returns the certificates that the peer has presented.
    #[must_use]
    pub fn peer_chain(connection: &quinn::Connection) -> Vec<CertificateDer<'static>> {
        connection.peer_identity().and_then(|chain| chain.downcast().ok()).map_or_else(Vec::new, |chain| *chain)
    }

    /// Returns true if this is the identity of a gateway of any cluster.
    #[must_use]
    pub fn is_gateway(id: &SpiffeId) -> bool {
        id.is_system("gateway")
    }
}
