//! What a Gateway of the Gateway API asks of the cluster's ingress, where it may meet the Gateways of other namespaces.

use super::inputs::located::Located;

/// A valid listener of the Gateway API that asks for a port and a host at the cluster's ingress.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct SharedListener {
    /// Its position in the Gateway. The listeners of ListenerSets follow the Gateway's own.
    pub(super) index: usize,
    /// The ListenerSet in which it is written.
    pub(super) set: Option<Located>,
    pub(super) port: u16,
    /// What its connections begin with: `HTTP`, `TLS` or `TCP`.
    pub(super) protocol: &'static str,
    /// Its host name, or `*`.
    pub(super) host: String,
}

/// A listener of a ListenerSet that gives way to a claim of another Gateway.
///
/// Proxies know only the age of each Gateway. They would let a new set on an old Gateway win, so they do not get its listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Overruled {
    /// See [`SharedListener::index`].
    pub(super) index: usize,
    /// The reason in its status.
    pub(super) reason: &'static str,
    pub(super) message: String,
}
