//! The new target of a rewritten request, the location of a redirect, and the authority of a mirrored copy.

use std::fmt::Write as _;

use regex::Captures;

use super::{
    head::{RequestHead, split_authority},
    table::Matched,
};
use crate::model::{PathRewrite, RedirectPort, StringMatch};

/// Replacing stops once a path has this many bytes. No proxy of the mesh accepts such a request.
const MAX_REWRITTEN: usize = 128 * 1024;

impl Matched<'_> {
    /// Returns the path and query that the request is sent with. `None`: the route does not change them.
    #[must_use]
    pub fn rewritten_target(&self, request: &RequestHead<'_>) -> Option<String> {
        let path = self.new_path(self.route.actions.as_ref()?.rewrite_path.as_ref()?, request);
        let query = request.path_and_query().1;
        Some(match query.strip_prefix('?') {
            Some(query) if path.contains('?') => format!("{path}&{query}"),
            _ => path + query,
        })
    }

    /// Returns where the route redirects the request to. `None`: it does not redirect.
    #[must_use]
    pub fn location(&self, request: &RequestHead<'_>) -> Option<String> {
        let redirect = self.route.actions.as_ref()?.redirect.as_ref()?;
        let scheme = redirect.scheme.as_deref().unwrap_or(request.scheme);
        let (host, own_port) = split_authority(redirect.authority.as_deref().unwrap_or(request.authority));
        let port = match redirect.port {
            RedirectPort::Authority if redirect.authority.is_some() => own_port,
            // A request for `http://a:80` goes to `https://a`.
            RedirectPort::Authority => own_port.filter(|port| !is_default_port(request.scheme, *port)),
            RedirectPort::Scheme => None,
            RedirectPort::Listener => Some(request.port),
            RedirectPort::Number(port) => Some(port),
        };
        let port = port.filter(|port| !is_default_port(scheme, *port)).map(|port| format!(":{port}"));
        let (path, query) = request.path_and_query();
        let path = redirect.path.as_ref().map_or_else(|| to_path(path), |rewrite| self.new_path(rewrite, request));
        let query = if path.contains('?') { "" } else { query };
        Some(format!("{scheme}://{host}{}{path}{query}", port.unwrap_or_default()))
    }

    fn new_path(&self, rewrite: &PathRewrite, request: &RequestHead<'_>) -> String {
        let path = request.path_and_query().0;
        let after = |prefix: &str| path.get(prefix.len()..).unwrap_or_default();
        to_path(&match rewrite {
            PathRewrite::Whole(new) => new.clone(),
            PathRewrite::Matched(new) => match self.condition().and_then(|rule| rule.uri.as_ref()) {
                None => format!("{new}{}", after("/")),
                Some(StringMatch::Prefix(prefix)) => format!("{new}{}", after(prefix)),
                Some(StringMatch::PathPrefix(prefix)) => format!("{}{}", new.trim_end_matches('/'), after(prefix)),
                Some(_) => new.clone(),
            },
            PathRewrite::Regex { pattern, substitution } => pattern
                .unanchored()
                .map_or(path.into(), |regex| regex.replace_all(path, Substitution(substitution)).into_owned()),
        })
    }
}

/// A replacement in the syntax of RE2: `\1` is a group, and `\\` a backslash.
struct Substitution<'a>(&'a str);

impl regex::Replacer for Substitution<'_> {
    fn replace_append(&mut self, groups: &Captures<'_>, out: &mut String) {
        let mut letters = self.0.chars();
        while let Some(letter) = letters.next().filter(|_| out.len() < MAX_REWRITTEN) {
            let escaped = if letter == '\\' { letters.next() } else { None };
            match escaped.and_then(|digit| digit.to_digit(10)) {
                Some(group) => out.push_str(groups.get(group as usize).map_or("", |group| group.as_str())),
                None => out.push(escaped.unwrap_or(letter)),
            }
        }
    }
}

/// Makes a text a valid path. Spaces around it are dropped, because `rewrite: {uri: " "}` is a common way to remove a
/// prefix.
fn to_path(text: &str) -> String {
    let text = text.trim_matches(' ');
    let mut path = String::from(if text.starts_with('/') { "" } else { "/" });
    for byte in text.bytes() {
        match byte {
            b'!'..=b'~' => path.push(byte.into()),
            _ => write!(path, "%{byte:02X}").unwrap_or_default(),
        }
    }
    path
}

fn is_default_port(scheme: &str, port: u16) -> bool {
    matches!((scheme, port), ("http", 80) | ("https", 443))
}

/// Returns the authority of a mirrored request: `-shadow` follows the host.
#[must_use]
pub fn shadow_authority(authority: &str) -> String {
    match split_authority(authority) {
        (host, Some(port)) => format!("{host}-shadow:{port}"),
        (host, None) => format!("{host}-shadow"),
    }
}
