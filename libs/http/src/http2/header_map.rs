//! Translates fields between [`Headers`] and the `HeaderMap` that `h2` takes and gives.

use http::{HeaderMap, HeaderName, HeaderValue};

use crate::{Headers, headers::is_named};

/// Fields that HTTP/2 forbids (RFC 9113, 8.2.2).
const FORBIDDEN: [&str; 5] = ["connection", "keep-alive", "proxy-connection", "transfer-encoding", "upgrade"];

/// Fields that have another value in nearly every request.
///
/// They stay out of the compression table of the connection (RFC 7541, 6.2.3). There they would push out the fields that do
/// repeat, and `h2` would compare each new value with all those that the table has under its name.
const NEVER_INDEXED: [&str; 8] = [
    "x-request-id",
    "traceparent",
    "b3",
    "x-b3-traceid",
    "x-b3-spanid",
    "x-b3-parentspanid",
    "grpc-timeout",
    "grpc-trace-bin",
];

/// Returns fields for HTTP/2: in lower case, and without those that it forbids.
pub(super) fn to_map<'a>(fields: impl Iterator<Item = (&'a [u8], &'a [u8])>) -> HeaderMap {
    let (at_least, at_most) = fields.size_hint();
    let mut map = HeaderMap::with_capacity(at_most.unwrap_or(at_least));
    for (name, value) in fields.filter(|(name, _)| !is_among(name, &FORBIDDEN)) {
        let Ok(parsed_name) = HeaderName::from_bytes(name) else { continue };
        let Ok(mut value) = HeaderValue::from_bytes(value) else { continue };
        value.set_sensitive(is_among(name, &NEVER_INDEXED));
        map.append(parsed_name, value);
    }
    map
}

/// Returns the fields of a received message.
pub(super) fn from_map(map: &HeaderMap) -> Headers {
    let mut headers = Headers::with_capacity(map.len());
    for (name, value) in map {
        headers.append(name.as_str(), value.as_bytes());
    }
    headers
}

#[inline]
fn is_among(name: &[u8], names: &[&str]) -> bool {
    names.iter().any(|other| is_named(name, other))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identifiers_of_single_requests_stay_out_of_the_compression_table() {
        let mut headers = Headers::new();
        for name in ["X-Request-Id", "Connection", "traceparent", "User-Agent"] {
            headers.append(name, b"1");
        }
        let map = to_map(headers.iter());
        let fields = map.iter().map(|(name, value)| (name.as_str(), value.is_sensitive()));
        assert_eq!(Vec::from_iter(fields), [("x-request-id", true), ("traceparent", true), ("user-agent", false)]);
    }
}
