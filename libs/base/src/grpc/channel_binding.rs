//! The value that only the two ends of one TLS session share (RFC 9266). A proof that covers this value is useless in
//! any other session, so a machine in the middle cannot pass the proof on.

use rustls::ConnectionCommon;

/// The channel binding `tls-exporter` of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChannelBinding(pub [u8; 32]);

impl ChannelBinding {
    /// Returns the binding of a connection, or `None` before the end of its handshake.
    #[must_use]
    pub fn of<Side>(connection: &ConnectionCommon<Side>) -> Option<Self> {
        connection.export_keying_material([0; 32], b"EXPORTER-Channel-Binding", None).ok().map(Self)
    }
}
