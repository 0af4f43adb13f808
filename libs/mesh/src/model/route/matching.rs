//! The conditions of routes.

use std::collections::BTreeMap;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::{model::is_default, re2::Pattern};

/// A condition on a request: all fields that are set must match.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct HttpMatch {
    /// The path, without the query.
    pub uri: Option<StringMatch>,
    /// The method.
    pub method: Option<StringMatch>,
    /// Headers by lower-case name. The values of a repeated header are joined with commas.
    pub headers: BTreeMap<String, StringMatch>,
    /// The port that the client connected to.
    pub port: Option<u16>,
    /// If true, `uri` ignores the case of ASCII letters, unless it is a regular expression.
    #[serde(skip_serializing_if = "is_default")]
    pub ignore_uri_case: bool,
    /// The scheme.
    #[serde(skip_serializing_if = "is_default")]
    pub scheme: Option<StringMatch>,
    /// The authority, with its port if the client sent one.
    #[serde(skip_serializing_if = "is_default")]
    pub authority: Option<StringMatch>,
    /// Headers of which none may match.
    #[serde(skip_serializing_if = "is_default")]
    pub without_headers: BTreeMap<String, StringMatch>,
    /// Conditions on the verified token. Only an ingress knows one when it routes.
    #[serde(skip_serializing_if = "is_default")]
    pub claims: Vec<ClaimMatch>,
    /// Query parameters. The first value of a repeated one counts.
    #[serde(skip_serializing_if = "is_default")]
    pub query_params: BTreeMap<String, StringMatch>,
    /// The workload of the proxy that routes.
    #[serde(skip_serializing_if = "is_default")]
    pub source: SourceMatch,
    /// The access log has it after the route's name and a dot.
    #[serde(skip_serializing_if = "is_default")]
    pub name: String,
}

/// A condition on a claim of a JWT that is a text or a list of texts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClaimMatch {
    /// The names that lead to the claim, the outermost first.
    pub path: Vec<String>,
    /// What one of its texts must match.
    pub value: StringMatch,
    /// If true, none may match. A request without a token meets that.
    pub is_inverted: bool,
}

/// A condition on a connection: all fields that are set must match.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct StreamMatch {
    /// Server names in lower case, of which the ClientHello has one. They may begin with `*`. Empty: any protocol.
    pub sni_hosts: Vec<String>,
    /// Subnets, of which one has the address that the client connected to.
    pub destination_subnets: Vec<IpNet>,
    /// The port that the client connected to.
    pub port: Option<u16>,
    /// The workload of the proxy that routes.
    pub source: SourceMatch,
}

/// A condition on a workload.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SourceMatch {
    /// Its namespace.
    pub namespace: Option<String>,
    /// Labels that it has.
    pub labels: BTreeMap<String, String>,
}

/// A comparison of texts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum StringMatch {
    /// The text is equal.
    Exact(String),
    /// The text starts with this.
    Prefix(String),
    /// The text is this path, or goes on with a slash after it. The path does not end with a slash.
    PathPrefix(String),
    /// The whole text matches.
    Regex(Pattern),
    /// Any text matches.
    Present,
}

impl StringMatch {
    /// Returns true if `text` matches.
    #[must_use]
    pub fn matches(&self, text: &str) -> bool {
        match self {
            Self::Exact(exact) => text == exact,
            Self::Prefix(prefix) => text.starts_with(prefix.as_str()),
            Self::PathPrefix(path) => {
                text.strip_prefix(path.as_str()).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
            }
            Self::Regex(pattern) => pattern.matches_whole(text),
            Self::Present => true,
        }
    }
}
