//! Responses that the configuration asks a proxy to give, in the protocol of the client.

use bytes::Bytes;
use isthmus_http::{Body, RequestHead, Response, StatusCode};

use crate::{protocol::body::grpc::percent_encode, telemetry::head::is_grpc};

/// Bytes of a body that a gRPC client gets as its message. Clients accept 8 KiB of headers.
const MAX_GRPC_MESSAGE: usize = 2048;

/// Returns a response with a status and a text. A gRPC client gets `grpc_status`, or else the one for that status.
pub(crate) fn local_reply(request: &RequestHead, status: u16, grpc_status: Option<u8>, body: &[u8]) -> Response {
    if is_grpc(&request.headers) {
        let message = String::from_utf8_lossy(body.get(..MAX_GRPC_MESSAGE).unwrap_or(body));
        let mut response = Response::new(StatusCode::OK);
        response.headers.append("content-type", b"application/grpc");
        response.headers.append("grpc-status", grpc_status.unwrap_or(to_grpc(status)).to_string().as_bytes());
        if !message.is_empty() {
            response.headers.append("grpc-message", percent_encode(message.trim_end()).as_bytes());
        }
        return response;
    }
    let mut response = Response::new(final_status(status));
    if !body.is_empty() {
        response.headers.append("content-type", b"text/plain");
        response.body = Body::from_bytes(Bytes::copy_from_slice(body));
    }
    response
}

/// Returns a status that can end a request.
pub(crate) fn final_status(status: u16) -> StatusCode {
    StatusCode::from_u16(status).ok().filter(|_| status >= 200).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}

/// gRPC's "HTTP to gRPC Status Code Mapping".
fn to_grpc(status: u16) -> u8 {
    match status {
        400 => 13,
        401 => 16,
        403 => 7,
        404 => 12,
        429 | 502..=504 => 14,
        _ => 2,
    }
}
