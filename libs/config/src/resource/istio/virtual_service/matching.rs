//! The conditions of a VirtualService.

use std::{collections::BTreeMap, net::IpAddr};

use ipnet::IpNet;
use isthmus_mesh::re2::Pattern;
use serde::Deserialize;

/// A condition on a request: all fields that are set must match.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct HttpMatch {
    /// The name in the access log.
    pub name: String,
    /// The path.
    pub uri: Option<StringMatch>,
    /// If true, an exact path or a prefix matches in any case.
    pub ignore_uri_case: bool,
    /// The scheme.
    pub scheme: Option<StringMatch>,
    /// The method.
    pub method: Option<StringMatch>,
    /// The authority.
    pub authority: Option<StringMatch>,
    /// Headers.
    pub headers: BTreeMap<String, StringMatch>,
    /// Headers of which none may match.
    pub without_headers: BTreeMap<String, StringMatch>,
    /// Query parameters.
    pub query_params: BTreeMap<String, StringMatch>,
    /// A prefix for Envoy's own statistics, which do not exist here.
    pub stat_prefix: Option<String>,
    /// The port that the client connected to.
    pub port: Option<u16>,
    /// Labels of the calling workload.
    pub source_labels: BTreeMap<String, String>,
    /// The namespace of the calling workload.
    pub source_namespace: Option<String>,
    /// The gateways at which the condition can match. Empty: all that apply the VirtualService.
    pub gateways: Vec<String>,
}

/// A condition on a connection: all fields that are set must match.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct StreamMatch {
    /// Server names, only in `tls`.
    pub sni_hosts: Vec<String>,
    /// Addresses or subnets that the client connected to.
    pub destination_subnets: Vec<String>,
    /// In Istio's schema, but never implemented there. It is refused.
    pub source_subnet: Option<String>,
    /// The port that the client connected to.
    pub port: Option<u16>,
    /// Labels of the calling workload.
    pub source_labels: BTreeMap<String, String>,
    /// The namespace of the calling workload.
    pub source_namespace: Option<String>,
    /// The gateways at which the condition can match. Empty: all that apply the VirtualService.
    pub gateways: Vec<String>,
}

/// A comparison of texts: one of the fields, or none for any text.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct StringMatch {
    /// The text is equal.
    pub exact: Option<String>,
    /// The text starts with this.
    pub prefix: Option<String>,
    /// The whole text matches.
    pub regex: Option<Pattern>,
}

impl StringMatch {
    /// Returns the regular expression. As in Istio, `*` is none, and matches any text.
    #[must_use]
    pub fn pattern(&self) -> Option<&Pattern> {
        self.regex.as_ref().filter(|pattern| pattern.as_str() != "*")
    }
}

/// Parses a subnet or a single address.
#[must_use]
pub fn parse_subnet(text: &str) -> Option<IpNet> {
    text.parse().ok().or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from))
}

/// Returns the names in `@request.auth.claims.a.b` or `@request.auth.claims[a][b]`. `None`: it has neither form.
#[must_use]
pub fn claim_path(header: &str) -> Option<Vec<String>> {
    const PREFIX: &str = "@request.auth.claims";
    let (_, rest) = header.split_at_checked(PREFIX.len()).filter(|(start, _)| start.eq_ignore_ascii_case(PREFIX))?;
    let (names, separator) = match rest.strip_prefix('.') {
        Some(names) => (names, "."),
        None => (rest.strip_prefix('[')?.strip_suffix(']')?, "]["),
    };
    (!names.is_empty()).then(|| names.split(separator).map(String::from).collect())
}
