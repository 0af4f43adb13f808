//! The requests to a collector and its responses (OTLP specification, "OTLP/gRPC" and "OTLP/HTTP").

use std::rc::Rc;

use bytes::Bytes;
use isthmus_core::telemetry::provider::{Collector, Protocol};
use isthmus_http::{Body, Exchange, Headers, Method, Request, RequestHead, Response, Target, Version, body::Frame};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceResponse;
use prost::Message;

/// Bytes of a response that are read.
const MAX_RESPONSE: usize = 64 << 10;
/// Bytes before a gRPC message: its flags and its length.
const GRPC_PREFIX: usize = 5;

/// Why a collector did not take a batch.
pub(super) struct Failure {
    pub(super) reason: String,
    pub(super) is_temporary: bool,
}

impl From<String> for Failure {
    /// Takes the reason why there is no response.
    fn from(reason: String) -> Self {
        Self { reason, is_temporary: true }
    }
}

/// Returns the body for the entries of a batch.
pub(super) fn body(protocol: Protocol, entries: Vec<u8>) -> Bytes {
    match protocol {
        Protocol::OtlpHttp => entries.into(),
        Protocol::OtlpGrpc => [&[0][..], &(entries.len() as u32).to_be_bytes(), &entries].concat().into(),
        Protocol::Zipkin => [b"[", entries.get(1..).unwrap_or_default(), b"]"].concat().into(),
    }
}

pub(super) fn request(collector: &Collector, body: &Bytes) -> Request {
    let Collector { host, port, .. } = collector;
    let (version, content_type) = match collector.protocol {
        Protocol::OtlpGrpc => (Version::Http2, "application/grpc"),
        Protocol::OtlpHttp => (Version::Http11, "application/x-protobuf"),
        Protocol::Zipkin => (Version::Http11, "application/json"),
    };
    let mut headers = Headers::new();
    let authority = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
    headers.append("host", authority.as_bytes());
    for header in &collector.headers {
        let variable = header.env_name.as_ref().and_then(|name| std::env::var(name).ok());
        headers.set(&header.name, variable.as_ref().unwrap_or(&header.value).replace(char::is_control, "").as_bytes());
    }
    headers.set("content-type", content_type.as_bytes());
    headers.set("content-length", body.len().to_string().as_bytes());
    if version == Version::Http2 {
        headers.set("te", b"trailers");
    }
    // Otherwise the sidecar of a collector would report spans about reports of spans.
    headers.set("b3", b"0");
    let target = Target::new(collector.path.as_bytes());
    let head = RequestHead { method: Method::POST, target, version, scheme: None, headers, is_upgrade: false };
    Request { head: Rc::new(head), body: Body::from_bytes(body.clone()), exchange: Exchange::default() }
}

/// Reads a response. Returns the number of entries that the collector rejected.
pub(super) async fn read_response(protocol: Protocol, response: Response) -> Result<u64, Failure> {
    let Response { status, headers: mut fields, mut body, .. } = response;
    if !status.is_success() {
        let is_temporary = matches!(status.as_u16(), 429 | 502..=504);
        return Err(Failure { reason: format!("it responds with {status}"), is_temporary });
    }
    let mut bytes = vec![];
    while bytes.len() < MAX_RESPONSE
        && let Some(frame) = std::future::poll_fn(|context| body.poll_frame(context)).await
    {
        match frame.map_err(|error| error.to_string())? {
            Frame::Data(data) => bytes.extend_from_slice(&data),
            Frame::Trailers(trailers) => fields = trailers,
        }
    }
    let message = match (protocol, fields.text_of("grpc-status")) {
        (Protocol::Zipkin, _) => return Ok(0),
        (Protocol::OtlpHttp, _) => &bytes,
        (Protocol::OtlpGrpc, "0") => bytes.get(GRPC_PREFIX..).unwrap_or_default(),
        (Protocol::OtlpGrpc, status) => {
            let reason = format!("it responds with gRPC status {status:.8} {:.200}", fields.text_of("grpc-message"));
            return Err(Failure { reason, is_temporary: ["1", "4", "10", "11", "14", "15"].contains(&status) });
        }
    };
    // The response for logs has the same fields.
    let partial = ExportTraceServiceResponse::decode(message).ok().and_then(|response| response.partial_success);
    Ok(partial.map_or(0, |partial| partial.rejected_spans.try_into().unwrap_or_default()))
}
