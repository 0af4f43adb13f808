//! The attributes of a call that an AuthorizationPolicy can test, and the patterns for their values.
//!
//! Validation and the proxies parse with the same code, so a policy that is accepted can be evaluated.

pub mod pattern;
pub(crate) mod template;

use std::fmt;

use serde::{Deserialize, Serialize};

use self::pattern::Pattern;

/// An attribute. Its text is the key of a `when` condition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum Attribute {
    /// The caller's identity without `spiffe://`.
    Principal,
    /// The caller's namespace.
    Namespace,
    /// The caller's `<namespace>/<service account>`.
    ServiceAccount,
    /// The caller's trust domain.
    TrustDomain,
    /// The caller's cluster.
    Cluster,
    /// The address of the connection's peer.
    SourceIp,
    /// The address of the original client.
    RemoteIp,
    /// The address of the workload.
    DestinationIp,
    /// The port of the workload.
    Port,
    /// The server name of the TLS handshake.
    Sni,
    /// The authority of the request.
    Host,
    /// The method of the request.
    Method,
    /// The path of the request without its query.
    Path,
    /// A header, by its name in lower case.
    Header(String),
    /// Issuer and subject of the JWT.
    RequestPrincipal,
    /// A claim of the JWT, after the objects around it.
    Claim(Vec<String>),
    /// A key that this release cannot evaluate.
    Unknown(String),
}

const KEYS: [(&str, Attribute); 14] = [
    ("source.principal", Attribute::Principal),
    ("source.namespace", Attribute::Namespace),
    ("source.serviceAccount", Attribute::ServiceAccount),
    ("source.trustDomain", Attribute::TrustDomain),
    ("source.cluster", Attribute::Cluster),
    ("source.ip", Attribute::SourceIp),
    ("remote.ip", Attribute::RemoteIp),
    ("destination.ip", Attribute::DestinationIp),
    ("destination.port", Attribute::Port),
    ("connection.sni", Attribute::Sni),
    ("request.host", Attribute::Host),
    ("request.method", Attribute::Method),
    ("request.path", Attribute::Path),
    ("request.auth.principal", Attribute::RequestPrincipal),
];

impl Attribute {
    /// Returns true if a TCP connection does not have it.
    #[must_use]
    pub fn is_http(&self) -> bool {
        matches!(self, Self::Host | Self::Method | Self::Path | Self::Header(_)) || self.is_from_token()
    }

    /// Returns true if it comes from a JWT.
    #[must_use]
    pub fn is_from_token(&self) -> bool {
        matches!(self, Self::RequestPrincipal | Self::Claim(_))
    }

    /// Returns true if it comes from the caller's certificate.
    #[must_use]
    pub fn is_from_certificate(&self) -> bool {
        matches!(self, Self::Principal | Self::Namespace | Self::ServiceAccount | Self::TrustDomain | Self::Cluster)
    }

    /// Returns true if it is an address of the caller.
    #[must_use]
    pub fn is_caller_address(&self) -> bool {
        matches!(self, Self::SourceIp | Self::RemoteIp)
    }

    /// Parses a value of a policy. The error is the reason why it is invalid.
    pub fn pattern(&self, value: &str) -> Result<Pattern, &'static str> {
        Ok(match self {
            Self::SourceIp | Self::RemoteIp | Self::DestinationIp => {
                Pattern::network(value).ok_or("write an IP address or a CIDR range, such as 10.1.0.0/16")?
            }
            Self::Port => {
                let port = value.parse::<u16>().ok().filter(|_| !value.starts_with('+'));
                Pattern::Exact(port.ok_or("write a port number of at most 65535")?.to_string())
            }
            Self::Namespace => Pattern::glob(value),
            Self::Host => Pattern::text(&value.to_ascii_lowercase()),
            Self::Path if value.contains(['{', '}']) => Pattern::Template(value.parse()?),
            // A header is present even if it is empty.
            Self::Header(_) if value == "*" => Pattern::Prefix(String::new()),
            _ => Pattern::text(value),
        })
    }
}

impl From<String> for Attribute {
    fn from(key: String) -> Self {
        let name_after = |start| key.strip_prefix(start)?.strip_suffix(']').filter(|name| !name.is_empty());
        if let Some(name) = name_after("request.headers[") {
            return Self::Header(name.to_ascii_lowercase());
        }
        if let Some(names) = name_after("request.auth.claims[") {
            let is_nested = names.split("][").all(|name| !name.contains(['[', ']']));
            return Self::Claim(if is_nested {
                names.split("][").map(Into::into).collect()
            } else {
                vec![names.into()]
            });
        }
        match key.as_str() {
            "request.auth.audiences" => Self::Claim(vec!["aud".into()]),
            "request.auth.presenter" => Self::Claim(vec!["azp".into()]),
            _ => KEYS.into_iter().find(|(own, _)| *own == key).map_or(Self::Unknown(key), |(_, attribute)| attribute),
        }
    }
}

impl From<Attribute> for String {
    fn from(attribute: Attribute) -> Self {
        attribute.to_string()
    }
}

impl fmt::Display for Attribute {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Header(name) => write!(f, "request.headers[{name}]"),
            Self::Claim(path) => write!(f, "request.auth.claims[{}]", path.join("][")),
            Self::Unknown(key) => f.write_str(key),
            _ => KEYS.iter().filter(|(_, own)| own == self).try_for_each(|(key, _)| f.write_str(key)),
        }
    }
}
