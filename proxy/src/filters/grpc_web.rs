//! Translates calls in gRPC-Web, which browsers make, to gRPC (grpc/grpc, `doc/PROTOCOL-WEB.md`).
//!
//! gRPC-Web differs in three points: it may travel over HTTP/1.1, its trailers are the last message of the body, and its
//! text format has the body in base64. The request is translated after the security checks, and the response after its
//! record, so that routes, retries and telemetry see a gRPC call.

mod request;
mod response;
#[cfg(test)]
mod tests;

use std::{cell::Cell, rc::Rc};

use isthmus_http::{Body, Headers, Request, RequestHead, Response, Version, http2};
use isthmus_mesh::request::response_flag::ResponseFlag;

use crate::{
    protocol::{
        headers::set_authority,
        response::{Measurement, count_request, text_error},
    },
    telemetry::{Record, head::is_grpc},
    worker::Worker,
};

const GRPC: &str = "application/grpc";
const BINARY: &str = "application/grpc-web";
const TEXT: &str = "application/grpc-web-text";
/// The format of messages if a content type names none.
const PROTO: &str = "+proto";

/// A content type of gRPC-Web.
struct ContentType {
    is_text: bool,
    /// The format of the messages, such as `+json`.
    format: String,
}

impl ContentType {
    fn parse(written: &str) -> Option<Self> {
        let name = written.split(';').next()?.trim().to_ascii_lowercase();
        let (base, format) = name.split_at(name.find('+').unwrap_or(name.len()));
        let format = if format.is_empty() { PROTO } else { format };
        [BINARY, TEXT].contains(&base).then(|| Self { is_text: base == TEXT, format: format.into() })
    }
}

/// A call whose request has been translated.
pub(crate) struct Translation {
    /// What the client gets.
    response_type: ContentType,
    /// Set when the body of the request turns out to be no base64.
    is_invalid: Rc<Cell<bool>>,
}

impl Translation {
    /// Translates a request if it is a call in gRPC-Web, and records it as a gRPC call. The record keeps the head as the
    /// client has sent it.
    pub(crate) fn begin(
        worker: &Worker,
        request: &mut Request,
        record: &mut Record,
        measurement: &mut Measurement,
    ) -> Option<Box<Self>> {
        let translation = Self::of_request(request)?;
        record.protocol = "grpc";
        let body = std::mem::replace(&mut request.body, Body::empty());
        (request.body, measurement.received) = count_request(worker, record.reporter, body, record.protocol);
        Some(Box::new(translation))
    }

    fn of_request(request: &mut Request) -> Option<Self> {
        let request_type = ContentType::parse(request.head.headers.text_of("content-type"))?;
        let mut head = over_http2(&request.head)?;
        let headers = &mut head.headers;
        // Some servers know gRPC only without the format that is the default.
        let format = if request_type.format == PROTO { "" } else { &request_type.format };
        headers.set("content-type", [GRPC, format].concat().as_bytes());
        headers.set("te", b"trailers");
        headers.remove("content-length");
        // gRPC servers send no `100 Continue`.
        if headers.text_of("expect").eq_ignore_ascii_case("100-continue") {
            headers.remove("expect");
            request.exchange.send_continue();
        }
        let is_invalid = Rc::default();
        if request_type.is_text {
            let text = std::mem::replace(&mut request.body, Body::empty());
            request.body = request::decode(text, Rc::clone(&is_invalid));
        }
        let response_type = ContentType { is_text: accepts_text(headers), ..request_type };
        request.head = Rc::new(head);
        Some(Self { response_type, is_invalid })
    }

    /// Replaces the error of a call that has failed because its request is no base64.
    pub(crate) fn refuse_if_invalid(&self, response: &mut Response, record: &mut Record) {
        if self.is_invalid.get() && !response.body.is_stream() {
            let flag = ResponseFlag::DownstreamProtocolError;
            *response = text_error(flag, format!("the request is refused: {} ({})", request::INVALID, flag.as_str()));
            record.flag = Some(flag);
            record.code = response.status.as_u16();
            record.details.failure = Some(request::INVALID.into());
        }
    }

    /// Translates the response. One that is not of gRPC stays as it is, and the client goes by its HTTP status.
    pub(crate) fn finish(&self, mut response: Response) -> Response {
        if !is_grpc(&response.headers) {
            return response;
        }
        let ContentType { is_text, format } = &self.response_type;
        response.headers.set("content-type", [if *is_text { TEXT } else { BINARY }, format].concat().as_bytes());
        response.headers.remove("content-length");
        response.headers.remove("trailer");
        Response { body: response::encode(response.body, *is_text), ..response }
    }
}

/// Returns a head that travels over HTTP/2. `None`: HTTP/2 cannot carry it, so it is no call of a gRPC method.
fn over_http2(head: &RequestHead) -> Option<RequestHead> {
    let mut translated = RequestHead { version: Version::Http2, ..head.clone() };
    if let Some(authority) = head.target.authority() {
        set_authority(&mut translated, authority);
    }
    http2::can_carry(&translated).then_some(translated)
}

/// As in Envoy, `Accept` alone decides on the format of the response.
fn accepts_text(headers: &Headers) -> bool {
    headers.text_of("accept").split(',').find_map(ContentType::parse).is_some_and(|accepted| accepted.is_text)
}
