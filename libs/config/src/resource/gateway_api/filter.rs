//! The filters of HTTPRoutes and GRPCRoutes.

use serde::{Deserialize, de::IgnoredAny};

use super::{
    fields::{Hostname, at_most, failed},
    reference::Reference,
};

/// A filter. Only the field that `kind` names is set.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Filter {
    /// Its type.
    #[serde(rename = "type")]
    pub kind: String,
    /// Changes the request's headers.
    pub request_header_modifier: Option<HeaderModifier>,
    /// Changes the response's headers.
    pub response_header_modifier: Option<HeaderModifier>,
    /// Sends copies.
    pub request_mirror: Option<Mirror>,
    /// Answers with a redirect.
    pub request_redirect: Option<Redirect>,
    /// Changes host and path.
    pub url_rewrite: Option<Rewrite>,
    /// Cross-origin resource sharing.
    pub cors: Option<Cors>,
    /// Not supported.
    pub extension_ref: Option<Reference>,
    /// Not supported.
    pub external_auth: Option<IgnoredAny>,
}

/// Changes of headers.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct HeaderModifier {
    /// Headers that are overwritten.
    #[serde(deserialize_with = "at_most::<_, _, 16>")]
    pub set: Vec<Header>,
    /// Headers that get another value.
    #[serde(deserialize_with = "at_most::<_, _, 16>")]
    pub add: Vec<Header>,
    /// Headers that are removed.
    #[serde(deserialize_with = "at_most::<_, _, 16>")]
    pub remove: Vec<String>,
}

/// A header.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Header {
    /// Its name, in any case.
    pub name: String,
    /// Its value.
    pub value: String,
}

/// Copies of requests. Without `percent` and `fraction`, all are copied.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Mirror {
    /// Their destination.
    pub backend_ref: Reference,
    /// The share that is copied.
    pub percent: Option<u32>,
    /// The same, in finer steps.
    pub fraction: Option<Fraction>,
}

/// A share.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Fraction {
    /// The numerator.
    pub numerator: u32,
    /// `None`: 100.
    pub denominator: Option<u32>,
}

impl Mirror {
    /// Returns the share of the requests that is copied, 0 to 100.
    #[must_use]
    pub fn percentage(&self) -> f64 {
        match &self.fraction {
            Some(share) => 100.0 * f64::from(share.numerator) / f64::from(share.denominator.unwrap_or(100)),
            None => self.percent.map_or(100.0, f64::from),
        }
    }
}

/// A redirect. What it does not set is taken from the request.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Redirect {
    /// `http` or `https`.
    pub scheme: Option<String>,
    /// The host.
    pub hostname: Option<Hostname>,
    /// The path.
    pub path: Option<PathModifier>,
    /// `None`: that of `scheme`, or else that of the listener.
    pub port: Option<u16>,
    /// `None`: 302.
    pub status_code: Option<u16>,
}

/// Changes of a request's URL.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Rewrite {
    /// The new host.
    pub hostname: Option<Hostname>,
    /// The new path.
    pub path: Option<PathModifier>,
}

/// A change of the path.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(tag = "type", deny_unknown_fields, rename_all_fields = "camelCase")]
pub enum PathModifier {
    /// Replaces all of it.
    ReplaceFullPath {
        /// The new path.
        replace_full_path: String,
    },
    /// Replaces the segments that the rule matched.
    ReplacePrefixMatch {
        /// The new prefix.
        replace_prefix_match: String,
    },
}

/// Cross-origin resource sharing.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Cors {
    /// Origins, in whose host `*` stands for any labels.
    #[serde(deserialize_with = "at_most::<_, _, 64>")]
    pub allow_origins: Vec<String>,
    /// Methods, or `*`.
    #[serde(deserialize_with = "at_most::<_, _, 9>")]
    pub allow_methods: Vec<String>,
    /// Request headers, or `*`.
    #[serde(deserialize_with = "at_most::<_, _, 64>")]
    pub allow_headers: Vec<String>,
    /// Response headers that scripts may read.
    #[serde(deserialize_with = "at_most::<_, _, 64>")]
    pub expose_headers: Vec<String>,
    /// If true, requests may have credentials.
    pub allow_credentials: bool,
    /// The seconds for which browsers keep the answer to a preflight; `None`: 5.
    pub max_age: Option<u32>,
}

impl Filter {
    fn has_only_its_field(&self) -> bool {
        let fields = [
            ("RequestHeaderModifier", self.request_header_modifier.is_some()),
            ("ResponseHeaderModifier", self.response_header_modifier.is_some()),
            ("RequestMirror", self.request_mirror.is_some()),
            ("RequestRedirect", self.request_redirect.is_some()),
            ("URLRewrite", self.url_rewrite.is_some()),
            ("CORS", self.cors.is_some()),
            ("ExtensionRef", self.extension_ref.is_some()),
            ("ExternalAuth", self.external_auth.is_some()),
        ];
        fields.into_iter().filter(|(_, is_set)| *is_set).map(|(kind, _)| kind).eq([self.kind.as_str()])
    }
}

/// Checks the filters of the rule or backend at `path`.
pub(super) fn validation_errors(path: &str, filters: &[Filter]) -> Vec<(String, String)> {
    let check = |(index, filter): (usize, &Filter)| {
        let is_repeated = !matches!(filter.kind.as_str(), "RequestMirror" | "ExtensionRef" | "ExternalAuth")
            && filters.iter().take(index).any(|earlier| earlier.kind == filter.kind);
        let share = filter.request_mirror.as_ref().map_or(0.0, Mirror::percentage);
        let redirect = filter.request_redirect.as_ref();
        let status = redirect.and_then(|redirect| redirect.status_code);
        let scheme = redirect.and_then(|redirect| redirect.scheme.as_deref());
        let rewrites = filters.iter().any(|other| other.url_rewrite.is_some());
        let checks = [
            (!filter.has_only_its_field(), "type", "set the one field that the type names, such as cors for CORS"),
            (is_repeated, "type", "an earlier filter has this type; merge them"),
            (!(0.0..=100.0).contains(&share), "requestMirror", "the share must be from 0 to 100 percent"),
            (redirect.is_some() && rewrites, "requestRedirect", "it excludes URLRewrite; remove one"),
            (!matches!(status, None | Some(301..=303 | 307 | 308)), "requestRedirect.statusCode", REDIRECT_CODES),
            (!matches!(scheme, None | Some("http" | "https")), "requestRedirect.scheme", "write http or https"),
        ];
        failed(&format!("{path}.filters[{index}]"), &checks)
    };
    filters.iter().enumerate().flat_map(check).collect()
}

const REDIRECT_CODES: &str = "write 301, 302, 303, 307 or 308";
