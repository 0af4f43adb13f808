//! What a destination cannot prove about the addresses of a caller. A doubt counts only towards a denial, so that a list
//! of blocked addresses also holds after a failover.

use std::net::IpAddr;

/// The value of an address that could be any. Each list of ranges that counts against a caller also has this value, so
/// the index finds such a list by one lookup.
pub(super) const ANY_ADDRESS: &str = "any address";

/// What an address may be, beside its proven value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Doubt {
    /// Nothing else.
    #[default]
    None,
    /// This address, which the caller has named.
    Named(IpAddr),
    /// Any address.
    Any,
}

/// The doubts about `source.ip` and `remote.ip`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AddressDoubts {
    /// About the peer.
    pub source: Doubt,
    /// About the original client.
    pub remote: Doubt,
}

/// What a destination knows of the proxy that calls it.
#[derive(Clone, Copy, Debug)]
pub struct CallingProxy {
    /// True if it is in another cluster, so that the connection comes from a gateway.
    pub is_remote: bool,
    /// True if it has the identity of a built-in ingress.
    pub is_ingress: bool,
    /// The client on whose behalf it says that it calls.
    pub named_client: Option<IpAddr>,
}

impl From<CallingProxy> for AddressDoubts {
    fn from(CallingProxy { is_remote, is_ingress, named_client }: CallingProxy) -> Self {
        let remote = match named_client {
            // An ingress replaces what its client says. Other callers could name an address to hide their own.
            Some(client) if is_ingress || !is_remote => Doubt::Named(client),
            // An ingress names no client of a TCP connection.
            _ if is_ingress || is_remote => Doubt::Any,
            _ => Doubt::None,
        };
        Self { source: if is_remote { Doubt::Any } else { Doubt::None }, remote }
    }
}
