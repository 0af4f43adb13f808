//! Responses: one body type for all, with headers that name the server.

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};
use http_body_util::{BodyExt, Full, combinators::UnsyncBoxBody};
use serde::Serialize;

use crate::config::ServerInfo;

/// The error of a body.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;
/// A body of any kind.
pub type Body = UnsyncBoxBody<Bytes, BoxError>;
/// A response.
pub type Reply = Response<Body>;

/// Returns a body with these bytes.
pub fn full(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).map_err(|error| match error {}).boxed_unsync()
}

/// Returns a response with this status, content type and body.
pub fn reply(status: StatusCode, content_type: &'static str, bytes: impl Into<Bytes>) -> Reply {
    let mut reply = Response::new(full(bytes));
    *reply.status_mut() = status;
    reply.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    reply
}

/// Returns a JSON response.
pub fn json(status: StatusCode, value: &impl Serialize) -> Reply {
    match serde_json::to_vec(value) {
        Ok(bytes) => reply(status, "application/json", bytes),
        Err(reason) => text(StatusCode::INTERNAL_SERVER_ERROR, reason.to_string()),
    }
}

/// Returns a text response.
pub fn text(status: StatusCode, text: impl Into<Bytes>) -> Reply {
    reply(status, "text/plain; charset=utf-8", text)
}

/// Adds the headers that name the server.
pub fn add_server_headers(server: &ServerInfo, reply: &mut Reply) {
    let headers = [
        ("x-served-by", &server.workload),
        ("x-served-version", &server.version),
        ("x-served-cluster", &server.cluster),
        ("x-served-zone", &server.zone),
    ];
    for (name, value) in headers {
        if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
            reply.headers_mut().insert(name, value);
        }
    }
}
