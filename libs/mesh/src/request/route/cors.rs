//! Cross-origin resource sharing (Fetch Standard, "CORS protocol"), as Envoy's CORS filter does it.

use super::head::RequestHead;
use crate::model::Cors;

/// What a CORS policy does with a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    /// True if the request is a preflight that the proxy answers with 200.
    pub is_answered: bool,
    /// The headers that are set in the response.
    pub headers: Vec<(&'static str, String)>,
}

/// Decides on a request.
#[must_use]
pub fn decide(cors: &Cors, request: &RequestHead<'_>) -> Decision {
    let header = |name| request.header(name).unwrap_or_default().into_owned();
    let origin = header("origin");
    if origin.is_empty() {
        return Decision::default();
    }
    let is_preflight = request.method == "OPTIONS" && !header("access-control-request-method").is_empty();
    if !cors.allow_origins.iter().any(|allowed| allowed.matches("*") || allowed.matches(&origin)) {
        return Decision { is_answered: is_preflight && !cors.forward_unmatched, headers: vec![] };
    }
    let mut headers = vec![
        ("access-control-allow-origin", origin),
        ("access-control-allow-credentials", if cors.allow_credentials { "true" } else { "" }.into()),
        ("access-control-expose-headers", cors.expose_headers.join(",")),
    ];
    if is_preflight {
        let allowed = |list: &[String], requested| {
            if list.iter().any(|item| item == "*") { header(requested) } else { list.join(",") }
        };
        headers.extend([
            ("access-control-allow-methods", allowed(&cors.allow_methods, "access-control-request-method")),
            ("access-control-allow-headers", allowed(&cors.allow_headers, "access-control-request-headers")),
            ("access-control-max-age", cors.max_age.map(|age| age.as_secs().to_string()).unwrap_or_default()),
        ]);
    }
    headers.retain(|(_, value)| !value.is_empty());
    Decision { is_answered: is_preflight, headers }
}
