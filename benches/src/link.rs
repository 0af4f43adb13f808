//! Checks that the traffic between clusters has the packets of a real link, and the transport that its row names. The
//! loopback device would carry packets of 64 KiB, and a gateway may choose another transport by itself.

use std::{
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use socket2::SockRef;

use crate::http::{self, Target};

/// The largest IP packet between clusters.
pub const MTU: u32 = 1500;

/// The largest TCP segment that fits, behind the headers of IPv4 and TCP.
pub const MAX_SEGMENT: u32 = MTU - 20 - 20;

/// The largest UDP payload that fits, behind the headers of IPv4 and UDP.
const MAX_DATAGRAM: u32 = MTU - 20 - 8;

/// Timeout of a connection to a gateway.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// What carries a tunnel.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Transport {
    /// QUIC. Releases that name no transport have no other.
    #[default]
    Quic,
    /// TLS over TCP.
    Tcp,
}

/// The tunnels of an Isthmus gateway, and the transport that they are expected to use.
#[derive(Clone, Debug)]
pub struct Tunnels {
    /// The admin endpoint of the gateway.
    pub admin: Target,
    /// The expected transport.
    pub transport: Transport,
    /// True if lanes are expected to carry the heavy streams.
    pub has_lanes: bool,
}

/// An entry of `GET /tunnels`.
#[derive(Debug, Deserialize)]
struct Tunnel {
    #[serde(default)]
    transport: Transport,
    /// Releases without this key use all their tunnels.
    carries_new_streams: Option<bool>,
    bytes_sent: u64,
    bytes_received: u64,
    #[serde(default)]
    bytes_on_lanes: u64,
    mtu: u32,
}

impl Tunnels {
    /// Checks that new streams use the expected transport.
    ///
    /// # Errors
    /// Fails if they do not, or if the gateway does not answer.
    pub fn check_ready(&self) -> Result<()> {
        let is_used = |tunnel: &Tunnel| tunnel.transport == self.transport && tunnel.carries_new_streams != Some(false);
        let tunnels = self.read()?;
        ensure!(tunnels.iter().any(is_used), "no tunnel over {:?} takes streams: {tunnels:?}", self.transport);
        Ok(())
    }

    /// The bytes that the expected transport has carried so far, in both directions.
    ///
    /// # Errors
    /// Fails if a tunnel's packets are too large, or if the gateway does not answer.
    pub fn carried_bytes(&self) -> Result<u64> {
        carried_bytes(&self.read()?, self.transport)
    }

    /// The bytes that lanes have carried so far, in both directions.
    ///
    /// # Errors
    /// Fails if the gateway does not answer.
    pub fn bytes_on_lanes(&self) -> Result<u64> {
        Ok(self.read()?.iter().map(|tunnel| tunnel.bytes_on_lanes).sum())
    }

    fn read(&self) -> Result<Vec<Tunnel>> {
        let tunnels = http::get(&self.admin, "/tunnels").and_then(|response| parse(&response));
        tunnels.with_context(|| format!("cannot read the tunnels of the gateway at {}", self.admin.address))
    }
}

fn parse(response: &str) -> Result<Vec<Tunnel>> {
    let (_, body) = response.split_once("\r\n\r\n").context("the response has no body")?;
    Ok(serde_json::from_str(body)?)
}

fn carried_bytes(tunnels: &[Tunnel], transport: Transport) -> Result<u64> {
    for Tunnel { mtu, .. } in tunnels {
        ensure!(*mtu <= MAX_DATAGRAM, "a tunnel sends datagrams of {mtu} bytes; a link carries {MAX_DATAGRAM} at most");
    }
    let expected = tunnels.iter().filter(|tunnel| tunnel.transport == transport);
    Ok(expected.map(|tunnel| tunnel.bytes_sent + tunnel.bytes_received).sum())
}

/// Checks the segment size of a connection to a gateway. The size that a listener announces bounds both directions.
///
/// # Errors
/// Fails if the segments would not fit into the packets of a link, or if the gateway does not accept the connection.
pub fn check_segment_size(gateway: SocketAddr) -> Result<()> {
    let stream = TcpStream::connect_timeout(&gateway, CONNECT_TIMEOUT);
    let stream = stream.with_context(|| format!("cannot connect to the gateway at {gateway}"))?;
    let size = SockRef::from(&stream).tcp_mss()?;
    ensure!(size <= MAX_SEGMENT, "{gateway} takes segments of {size} bytes; a link carries {MAX_SEGMENT} at most");
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    fn tunnels(mtu: u32) -> Vec<Tunnel> {
        let quic = format!(r#"{{"bytes_sent":1,"bytes_received":20,"mtu":{mtu}}}"#);
        let tcp = r#"{"transport":"tcp","carries_new_streams":false,"bytes_sent":300,"bytes_received":0,"mtu":0}"#;
        parse(&format!("HTTP/1.1 200 OK\r\n\r\n[{quic},{tcp}]")).unwrap()
    }

    #[test]
    fn only_the_expected_transport_is_counted() {
        assert_eq!(carried_bytes(&tunnels(1472), Transport::Quic).unwrap(), 21);
        assert_eq!(carried_bytes(&tunnels(1472), Transport::Tcp).unwrap(), 300);
    }

    #[test]
    fn datagrams_that_fit_no_link_are_an_error() {
        assert!(carried_bytes(&tunnels(1473), Transport::Quic).is_err());
    }

    #[test]
    fn a_listener_on_loopback_passes_only_with_a_bounded_segment_size() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        assert!(check_segment_size(address).is_err());
        SockRef::from(&listener).set_tcp_mss(MAX_SEGMENT).unwrap();
        check_segment_size(address).unwrap();
    }
}
