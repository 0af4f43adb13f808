//! Compresses responses with gzip.

use std::io::{self, Write};

use axum::{
    body::{Bytes, HttpBody},
    extract::Request,
    http::{
        HeaderMap, HeaderValue,
        header::{CONTENT_ENCODING, CONTENT_LENGTH},
    },
    middleware::Next,
    response::Response,
};
use flate2::{Compression, write::GzEncoder};

use super::{guard::header, refusal::Refusal};

/// Smaller answers fit into a packet as they are.
const MIN_SIZE: u64 = 1400;

pub(super) fn accepts_gzip(headers: &HeaderMap) -> bool {
    header(headers, "accept-encoding").unwrap_or_default().split(',').any(|entry| {
        let (name, weight) = entry.split_once(';').unwrap_or((entry, ""));
        name.trim().eq_ignore_ascii_case("gzip") && weight.trim().trim_start_matches(['q', 'Q', '=']).parse() != Ok(0.0)
    })
}

pub(super) fn gzip(bytes: &[u8], level: Compression) -> io::Result<Bytes> {
    let mut encoder = GzEncoder::new(vec![], level);
    encoder.write_all(bytes)?;
    encoder.finish().map(Bytes::from)
}

/// Compresses complete answers, on a thread of their own. Streams pass unchanged.
pub(super) async fn compress_json(request: Request, next: Next) -> Result<Response, Refusal> {
    let is_accepted = accepts_gzip(request.headers());
    let response = next.run(request).await;
    if !is_accepted || response.body().size_hint().exact().is_none_or(|size| size < MIN_SIZE) {
        return Ok(response);
    }
    let (mut head, body) = response.into_parts();
    let json = axum::body::to_bytes(body, usize::MAX).await.map_err(Refusal::unavailable)?;
    let compressed = tokio::task::spawn_blocking(move || gzip(&json, Compression::fast())).await;
    let compressed = compressed.map_err(Refusal::unavailable)?.map_err(Refusal::unavailable)?;
    head.headers.remove(CONTENT_LENGTH);
    head.headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    Ok(Response::from_parts(head, compressed.into()))
}
