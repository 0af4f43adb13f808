//! The headers by which the proxies of this mesh talk to each other. Applications can set none of them.

/// Of a request: the client sent it over HTTP/1.1, though it travels over HTTP/2.
pub(crate) const ORIGINAL_PROTOCOL: &str = "x-isthmus-original-protocol";
/// Of a request that the server's sidecar may decline: an [`Offer`](isthmus_mesh::request::offer::Offer).
pub(crate) const OFFER: &str = "x-isthmus-offer";
/// Of a request to a gateway: a client has logged in on this connection, and no other client's requests come on it.
pub(crate) const DEDICATED: &str = "x-isthmus-dedicated";

/// Of a sidecar's own error response: the response flag of what failed behind that sidecar.
pub(crate) const RESPONSE_FLAGS: &str = "x-isthmus-flags";
/// The text of that error, so that a sidecar that gives up can tell the reason.
pub(crate) const ERROR_DETAIL: &str = "x-isthmus-error";
/// Of that response: the application broke a new connection, so the race with an idle connection's close is ruled out.
pub(crate) const NEW_CONNECTION: &str = "x-isthmus-new-connection";
/// Of a response of a sidecar whose workload does not offer the service any more.
pub(crate) const NOT_OFFERED: &str = "x-isthmus-not-offered";
/// Of the response to an offer that was not delivered: a [`Decline`](isthmus_mesh::request::offer::Decline).
pub(crate) const DECLINED: &str = "x-isthmus-declined";
/// Of the response by which the server's sidecar denies a request, so that the client's sidecar counts it as a denial.
pub(crate) const DENIED: &str = "x-isthmus-denied";
/// Of an application's error: one of the application's own requests has failed meanwhile, in spite of retries.
pub(crate) const RETRIED: &str = "x-isthmus-retried";

/// The beginning of all their names.
pub(crate) const PREFIX: &str = "x-isthmus-";
const OF_REQUESTS: [&str; 3] = [ORIGINAL_PROTOCOL, OFFER, DEDICATED];
const OF_RESPONSES: [&str; 7] = [RESPONSE_FLAGS, ERROR_DETAIL, NEW_CONNECTION, NOT_OFFERED, DECLINED, DENIED, RETRIED];

/// Returns true if only a proxy may set this header of a request.
pub(crate) fn is_of_request(name: &[u8]) -> bool {
    is_among(name, &OF_REQUESTS)
}

/// Returns true if only a proxy may set this header of a response.
pub(crate) fn is_of_response(name: &[u8]) -> bool {
    is_among(name, &OF_RESPONSES)
}

fn is_among(name: &[u8], own: &[&str]) -> bool {
    name.get(..PREFIX.len()).is_some_and(|prefix| prefix.eq_ignore_ascii_case(PREFIX.as_bytes()))
        && own.iter().any(|own| name.eq_ignore_ascii_case(own.as_bytes()))
}
