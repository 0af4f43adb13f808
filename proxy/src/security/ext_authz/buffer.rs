//! Reads the start of a body for an authorizer, and puts it back for the application.

use std::rc::Rc;

use bytes::Bytes;
use isthmus_http::{Body, Request, StatusCode, body::Length};
use isthmus_mesh::ext_authz::BodySettings;

use crate::protocol::body::buffered::{READ_TIMEOUT, read_fairly, rewound};

/// What an authorizer gets of a body.
pub(super) struct Excerpt {
    pub(super) bytes: Bytes,
    /// The bytes that have arrived, which are more if the excerpt is partial.
    pub(super) received: usize,
}

/// Returns the excerpt of a request that has a body, if one is wanted. The error has the details for the access log.
pub(super) async fn request_body(
    request: &mut Request,
    settings: Option<BodySettings>,
) -> Result<Option<Excerpt>, (StatusCode, &'static str)> {
    // An upgrade has a stream, but it waits for the response unless a body was announced.
    let has_body = !request.body.is_ended() && request.body.length() != Length::Exact(0);
    let Some(settings) = settings.filter(|_| has_body) else { return Ok(None) };
    // Otherwise an offer that the application ignores would hide the body from the authorizer.
    if request.head.may_switch() {
        return Err((StatusCode::BAD_REQUEST, "http1.body_disallowed"));
    }
    if request.head.headers.text_of("expect").eq_ignore_ascii_case("100-continue") {
        Rc::make_mut(&mut request.head).headers.remove("expect");
        request.exchange.send_continue();
    }
    let limit = settings.max_request_bytes.get() as usize;
    let start = tokio::time::timeout(READ_TIMEOUT, read_fairly(&mut request.body, limit))
        .await
        .map_err(|_| (StatusCode::REQUEST_TIMEOUT, "request_overall_timeout"))?
        .map_err(|_| (StatusCode::BAD_REQUEST, "downstream_remote_disconnect"))?;
    let received = start.bytes.len();
    if received > limit && !settings.allow_partial_message {
        return Err((StatusCode::PAYLOAD_TOO_LARGE, "request_payload_too_large"));
    }
    let excerpt = Excerpt { bytes: start.bytes.slice(..received.min(limit)), received };
    let body = std::mem::replace(&mut request.body, Body::empty());
    let (length, rest) = (body.length(), if received > limit { body } else { Body::empty() });
    request.body = rewound(length, start, rest);
    Ok(Some(excerpt))
}
