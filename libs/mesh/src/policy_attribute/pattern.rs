//! One value of a policy, and the values of a call that it matches.

use std::net::IpAddr;

use ipnet::IpNet;

use super::template::Template;

/// The value of an attribute in a call.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Value<'a> {
    Text(&'a str),
    /// `None`: the address is not known.
    Address(Option<IpAddr>),
}

/// A parsed value of a policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Pattern {
    /// `*`: any text that is not empty.
    Present,
    /// A text without a wildcard.
    Exact(String),
    /// `text*`.
    Prefix(String),
    /// `*text`.
    Suffix(String),
    /// The texts around any number of `*`. There are at least two.
    Glob(Vec<String>),
    /// A path with `{*}` or `{**}`.
    Template(Template),
    /// An address or a CIDR block.
    Network(IpNet),
}

impl Pattern {
    /// Parses Istio's usual forms. Only one `*` is a wildcard: the first character, or else the last.
    pub(super) fn text(value: &str) -> Self {
        match (value.strip_prefix('*'), value.strip_suffix('*')) {
            (Some(""), _) => Self::Present,
            (Some(suffix), _) => Self::Suffix(suffix.into()),
            (None, Some(prefix)) => Self::Prefix(prefix.into()),
            (None, None) => Self::Exact(value.into()),
        }
    }

    /// Parses a value in which every `*` is a wildcard.
    pub(super) fn glob(value: &str) -> Self {
        let usual = Self::text(value);
        if usual.has_literal_asterisk() { Self::Glob(value.split('*').map(Into::into).collect()) } else { usual }
    }

    /// Parses an address or a CIDR range. IPv4 in the notation of IPv6 is IPv4, as in the addresses of calls.
    pub(super) fn network(value: &str) -> Option<Self> {
        let written = value.parse::<IpNet>().ok().or_else(|| value.parse::<IpAddr>().ok().map(IpNet::from))?.trunc();
        let address = written.addr().to_canonical();
        let unmapped_bits = if address == written.addr() { 0 } else { 96 };
        IpNet::new(address, written.prefix_len().checked_sub(unmapped_bits)?).ok().map(Self::Network)
    }

    /// Returns true if it has a `*` that matches only itself.
    pub fn has_literal_asterisk(&self) -> bool {
        matches!(self, Self::Exact(text) | Self::Prefix(text) | Self::Suffix(text) if text.contains('*'))
    }

    /// Returns true if it matches. An address that is not known is only in the ranges of all addresses.
    pub(crate) fn matches(&self, value: Value<'_>) -> bool {
        match (self, value) {
            (Self::Present, Value::Text(text)) => !text.is_empty(),
            (Self::Exact(exact), Value::Text(text)) => text == exact,
            (Self::Prefix(prefix), Value::Text(text)) => text.starts_with(prefix),
            (Self::Suffix(suffix), Value::Text(text)) => text.ends_with(suffix),
            (Self::Glob(parts), Value::Text(text)) => glob_matches(parts, text),
            (Self::Template(template), Value::Text(path)) => template.matches(path),
            (Self::Network(network), Value::Address(Some(address))) => network.contains(&address),
            (Self::Network(network), Value::Address(None)) => network.prefix_len() == 0,
            (Self::Network(_), Value::Text(_)) | (_, Value::Address(_)) => false,
        }
    }

    /// Returns true if Envoy refuses the match: its templates match only the characters that RFC 3986 allows in a path.
    pub(crate) fn is_doubtful_for(&self, value: Value<'_>) -> bool {
        matches!((self, value), (Self::Template(_), Value::Text(path)) if !Template::is_valid_path(path))
    }
}

fn glob_matches(parts: &[String], text: &str) -> bool {
    let [first, inner @ .., last] = parts else { return false };
    let Some(between) = text.strip_prefix(first).and_then(|rest| rest.strip_suffix(last)) else { return false };
    inner.iter().try_fold(between, |rest, part| Some(rest.split_once(part)?.1)).is_some()
}
