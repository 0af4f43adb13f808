//! Why a message does not go on behind a script, and the response that the client gets then.

use bytes::Bytes;
use isthmus_http::{Body, Headers, Method, RequestHead, Response, StatusCode, memory};

use super::head::fit_framing;
use crate::{protocol::local_reply::local_reply, telemetry::head::is_grpc};

const FAILED_DETAILS: &str = "lua_failed";

pub(super) enum Ending {
    /// The script has called `respond`.
    Answered(StatusCode, Headers, Bytes),
    /// The proxy answers, with these details for the access log.
    Refused(StatusCode, &'static str),
}

/// A response in place of the next hop's.
pub(crate) struct Reply {
    pub(crate) response: Response,
    /// `%RESPONSE_CODE_DETAILS%`.
    pub(crate) details: &'static str,
}

impl Reply {
    /// Returns true if the script has failed, as opposed to having answered.
    pub(crate) fn is_failure(&self) -> bool {
        self.details == FAILED_DETAILS
    }
}

impl Ending {
    pub(super) const FAILED: Self = Self::Refused(StatusCode::INTERNAL_SERVER_ERROR, FAILED_DETAILS);

    pub(super) fn into_reply(self, request: &RequestHead) -> Reply {
        match self {
            Self::Answered(status, headers, body) => {
                Reply { response: answer(request, status, &headers, body), details: "lua_response" }
            }
            // The reason is in the proxy's log. The client may be outside the mesh, and learns nothing of the script.
            Self::Refused(status, details) => {
                let text = status.canonical_reason().unwrap_or_default();
                Reply { response: local_reply(request, status.as_u16(), None, text.as_bytes()), details }
            }
        }
    }
}

fn answer(request: &RequestHead, status: StatusCode, headers: &Headers, body: Bytes) -> Response {
    let is_grpc = is_grpc(&request.headers);
    let mut response = if is_grpc {
        local_reply(request, status.as_u16(), None, &body)
    } else {
        let mut response = Response::new(status);
        if !body.is_empty() {
            response.headers.append("content-type", b"text/plain");
        }
        if request.method == Method::HEAD {
            response.headers.append("content-length", body.len().to_string().as_bytes());
        }
        Response { body: Body::from_bytes(memory::charged(body)), ..response }
    };
    // A client of gRPC reads no other content type.
    let own = || headers.iter().filter(|(name, _)| !is_grpc || *name != b"content-type");
    response.headers.retain(|name, _| !own().any(|(own, _)| own == name));
    own().for_each(|(name, value)| response.headers.append_bytes(name, value));
    fit_framing(&mut response, &request.method);
    response
}
