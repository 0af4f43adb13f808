//! Finds tokens in the headers, query and cookies of a request, and removes them.

use std::borrow::Cow;

use isthmus_http::{RequestHead, Target, headers::is_spelling};
use isthmus_mesh::jwt::TokenLocation;

/// A header, query parameter or cookie, by its name.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Place {
    Header(String),
    Parameter(String),
    Cookie(String),
}

impl Place {
    /// Returns the place of a location, and the text before its token.
    pub(super) fn with_prefix(location: &TokenLocation) -> (Self, &str) {
        match location {
            TokenLocation::Header { name, prefix } => (Self::Header(name.clone()), prefix),
            TokenLocation::Parameter(name) => (Self::Parameter(name.clone()), ""),
            TokenLocation::Cookie(name) => (Self::Cookie(name.clone()), ""),
        }
    }

    /// Returns all values, because applications differ in which one they read. Those of a header count as one.
    pub(super) fn values<'a>(&'a self, head: &'a RequestHead) -> Vec<Cow<'a, [u8]>> {
        match self {
            Self::Header(name) => {
                let joined = head.headers.values_of(name).map(Cow::from).reduce(|mut all, next| {
                    all.to_mut().extend(b",".iter().chain(&*next));
                    all
                });
                joined.into_iter().collect()
            }
            Self::Parameter(name) => {
                let pairs = split(head.target.as_bytes(), b'?').1.split(|byte| *byte == b'&');
                pairs
                    .filter(|pair| is_parameter(pair, name))
                    .map(|pair| decoded(split(pair, b'=').1).collect())
                    .collect()
            }
            Self::Cookie(name) => {
                let pairs = head.headers.values_of("cookie").flat_map(|line| line.split(|byte| *byte == b';'));
                let pairs = pairs.filter(|pair| pair.contains(&b'=')).map(|pair| split(pair, b'='));
                let own = pairs.filter(|(own, _)| own.trim_ascii() == name.as_bytes());
                own.map(|(_, value)| unquoted(value.trim_ascii()).into()).collect()
            }
        }
    }

    /// Removes what an application could mistake for the verified token, and the token unless it is kept. As in Envoy,
    /// cookies stay.
    pub(super) fn clear(&self, head: &mut RequestHead, keeps_token: bool) {
        match self {
            Self::Header(name) => {
                // A token has no comma, so it is in the last line of a repeated header.
                let (mut lines, spelling) = (head.headers.values_of(name).count(), with_hyphens(name));
                head.headers.retain(|own, _| {
                    if !own.eq_ignore_ascii_case(name.as_bytes()) {
                        return !is_spelling(own, &spelling);
                    }
                    lines = lines.saturating_sub(1);
                    keeps_token && lines == 0
                });
            }
            Self::Parameter(name) if !keeps_token => {
                let (path, query) = split(head.target.as_bytes(), b'?');
                let others: Vec<_> =
                    query.split(|byte| *byte == b'&').filter(|pair| !is_parameter(pair, name)).collect();
                head.target = match &*others.join(&b'&') {
                    [] => Target::new(path),
                    query => Target::new(&[path, query].join(&b'?')),
                };
            }
            Self::Parameter(_) | Self::Cookie(_) => {}
        }
    }
}

/// Returns the form of a header's name that [`is_spelling`] finds all others by.
pub(super) fn with_hyphens(name: &str) -> String {
    name.replace(|letter: char| !letter.is_ascii_alphanumeric(), "-")
}

/// Returns the token in a value. As in Envoy, the prefix may stand anywhere, and separators may follow it.
pub(super) fn after_prefix<'a>(value: &'a [u8], prefix: &str) -> Option<&'a [u8]> {
    if prefix.is_empty() {
        return Some(value);
    }
    let start = value.windows(prefix.len()).position(|window| window == prefix.as_bytes())?;
    let rest = value.get(start + prefix.len()..)?;
    rest.get(rest.iter().take_while(|byte| !byte.is_ascii_alphanumeric() && !b"-_.".contains(byte)).count()..)
}

fn split(text: &[u8], separator: u8) -> (&[u8], &[u8]) {
    let mut parts = text.splitn(2, |byte| *byte == separator);
    (parts.next().unwrap_or_default(), parts.next().unwrap_or_default())
}

fn is_parameter(pair: &[u8], name: &str) -> bool {
    decoded(split(pair, b'=').0).eq(name.bytes())
}

fn unquoted(value: &[u8]) -> &[u8] {
    if let [b'"', inner @ .., b'"'] = value { inner } else { value }
}

/// Undoes percent-encoding.
fn decoded(mut text: &[u8]) -> impl Iterator<Item = u8> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    std::iter::from_fn(move || {
        if let [b'%', high, low, rest @ ..] = text
            && let Some((high, low)) = digit(high).zip(digit(low))
        {
            text = rest;
            return Some((high * 16 + low) as u8);
        }
        text.split_off_first().copied()
    })
}
