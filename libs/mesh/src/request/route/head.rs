//! A request as routes see it, and the conditions that it meets.

use std::{borrow::Cow, collections::BTreeMap};

use crate::{
    model::{ClaimMatch, HttpMatch, SourceMatch, StringMatch},
    request::claims::Claims,
};

/// The headers of a request.
pub trait Fields {
    /// Returns the claims of the token that the proxy has verified. No header can stand in for them.
    fn claims(&self) -> Option<&Claims> {
        None
    }

    /// Returns the values of a header, joined with commas. The name is in lower case.
    fn value(&self, name: &str) -> Option<Cow<'_, str>>;

    /// Visits the name and the value of each line.
    fn each(&self, visit: &mut dyn FnMut(&str, &str));
}

impl Fields for Vec<(String, String)> {
    fn value(&self, name: &str) -> Option<Cow<'_, str>> {
        let values = self.iter().filter(|(own, _)| own.eq_ignore_ascii_case(name));
        values.map(|(_, value)| Cow::from(value)).reduce(|all, next| all + "," + next)
    }

    fn each(&self, visit: &mut dyn FnMut(&str, &str)) {
        self.iter().for_each(|(name, value)| visit(name, value));
    }
}

/// The workload of the proxy that routes.
#[derive(Clone, Copy, Debug)]
pub struct Source<'a> {
    /// Its namespace.
    pub namespace: &'a str,
    /// Its labels.
    pub labels: &'a BTreeMap<String, String>,
}

impl Source<'_> {
    pub(super) fn meets(&self, condition: &SourceMatch) -> bool {
        condition.namespace.as_ref().is_none_or(|namespace| namespace == self.namespace)
            && condition.labels.iter().all(|(name, value)| self.labels.get(name) == Some(value))
    }
}

/// The parts of a request that routes match on.
#[derive(Clone, Copy)]
pub struct RequestHead<'a> {
    /// `http` or `https`.
    pub scheme: &'a str,
    /// The method.
    pub method: &'a str,
    /// The host, with its port if the client sent one.
    pub authority: &'a str,
    /// The path with its query.
    pub target: &'a str,
    /// The port that the client connected to.
    pub port: u16,
    /// The headers.
    pub headers: &'a dyn Fields,
    /// The workload of the proxy.
    pub source: Source<'a>,
}

impl<'a> RequestHead<'a> {
    /// Returns the path, and the query with its question mark.
    #[must_use]
    pub fn path_and_query(&self) -> (&'a str, &'a str) {
        let end = self.target.bytes().position(|byte| matches!(byte, b'?' | b'#'));
        end.and_then(|end| self.target.split_at_checked(end)).unwrap_or((self.target, ""))
    }

    /// Returns a header or a pseudo-header of HTTP/2, by its name in lower case.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<Cow<'a, str>> {
        match name {
            ":authority" | "host" => Some(self.authority.into()),
            ":method" => Some(self.method.into()),
            ":path" => Some(self.target.into()),
            ":scheme" => Some(self.scheme.into()),
            _ => self.headers.value(name),
        }
    }

    /// Returns the first value of a query parameter. As in Envoy, neither name nor value is decoded.
    #[must_use]
    pub fn query_parameter(&self, name: &str) -> Option<&'a str> {
        let query = self.path_and_query().1.strip_prefix('?')?;
        let mut pairs = query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        pairs.find(|(own, _)| *own == name).map(|(_, value)| value)
    }

    /// Returns true if the request meets all parts of a condition.
    #[must_use]
    pub fn meets(&self, rule: &HttpMatch) -> bool {
        let is = |expected: &Option<StringMatch>, text| expected.as_ref().is_none_or(|expected| expected.matches(text));
        let has_header =
            |(name, expected): (&String, &StringMatch)| self.header(name).is_some_and(|value| expected.matches(&value));
        let has_parameter = |(name, expected): (&String, &StringMatch)| {
            self.query_parameter(name).is_some_and(|value| expected.matches(value))
        };
        rule.port.is_none_or(|port| port == self.port)
            && self.source.meets(&rule.source)
            && is(&rule.method, self.method)
            && is(&rule.scheme, self.scheme)
            && is(&rule.authority, self.authority)
            && rule.uri.as_ref().is_none_or(|uri| path_matches(uri, self.path_and_query().0, rule.ignore_uri_case))
            && rule.headers.iter().all(has_header)
            && !rule.without_headers.iter().any(has_header)
            && rule.query_params.iter().all(has_parameter)
            && rule.claims.iter().all(|claim| self.has_claim(claim) != claim.is_inverted)
    }

    fn has_claim(&self, ClaimMatch { path, value, .. }: &ClaimMatch) -> bool {
        self.headers.claims().is_some_and(|claims| claims.strings(path).any(|text| value.matches(text)))
    }
}

fn path_matches(uri: &StringMatch, path: &str, ignores_case: bool) -> bool {
    let after = |prefix: &str| {
        let (start, rest) = path.split_at_checked(prefix.len())?;
        start.eq_ignore_ascii_case(prefix).then_some(rest)
    };
    match uri {
        StringMatch::Exact(exact) if ignores_case => after(exact) == Some(""),
        StringMatch::Prefix(prefix) if ignores_case => after(prefix).is_some(),
        StringMatch::PathPrefix(prefix) if ignores_case => {
            after(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        }
        _ => uri.matches(path),
    }
}

/// Splits `host[:port]`. An IPv6 host stands in brackets.
#[must_use]
pub fn split_authority(text: &str) -> (&str, Option<u16>) {
    match text.rsplit_once(':') {
        Some((host, port)) if !host.ends_with(':') && port.bytes().all(|byte| byte.is_ascii_digit()) => {
            (host, port.parse().ok())
        }
        _ => (text, None),
    }
}
