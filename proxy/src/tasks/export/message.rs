//! The requests to a collector and its responses (OTLP specification, "OTLP/gRPC" and "OTLP/HTTP").

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use isthmus_http::{Headers, Request, Response};
use isthmus_mesh::telemetry::provider::{Collector, Protocol};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceResponse;
use prost::Message;

use super::throttling;
use crate::routing::callout::request::{self, GRPC, GRPC_PREFIX, grpc_message};

/// Why a collector did not take a batch.
pub(super) struct Failure {
    pub(super) reason: String,
    pub(super) is_temporary: bool,
    /// How long the collector wants no further request.
    pub(super) delay: Option<Duration>,
}

impl From<String> for Failure {
    /// Takes the reason why there is no response.
    fn from(reason: String) -> Self {
        Self { reason, is_temporary: true, delay: None }
    }
}

/// Returns the body for the entries of a batch.
pub(super) fn body(protocol: Protocol, entries: Vec<u8>) -> Bytes {
    match protocol {
        Protocol::OtlpHttp => entries.into(),
        Protocol::OtlpGrpc => grpc_message(&entries),
        Protocol::Zipkin => [b"[", entries.get(1..).unwrap_or_default(), b"]"].concat().into(),
    }
}

pub(super) fn request(collector: &Collector, body: &Bytes) -> Request {
    let content_type = match collector.protocol {
        Protocol::OtlpGrpc => GRPC,
        Protocol::OtlpHttp => "application/x-protobuf",
        Protocol::Zipkin => "application/json",
    };
    let mut headers = Headers::new();
    for header in &collector.headers {
        let variable = header.env_name.as_ref().and_then(|name| std::env::var(name).ok());
        headers.set(&header.name, variable.as_ref().unwrap_or(&header.value).replace(char::is_control, "").as_bytes());
    }
    request::post(&collector.host, collector.port, &collector.path, content_type, headers, body)
}

/// Reads a response. Returns the number of entries that the collector rejected.
pub(super) async fn read_response(protocol: Protocol, response: Response) -> Result<u64, Failure> {
    let status = response.status;
    if !status.is_success() {
        let is_temporary = matches!(status.as_u16(), 429 | 502..=504);
        let delay = throttling::retry_after(&response.headers, SystemTime::now()).filter(|_| is_temporary);
        return Err(Failure { reason: format!("it responds with {status}"), is_temporary, delay });
    }
    let (fields, bytes) = request::read(response).await?;
    let message = match (protocol, fields.text_of("grpc-status")) {
        (Protocol::Zipkin, _) => return Ok(0),
        (Protocol::OtlpHttp, _) => &bytes,
        (Protocol::OtlpGrpc, "0") => bytes.get(GRPC_PREFIX..).unwrap_or_default(),
        (Protocol::OtlpGrpc, status) => {
            let reason = format!("it responds with gRPC status {status:.8} {:.200}", fields.text_of("grpc-message"));
            let delay = throttling::retry_info(&fields);
            // RESOURCE_EXHAUSTED is temporary only if the collector says when it has recovered.
            let is_temporary = ["1", "4", "10", "11", "14", "15"].contains(&status) || status == "8" && delay.is_some();
            return Err(Failure { reason, is_temporary, delay: delay.filter(|_| is_temporary) });
        }
    };
    // The response for logs has the same fields.
    let partial = ExportTraceServiceResponse::decode(message).ok().and_then(|response| response.partial_success);
    Ok(partial.map_or(0, |partial| partial.rejected_spans.try_into().unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use isthmus_http::StatusCode;

    use super::*;

    /// A status with a `RetryInfo` of ten seconds.
    const DETAILS: &str = "CAgaMAoodHlwZS5nb29nbGVhcGlzLmNvbS9nb29nbGUucnBjLlJldHJ5SW5mbxIECgIICg==";

    #[tokio::test]
    async fn a_collector_says_whether_and_when_a_batch_may_come_again() {
        let details = ("grpc-status-details-bin", DETAILS);
        for (protocol, status, fields, is_temporary, seconds) in [
            (Protocol::OtlpHttp, 429, &[("retry-after", "10")][..], true, Some(10)),
            (Protocol::Zipkin, 503, &[], true, None),
            (Protocol::OtlpHttp, 400, &[("retry-after", "10")], false, None),
            (Protocol::OtlpGrpc, 200, &[("grpc-status", "14"), details], true, Some(10)),
            (Protocol::OtlpGrpc, 200, &[("grpc-status", "8"), details], true, Some(10)),
            (Protocol::OtlpGrpc, 200, &[("grpc-status", "8")], false, None),
            (Protocol::OtlpGrpc, 200, &[("grpc-status", "3"), details], false, None),
        ] {
            let mut response = Response::new(StatusCode::from_u16(status).unwrap());
            fields.iter().for_each(|(name, value)| response.headers.append(name, value.as_bytes()));
            let failure = read_response(protocol, response).await.unwrap_err();
            assert_eq!((failure.is_temporary, failure.delay), (is_temporary, seconds.map(Duration::from_secs)));
        }
    }
}
