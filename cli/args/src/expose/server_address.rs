//! Where an exposed server is.

use std::{
    fmt,
    net::{IpAddr, Ipv6Addr},
    num::NonZeroU16,
    str::FromStr,
};

use anyhow::{Context, Result, ensure};

const MAX_NAME_LENGTH: usize = 253;
const MAX_LABEL_LENGTH: usize = 63;

/// A server, written `HOST[:PORT]`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServerAddress {
    /// An IP address without brackets, or a host name in lower case.
    pub host: String,
    /// `None`: the target of the service's port.
    pub port: Option<u16>,
}

impl ServerAddress {
    /// Returns the address, unless the server has a host name.
    pub fn ip(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }
}

impl From<IpAddr> for ServerAddress {
    fn from(address: IpAddr) -> Self {
        Self { host: address.to_string(), port: None }
    }
}

impl FromStr for ServerAddress {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        const FORM: &str = "write an IP address or a host name of up to 253 characters, with an optional port: \
                            192.168.1.20, db.example.com:5433 or [::1]:8001";
        if let Some(address) = parse_ip(text) {
            return Ok(address.into());
        }
        let (host, port) = match text.rsplit_once(':') {
            Some((host, port)) => (host, Some(port.parse::<NonZeroU16>().ok().context(FORM)?.get())),
            None => (text, None),
        };
        if let Some(address) = parse_ip(host) {
            return Ok(Self { port, ..address.into() });
        }
        ensure!(is_host_name(host), FORM);
        Ok(Self { host: host.to_ascii_lowercase(), port })
    }
}

fn parse_ip(text: &str) -> Option<IpAddr> {
    text.parse().ok().or_else(|| text.strip_prefix('[')?.strip_suffix(']')?.parse::<Ipv6Addr>().ok().map(IpAddr::V6))
}

fn is_host_name(text: &str) -> bool {
    let name = text.strip_suffix('.').unwrap_or(text);
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
    let is_label = |label: &str| (1..=MAX_LABEL_LENGTH).contains(&label.len()) && label.chars().all(is_plain);
    // The resolver would take the mistyped 192.168.1 for 192.168.0.1.
    let is_number = name.chars().all(|c| c.is_ascii_digit() || c == '.');
    name.len() <= MAX_NAME_LENGTH && name.split('.').all(is_label) && !is_number
}

impl fmt::Display for ServerAddress {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.port {
            Some(port) if self.host.contains(':') => write!(formatter, "[{}]:{port}", self.host),
            Some(port) => write!(formatter, "{}:{port}", self.host),
            None => formatter.write_str(&self.host),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_has_an_address_or_a_name_and_may_have_a_port() {
        for text in ["10.0.0.1", "10.0.0.1:80", "::1", "[::1]:80", "nas", "db.example.com.:5433"] {
            assert_eq!(text.parse::<ServerAddress>().unwrap().to_string(), text);
        }
        for text in ["", "192.168.1", "db:0", "db:", "a..b", "http://db", "${HOME}", &"a".repeat(64)] {
            assert!(text.parse::<ServerAddress>().is_err(), "{text}");
        }
    }
}
