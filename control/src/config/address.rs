//! Addresses in the configuration: `host:port`, where the host is an IP address or a DNS name.

use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

/// `10.0.0.7:15050`, `[fd00::7]:15050` or `isthmus-federation.isthmus-system.svc:15050`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Address {
    text: String,
    #[serde(rename = "literal")]
    socket_addr: Option<SocketAddr>,
}

/// The text is not an address.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not an address; write host:port, such as 10.0.0.7:15050 or isthmus-federation.isthmus-system.svc:15050"
)]
pub struct InvalidAddress(String);

impl Address {
    /// Returns the socket address, or `None` if the host is a DNS name.
    #[must_use]
    pub fn as_socket_addr(&self) -> Option<SocketAddr> {
        self.socket_addr
    }

    /// Resolves the address.
    ///
    /// # Errors
    /// Fails if DNS resolution fails.
    pub async fn resolve(&self) -> std::io::Result<Vec<SocketAddr>> {
        match self.socket_addr {
            Some(address) => Ok(vec![address]),
            None => isthmus_runtime::lookup::addresses(&self.text).await,
        }
    }
}

impl TryFrom<String> for Address {
    type Error = InvalidAddress;

    fn try_from(text: String) -> Result<Self, InvalidAddress> {
        if let Ok(address) = text.parse() {
            return Ok(Self { text, socket_addr: Some(address) });
        }
        let is_hostname = |host: &str| {
            let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '.';
            let is_number = host.parse::<IpAddr>().is_ok() || host.chars().all(|c| c.is_ascii_digit() || c == '.');
            !is_number && host.chars().all(is_allowed) && !host.starts_with(['-', '.']) && host.len() <= 253
        };
        let parts = text.rsplit_once(':');
        let is_valid =
            parts.is_some_and(|(host, port)| is_hostname(host) && port.parse().is_ok_and(|port: u16| port > 0));
        if is_valid { Ok(Self { text, socket_addr: None }) } else { Err(InvalidAddress(text)) }
    }
}

impl From<SocketAddr> for Address {
    fn from(address: SocketAddr) -> Self {
        Self { text: address.to_string(), socket_addr: Some(address) }
    }
}

impl From<Address> for String {
    fn from(address: Address) -> Self {
        address.text
    }
}

impl std::fmt::Display for Address {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_an_ip_address_or_a_hostname_with_a_port() {
        let parse = |text: &str| Address::try_from(text.to_owned());
        for literal in ["10.0.0.7:15050", "[fd00::7]:15050"] {
            assert_eq!(parse(literal).unwrap().as_socket_addr(), literal.parse().ok(), "{literal}");
        }
        assert_eq!(parse("isthmus-federation.isthmus-system.svc:15050").unwrap().as_socket_addr(), None);
        for invalid in ["", "host", "host:", ":1", "host:0", "host:70000", "10.0.0:1", "a b:1", "fd00::7:1", "-a:1"] {
            assert_eq!(parse(invalid), Err(InvalidAddress(invalid.into())), "{invalid}");
        }
    }
}
