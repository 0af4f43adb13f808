//! Types of settings, and their validation.

use serde::Deserialize;
use serde_json::Value;

/// The type of a value.
pub enum Values {
    /// One of these words.
    OneOf(&'static [&'static str]),
    /// A whole number between these two, inclusive.
    Integer(u32, u32),
    /// One word.
    Text,
    /// A word for which the function returns true, and its description.
    Matching(fn(&str) -> bool, &'static str),
    /// Words separated by commas, for each of which the function returns true, and their description.
    ListOf(fn(&str) -> bool, &'static str),
    /// Addresses of the gateways.
    Addresses,
    /// A map of strings.
    Texts,
    /// Resource requests and limits of a container.
    Amounts,
    /// Istio's mesh configuration. It is checked as a whole when the objects are rendered.
    MeshConfig,
    /// Any JSON object.
    Object,
    /// A JSON list of objects.
    Objects,
}

/// `true` or `false`.
pub const SWITCH: Values = Values::OneOf(&["true", "false"]);

impl Values {
    /// Returns true for a map whose entries can be set one by one.
    pub fn has_entries(&self) -> bool {
        matches!(self, Self::Texts | Self::Amounts | Self::MeshConfig)
    }

    /// Returns the expected type if the value does not match it.
    pub fn mismatch(&self, value: &str) -> Option<String> {
        let matches = match self {
            Self::OneOf(words) => words.contains(&value),
            Self::Integer(min, max) => value.parse().is_ok_and(|number: u32| (*min..=*max).contains(&number)),
            Self::Text => is_text(value),
            Self::Matching(is_valid, _) => is_valid(value),
            Self::ListOf(is_valid, _) => value.split(',').all(is_valid),
            Self::Addresses => parse_addresses(value).is_some(),
            Self::Texts | Self::Amounts | Self::Object | Self::MeshConfig => {
                serde_json::from_str::<Value>(value).is_ok_and(|map| map.is_object() && self.entries_match(&map))
            }
            Self::Objects => {
                serde_json::from_str::<Vec<Value>>(value).is_ok_and(|items| items.iter().all(Value::is_object))
            }
        };
        (!matches).then(|| self.describe())
    }

    /// Does the same as [`Self::mismatch`] for an entry of a map.
    pub fn entry_mismatch(&self, path: &[String], value: &str) -> Option<String> {
        let matches = match (self, path) {
            (Self::Texts, [_]) | (Self::MeshConfig, _) => true,
            (Self::Amounts, [section, resource]) => is_quantity(section, resource, value),
            _ => false,
        };
        (!matches).then(|| self.describe())
    }

    /// Returns true if all entries of a map have the expected type.
    fn entries_match(&self, map: &Value) -> bool {
        let mut entries = map.as_object().into_iter().flatten();
        match self {
            Self::Texts => entries.all(|(_, text)| text.is_string()),
            Self::Amounts => entries.all(|(section, quantities)| {
                let is_valid = |(resource, quantity): (&String, &Value)| {
                    quantity.as_str().is_some_and(|text| is_quantity(section, resource, text))
                };
                quantities.as_object().is_some_and(|quantities| quantities.iter().all(is_valid))
            }),
            _ => true,
        }
    }

    fn describe(&self) -> String {
        match self {
            Self::OneOf(words) => format!("one of {}", words.join(", ")),
            Self::Integer(min, max) => format!("a whole number from {min} to {max}"),
            Self::Text => "one word without quotes".into(),
            Self::Matching(_, description) => (*description).to_owned(),
            Self::ListOf(_, description) => format!("one or more {description}, separated by commas"),
            Self::Addresses => {
                "one or more of host:port, separated by commas, or a list as JSON: [{\"host\": \"gw.example\", \"port\": \
                 15443, \"transports\": [\"tcp\"]}]"
                    .into()
            }
            Self::Texts => "a map of strings as JSON: {\"name\": \"text\"}; KEY.name=text sets one entry".into(),
            Self::Amounts => {
                "{\"requests\": {\"cpu\": \"100m\"}, \"limits\": {\"memory\": \"1Gi\"}}; KEY.limits.memory=1Gi \
                 sets one entry"
                    .into()
            }
Self::MeshConfig => "an object as JSON; meshConfig.accessLogFile=/dev/stdout sets one field".into(),
            Self::Object => "an object as JSON".into(),
            Self::Objects => "a list of objects as JSON".into(),
        }
    }
}

/// Returns true if the text can stand between quotes in YAML as it is.
fn is_text(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|char| char.is_ascii_graphic() && !"\"\\".contains(char))
}

