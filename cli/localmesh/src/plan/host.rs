//! The plan of a machine that is one cluster of a real mesh. Its processes are on loopback, as those of `isthmus up`
//! are, and only its gateway and its federation member talk to other machines.

use std::{
    fmt,
    net::{IpAddr, SocketAddr},
    str::FromStr,
};

use isthmus_mesh::{family, ports};
use isthmus_runtime::listen;
use serde::{Deserialize, Serialize};

/// The longest DNS name.
const MAX_NAME_LENGTH: usize = 253;

/// What a machine's cluster has beyond its processes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HostPlan {
    /// Where other clusters reach the gateway. `None`: no port is open, and they use the tunnels that it dials.
    pub advertise: Option<PublicAddress>,
    /// Whether the cluster accepts a vote in the federation.
    pub vote: bool,
    /// Whether its gateway offers transit.
    pub transit: bool,
    /// The id of the token with which the cluster joined. It is no secret.
    pub token_id: Option<String>,
}

/// A name or an address of this machine, with the gateway's port.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PublicAddress {
    host: String,
    port: u16,
}

impl PublicAddress {
    /// Returns where the gateway listens. A public address may belong to a router, or change, so the gateway listens on
    /// all addresses of its family. A name may have addresses of both families.
    #[must_use]
    pub fn listen_address(&self) -> SocketAddr {
        let address = match self.host.parse::<IpAddr>() {
            Ok(address) if address.is_loopback() => address,
            Ok(address) => family::unspecified(address),
            Err(_) => listen::wildcard(),
        };
        SocketAddr::new(address, self.port)
    }
}

impl FromStr for PublicAddress {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (host, port) = match text.rsplit_once(':').filter(|_| text.parse::<IpAddr>().is_err()) {
            Some((host, port)) => (host.trim_matches(['[', ']']), port.parse().unwrap_or(0)),
            None => (text, ports::GATEWAY),
        };
        let is_name = (1..=MAX_NAME_LENGTH).contains(&host.len())
            && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-.".contains(&byte));
        if port == 0 || !host.parse::<IpAddr>().map_or(is_name, |address| !address.is_unspecified()) {
            return Err("write a name or an address that others can dial, such as vm.example.com or 192.0.2.7:15443");
        }
        Ok(Self { host: host.to_owned(), port })
    }
}

impl fmt::Display for PublicAddress {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.parse() {
            Ok(address) => write!(formatter, "{}", SocketAddr::new(address, self.port)),
            Err(_) => write!(formatter, "{}:{}", self.host, self.port),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_public_address_has_a_port_and_a_place_to_listen() {
        let parse = |text: &str| text.parse::<PublicAddress>().map(|at| format!("{at} {}", at.listen_address()));
        let all = if listen::wildcard().is_ipv6() { "[::]" } else { "0.0.0.0" };
        assert_eq!(parse("vm.example.com").unwrap(), format!("vm.example.com:15443 {all}:15443"));
        assert_eq!(parse("192.0.2.7:443").unwrap(), "192.0.2.7:443 0.0.0.0:443");
        assert_eq!(parse("2001:db8::7").unwrap(), "[2001:db8::7]:15443 [::]:15443");
        assert_eq!(parse("[2001:db8::7]:443").unwrap(), "[2001:db8::7]:443 [::]:443");
        for invalid in ["", "0.0.0.0", "vm:0", "vm:65536", "https://vm", "${HOME}", "a b"] {
            assert!(parse(invalid).is_err(), "{invalid}");
        }
    }
}
