//! What a Gateway of the Gateway API asks of the cluster's ingress, where it may meet the Gateways of other namespaces.

/// A valid listener of the Gateway API that the cluster's ingress gets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SharedListener {
    /// Its position in the Gateway.
    pub(super) index: usize,
    pub(super) port: u16,
    /// What its connections begin with: `HTTP`, `TLS` or `TCP`.
    pub(super) protocol: &'static str,
    /// Its host name, or `*`.
    pub(super) host: String,
}