/// Returns true for a quantity as Kubernetes writes it, such as `100m` or `2Gi`, of a known resource.
fn is_quantity(section: &str, resource: &str, quantity: &str) -> bool {
    const UNITS: [&str; 16] = ["", "n", "u", "m", "k", "M", "G", "T", "P", "E", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei"];
    let number = quantity.trim_end_matches(|char: char| char.is_ascii_alphabetic());
    let unit = quantity.strip_prefix(number).unwrap_or_default();
    let is_number = !number.is_empty() && number.parse::<f64>().is_ok_and(|number| number >= 0.0 && number.is_finite());
    let is_known =
        ["requests", "limits"].contains(&section) && ["cpu", "memory", "ephemeral-storage"].contains(&resource);
    is_known && is_number && UNITS.contains(&unit)
}

/// Returns true for a valid name of a Kubernetes namespace (RFC 1123).
pub fn is_name(text: &str) -> bool {
    let is_allowed = |char: char| char.is_ascii_lowercase() || char.is_ascii_digit() || char == '-';
    (1..=63).contains(&text.len()) && text.chars().all(is_allowed) && !text.starts_with('-') && !text.ends_with('-')
}

/// Returns true for a DNS name with a port.
pub fn is_host_and_port(text: &str) -> bool {
    let is_port = |port: &str| !port.starts_with(['0', '+']) && port.parse::<u16>().is_ok();
    text.rsplit_once(':').is_some_and(|(host, port)| host.split('.').all(is_name) && is_port(port))
}

/// Returns true for a valid key of a ConfigMap.
pub fn is_key(text: &str) -> bool {
    (1..=253).contains(&text.len()) && text.chars().all(|char| char.is_ascii_alphanumeric() || "-_.".contains(char))
}

/// Returns true for an absolute path in its shortest form that needs no quotes in YAML. The chart's schema has the same
/// rule.
pub fn is_directory(text: &str) -> bool {
    let is_part = |part: &str| is_key(part) && part != "." && !part.starts_with("..");
    text.len() <= 1024 && text.strip_prefix('/').is_some_and(|path| path.split('/').all(is_part))
}

/// Returns true for a CIDR block.
pub fn is_cidr(text: &str) -> bool {
    let parts = text
        .split_once('/')
        .and_then(|(address, bits)| Some((address.parse::<std::net::IpAddr>().ok()?, bits.parse::<u8>().ok()?)));
    parts.is_some_and(|(address, bits)| bits <= if address.is_ipv4() { 32 } else { 128 })
}

/// An address of the gateways, for other clusters.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Address {
    /// Host name or IP address.
    pub host: String,
    /// Its port.
    #[serde(default = "default_port")]
    pub port: u16,
    /// Protocols that reach the gateways: `udp`, `tcp`.
    #[serde(default = "all_transports")]
    pub transports: Vec<String>,
}

fn default_port() -> u16 {
    isthmus_core::ports::GATEWAY
}

fn all_transports() -> Vec<String> {
    ["udp", "tcp"].map(str::to_owned).into()
}

impl Address {
    fn is_valid(&self) -> bool {
        let is_host = |text: &str| text.chars().all(|char| char.is_ascii_alphanumeric() || ".:-".contains(char));
        let has_valid_transports =
            !self.transports.is_empty() && self.transports.iter().all(|transport| all_transports().contains(transport));
        !self.host.is_empty() && is_host(&self.host) && self.port > 0 && has_valid_transports
    }
}

/// Parses hosts with ports, separated by commas, or a JSON list. Returns `None` if any address is invalid.
pub fn parse_addresses(text: &str) -> Option<Vec<Address>> {
    let parse_address = |text: &str| {
        let (host, port) = text.rsplit_once(':')?;
        let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        Some(Address { host: host.to_owned(), port: port.parse().ok()?, transports: all_transports() })
    };
    let parse_plain = || text.split(',').map(parse_address).collect::<Option<Vec<_>>>();
    let addresses = serde_json::from_str::<Vec<Address>>(text).ok().or_else(parse_plain)?;
    addresses.iter().all(Address::is_valid).then_some(addresses)
}
