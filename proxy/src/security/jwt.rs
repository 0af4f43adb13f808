//! The answer to a request with a bad token, as Envoy gives it.

use isthmus_http::RequestHead;

use super::denial::Denial;
use crate::{jwt::Rejection, protocol::local_reply::local_reply, telemetry::head::authority};

/// Bytes of the target in the realm of a challenge.
const MAX_REALM_TARGET: usize = 256;

/// Returns the denial, with a challenge (RFC 6750, 3).
pub(crate) fn denial(rejection: Rejection, request: &RequestHead, scheme: &str) -> Denial {
    let mut response = local_reply(request, rejection.status(), None, rejection.to_string().as_bytes());
    let target = request.target.path_and_query();
    let target = String::from_utf8_lossy(target.get(..MAX_REALM_TARGET).unwrap_or(target));
    let realm = format!("{scheme}://{}{target}", authority(request)).replace('\\', "\\\\").replace('"', "\\\"");
    // A request without a token gets no error code (RFC 6750, 3.1).
    let error = if rejection == Rejection::Missing { "" } else { ", error=\"invalid_token\"" };
    let challenge = format!("Bearer realm=\"{realm}\"{error}");
    response.headers.append("www-authenticate", challenge.as_bytes());
    let details = format!("jwt_authn_access_denied{{{rejection}}}").replace(' ', "_");
    Denial { response, details, flag: None }
}
