//! Lists of ports, CIDR blocks, interfaces and users.

use std::{
    collections::BTreeSet,
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    num::NonZeroU16,
    str::FromStr,
};

use serde::{Deserialize, Serialize};

/// The longest name of a network interface (Linux, `IFNAMSIZ` without the final zero).
const MAX_INTERFACE_NAME: usize = 15;

/// All items (`*`), or those in a list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String", bound = "T: Item")]
pub enum Selection<T: Item> {
    /// All items.
    #[default]
    All,
    /// Only these.
    Only(List<T>),
}

/// A sorted list without duplicates, written with commas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String", bound = "T: Item")]
pub struct List<T: Item>(pub BTreeSet<T>);

/// A type whose values can be in a list.
pub trait Item: FromStr + Ord + Clone + fmt::Display + fmt::Debug {
    /// The name of such a list, for error messages.
    const DESCRIPTION: &'static str;
    /// The notation with an example, for error messages.
    const EXAMPLE: &'static str;
}

/// A TCP port.
pub type Port = NonZeroU16;

/// The ID of a user or group.
pub type UnixId = u32;

/// A CIDR block. A single address counts as one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cidr {
    address: IpAddr,
    length: u8,
}

/// The name of a network interface.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct InterfaceName(String);

impl Item for Port {
    const DESCRIPTION: &'static str = "list of ports";
    const EXAMPLE: &'static str = "numbers from 1 to 65535 separated by commas, such as 80,443";
}

impl Item for UnixId {
    const DESCRIPTION: &'static str = "list of user or group IDs";
    const EXAMPLE: &'static str = "numbers separated by commas, such as 1000,2000";
}

impl Item for Cidr {
    const DESCRIPTION: &'static str = "list of CIDR blocks";
    const EXAMPLE: &'static str = "CIDR blocks separated by commas, such as 10.0.0.0/8,fd00::/8";
}

impl Item for InterfaceName {
    const DESCRIPTION: &'static str = "list of interfaces";
    const EXAMPLE: &'static str = "names separated by commas, such as eth1,net1";
}

/// An invalid item in a list. The message continues a sentence that begins with the list.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("is not a {list}: {item:?} is invalid; write {example}")]
pub struct InvalidList {
    list: &'static str,
    item: String,
    example: &'static str,
}

impl Cidr {
    /// A block with this prefix length; `None` if the length is too large for the address.
    #[must_use]
    pub fn new(address: IpAddr, length: u8) -> Option<Self> {
        let max = if address.is_ipv4() { 32 } else { 128 };
        (length <= max).then_some(Self { address, length })
    }

    /// Returns true for a block of IPv4 addresses.
    #[must_use]
    pub fn is_ipv4(&self) -> bool {
        self.address.is_ipv4()
    }

    /// The same block with its first address: `10.0.0.0/8` for `10.1.2.3/8`.
    #[must_use]
    pub fn network(self) -> Self {
        let length = u32::from(self.length);
        let address = match self.address {
            IpAddr::V4(address) => {
                let mask = u32::MAX.checked_shl(32 - length).unwrap_or(0);
                Ipv4Addr::from_bits(address.to_bits() & mask).into()
            }
            IpAddr::V6(address) => {
                let mask = u128::MAX.checked_shl(128 - length).unwrap_or(0);
                Ipv6Addr::from_bits(address.to_bits() & mask).into()
            }
        };
        Self { address, ..self }
    }
}

impl InvalidList {
    /// The message without the name of the list.
    #[must_use]
    pub fn detail(&self) -> String {
        format!("{:?} is invalid; write {}", self.item, self.example)
    }
}

impl<T: Item> Selection<T> {
    /// The value as an option of `isthmus capture`; `None` for the default.
    #[must_use]
    pub fn to_arg(&self) -> Option<String> {
        match self {
            Self::All => None,
            Self::Only(list) => Some(list.to_string()),
        }
    }
}

impl<T: Item> List<T> {
    /// The value as an option of `isthmus capture`; `None` for the default.
    #[must_use]
    pub fn to_arg(&self) -> Option<String> {
        (!self.0.is_empty()).then(|| self.to_string())
    }
}

impl<T: Item> Default for List<T> {
    fn default() -> Self {
        Self(BTreeSet::new())
    }
}

impl<T: Item> FromIterator<T> for List<T> {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Self {
        Self(items.into_iter().collect())
    }
}

