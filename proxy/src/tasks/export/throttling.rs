//! How long a collector asks its clients to wait (OTLP specification, "OTLP/gRPC Throttling" and "OTLP/HTTP Throttling").

use std::time::{Duration, SystemTime};

use base64::{Engine as _, engine::general_purpose::STANDARD_NO_PAD};
use isthmus_http::Headers;
use prost::Message;

/// The longest wait. A wrong answer must not silence a sidecar for good.
const MAX_DELAY: Duration = Duration::from_secs(300);

/// `google.rpc.Status`.
#[derive(Message)]
struct Status {
    #[prost(message, repeated, tag = "3")]
    details: Vec<prost_types::Any>,
}

/// `google.rpc.RetryInfo`.
#[derive(Message)]
struct RetryInfo {
    #[prost(message, optional, tag = "1")]
    retry_delay: Option<prost_types::Duration>,
}

/// Reads `Retry-After`, which has seconds or a date (RFC 9110, 10.2.3).
pub(super) fn retry_after(headers: &Headers, now: SystemTime) -> Option<Duration> {
    let text = headers.text_of("retry-after");
    let delay = match text.parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        // A date in the past asks for no wait.
        Err(_) => httpdate::parse_http_date(text).ok()?.duration_since(now).unwrap_or_default(),
    };
    Some(delay.min(MAX_DELAY))
}

/// Reads the `RetryInfo` among the details of a gRPC status.
pub(super) fn retry_info(trailers: &Headers) -> Option<Duration> {
    // gRPC allows base64 with and without padding.
    let bytes = STANDARD_NO_PAD.decode(trailers.text_of("grpc-status-details-bin").trim_end_matches('=')).ok()?;
    let details = Status::decode(bytes.as_slice()).ok()?.details;
    let detail = details.iter().find(|detail| detail.type_url.ends_with("/google.rpc.RetryInfo"))?;
    let delay = RetryInfo::decode(detail.value.as_slice()).ok()?.retry_delay.unwrap_or_default();
    Some(Duration::try_from(delay).unwrap_or_default().min(MAX_DELAY))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_has_seconds_or_a_date_and_a_limit() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(60);
        for (text, seconds) in [
            ("10", Some(10)),
            ("18446744073709551615", Some(300)),
            ("Thu, 01 Jan 1970 00:01:30 GMT", Some(30)),
            ("Thu, 01 Jan 1970 00:00:30 GMT", Some(0)),
            ("soon", None),
        ] {
            let mut headers = Headers::new();
            headers.append("Retry-After", text.as_bytes());
            assert_eq!(retry_after(&headers, now), seconds.map(Duration::from_secs), "{text}");
        }
    }
}
