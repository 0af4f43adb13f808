//! Where visitors reach the ingress of a cluster.

use std::{collections::BTreeSet, net::IpAddr};

use serde::{Deserialize, Serialize};

use super::DomainName;

/// The public addresses of an ingress. It is written as a list of texts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Vec<String>", into = "Vec<String>")]
#[non_exhaustive]
pub enum Target {
    /// At least one address, and at most [`Target::MAX_ADDRESSES`].
    Addresses(BTreeSet<IpAddr>),
    /// The name of a load balancer whose addresses change.
    Alias(DomainName),
}

impl Target {
    /// The most addresses. With so many, an answer still fits into the 512 bytes that every resolver accepts.
    pub const MAX_ADDRESSES: usize = 8;

    /// Reads the addresses and names in the status of a load balancer. `None`: none is usable.
    #[must_use]
    pub fn of_load_balancer<'a>(texts: impl Iterator<Item = &'a str> + Clone) -> Option<Self> {
        let addresses: BTreeSet<_> =
            texts.clone().filter_map(|text| text.parse().ok()).take(Self::MAX_ADDRESSES).collect();
        if addresses.is_empty() {
            return texts.filter_map(|text| text.parse().ok()).min().map(Self::Alias);
        }
        Some(Self::Addresses(addresses))
    }
}

impl TryFrom<Vec<String>> for Target {
    type Error = String;

    fn try_from(texts: Vec<String>) -> Result<Self, String> {
        if let [text] = texts.as_slice()
            && text.parse::<IpAddr>().is_err()
        {
            return text.parse().map(Self::Alias);
        }
        let addresses: Result<BTreeSet<_>, _> = texts.iter().map(|text| text.parse()).collect();
        let addresses = addresses.ok().filter(|all| (1..=Self::MAX_ADDRESSES).contains(&all.len()));
        addresses
            .map(Self::Addresses)
            .ok_or_else(|| format!("write 1 to {} IP addresses, or the name of one load balancer", Self::MAX_ADDRESSES))
    }
}

impl From<Target> for Vec<String> {
    fn from(target: Target) -> Self {
        match target {
            Target::Addresses(addresses) => addresses.iter().map(IpAddr::to_string).collect(),
            Target::Alias(name) => vec![name.to_string()],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_addresses_of_a_load_balancer_come_before_its_name() {
        let read = |texts: &[&str]| Target::of_load_balancer(texts.iter().copied()).map(Vec::from);
        assert_eq!(read(&["lb.test", "2001:db8::1", "192.0.2.1"]).unwrap(), ["192.0.2.1", "2001:db8::1"]);
        assert_eq!(read(&["LB.test"]).unwrap(), ["lb.test"]);
        assert_eq!(read(&[]), None);
    }

    #[test]
    fn a_name_stands_alone() {
        for texts in [&["lb.test", "192.0.2.1"][..], &["a.test", "b.test"], &["192.0.2.300"], &[]] {
            assert!(Target::try_from(Vec::from_iter(texts.iter().map(|text| text.to_string()))).is_err(), "{texts:?}");
        }
    }
}