impl<T: Item> FromStr for List<T> {
    type Err = InvalidList;

    /// Ignores spaces and empty items, as Istio does. An empty text is an empty list.
    fn from_str(text: &str) -> Result<Self, InvalidList> {
        let invalid = |item: &str| InvalidList { list: T::DESCRIPTION, item: item.to_owned(), example: T::EXAMPLE };
        let items = text.split(',').map(str::trim).filter(|item| !item.is_empty());
        items.map(|item| item.parse().map_err(|_| invalid(item))).collect()
    }
}

impl<T: Item> FromStr for Selection<T> {
    type Err = InvalidList;

    fn from_str(text: &str) -> Result<Self, InvalidList> {
        if text.trim() == "*" { Ok(Self::All) } else { text.parse().map(Self::Only) }
    }
}

impl FromStr for Cidr {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let Some((address, length)) = text.split_once('/') else {
            let address: IpAddr = text.parse().map_err(|_| ())?;
            return Ok(Self { address, length: if address.is_ipv4() { 32 } else { 128 } });
        };
        Self::new(address.parse().map_err(|_| ())?, length.parse().map_err(|_| ())?).ok_or(())
    }
}

impl FromStr for InterfaceName {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let is_allowed = |char: char| char.is_ascii_alphanumeric() || "._-@".contains(char);
        let is_valid = (1..=MAX_INTERFACE_NAME).contains(&text.len()) && text.chars().all(is_allowed);
        if is_valid { Ok(Self(text.to_owned())) } else { Err(()) }
    }
}

impl fmt::Display for Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.address, self.length)
    }
}

impl fmt::Display for InterfaceName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl<T: Item> fmt::Display for List<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.iter().map(ToString::to_string).collect::<Vec<_>>().join(","))
    }
}

impl<T: Item> TryFrom<String> for List<T> {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse().map_err(|error: InvalidList| format!("{text:?} {error}"))
    }
}

impl<T: Item> TryFrom<String> for Selection<T> {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse().map_err(|error: InvalidList| format!("{text:?} {error}"))
    }
}

impl<T: Item> From<List<T>> for String {
    fn from(list: List<T>) -> Self {
        list.to_string()
    }
}

impl<T: Item> From<Selection<T>> for String {
    fn from(selection: Selection<T>) -> Self {
        selection.to_arg().unwrap_or_else(|| "*".into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ports(text: &str) -> Result<String, String> {
        text.parse().map(|list: List<Port>| list.to_string()).map_err(|error| error.to_string())
    }

    #[test]
    fn lists_ignore_spaces_and_empty_items() {
        assert_eq!(ports(" 443, 80,"), Ok("80,443".into()));
        assert_eq!(ports("80,,443"), Ok("80,443".into()));
        assert_eq!(ports(""), Ok(String::new()));
        assert_eq!(" * ".parse(), Ok(Selection::<Port>::All));
        assert_eq!("".parse(), Ok(Selection::<Port>::Only(List::default())));
    }

    #[test]
    fn errors_name_the_invalid_item_with_an_example() {
        let example = "write numbers from 1 to 65535 separated by commas, such as 80,443";
        assert_eq!(ports("80,http"), Err(format!("is not a list of ports: \"http\" is invalid; {example}")));
        assert!(ports("0").is_err() && ports("65536").is_err());
        assert!("-1".parse::<List<UnixId>>().is_err());
        assert!(
            "eth0;drop".parse::<List<InterfaceName>>().is_err() && "a".repeat(16).parse::<InterfaceName>().is_err()
        );
        let error = "10.0.0.0/33".parse::<List<Cidr>>().unwrap_err();
        assert!(error.detail().starts_with("\"10.0.0.0/33\" is invalid; write CIDR"), "{}", error.detail());
    }

    #[test]
    fn a_block_is_reduced_to_its_first_address() {
        let network = |text: &str| text.parse::<Cidr>().unwrap().network().to_string();
        assert_eq!(network("10.1.2.3/8"), "10.0.0.0/8");
        assert_eq!(network("10.1.2.3"), "10.1.2.3/32");
        assert_eq!(network("10.1.2.3/0"), "0.0.0.0/0");
        assert_eq!(network("fd00:1::1/16"), "fd00::/16");
        assert_eq!(network("::1/0"), "::/0");
    }
}
