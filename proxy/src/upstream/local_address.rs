//! Recognises the addresses of this host and its link. Admin ports and the metadata services of clouds trust whoever can
//! reach them there, so a URL from a policy or a foreign document must not lead the proxy to one.

use std::{
    io::{self, ErrorKind},
    net::{IpAddr, Ipv6Addr},
};

use isthmus_mesh::jwt::is_local_everywhere;
use isthmus_runtime::network::Network;

/// Fails for an address of this host or its link. The caller must dial this very address, and not its name.
pub(crate) async fn refuse(network: &Network, address: IpAddr) -> io::Result<()> {
    if is_local_everywhere(address) || is_assigned(network, address.to_canonical()).await? {
        let remedy = "use a server on another host, or a service with sidecars";
        return Err(io::Error::other(format!("{address} is an address of this host or its link; {remedy}")));
    }
    Ok(())
}

/// Asks the kernel whether the address can be its own source. No packet is sent.
///
/// Binding alone proves nothing under `ip_nonlocal_bind`. IPv4 checks the source when it looks up the route, and IPv6
/// chooses the destination as source if it can (RFC 6724, 5).
async fn is_assigned(network: &Network, address: IpAddr) -> io::Result<bool> {
    let source = if address.is_ipv4() { address } else { Ipv6Addr::UNSPECIFIED.into() };
    let routed = async {
        let socket = network.bind_udp((source, 0).into()).await?;
        socket.connect((address, 1)).await?;
        socket.local_addr()
    };
    routed.await.map(|source| source.ip() == address).or_else(|error| match error.kind() {
        ErrorKind::AddrNotAvailable | ErrorKind::NetworkUnreachable | ErrorKind::InvalidInput => Ok(false),
        _ => Err(error),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_kernel_recognises_an_address_of_this_host() {
        assert!(is_assigned(&Network::default(), [127, 0, 0, 2].into()).await.unwrap());
    }
}
