//! Keeps other sites in the user's browser from reading the dashboard and from acting through it, and limits bodies.

use std::time::Duration;

use axum::{
    body::{Body, Bytes},
    extract::Request,
    http::{HeaderMap, HeaderValue, StatusCode},
    middleware::Next,
    response::Response,
};
use isthmus_base::host_header::foreign_host;

use super::refusal::Refusal;

/// The largest body of a request, in bytes, and the time in which it has to arrive.
const MAX_BODY: usize = 8 << 10;
const BODY_TIMEOUT: Duration = Duration::from_secs(5);

/// The headers of every response, unless it has its own.
const POLICY: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
         form-action 'none'; frame-ancestors 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cache-control", "no-store"),
    ("vary", "accept-encoding"),
];

/// Adds the content security policy and its companions to a response.
pub async fn add_policy(mut response: Response) -> Response {
    for (name, value) in POLICY {
        response.headers_mut().entry(name).or_insert(HeaderValue::from_static(value));
    }
    response
}

/// Returns a header if it is text.
pub fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

/// Guards a port on loopback against DNS rebinding.
///
/// # Errors
/// Refuses a request whose host is a name other than `localhost`.
pub async fn refuse_host_names(request: Request, next: Next) -> Result<Response, Refusal> {
    if let Some(host) = foreign_host(request.uri(), request.headers()) {
        let error =
            format!("the Host of this request is {host}, and this port answers to addresses and localhost only");
        return Err(Refusal::forbidden(error).remedy("use the address that `isthmus dashboard` prints"));
    }
    Ok(next.run(request).await)
}

/// Guards against cross-site request forgery.
///
/// # Errors
/// Refuses an action that comes from another origin, or that a form could have sent.
pub async fn refuse_other_sites(request: Request, next: Next) -> Result<Response, Refusal> {
    if !request.method().is_safe() {
        if !is_same_origin(&request) {
            return Err(Refusal::forbidden("another site has sent this action").remedy("use the dashboard itself"));
        }
        let media_type = header(request.headers(), "content-type").and_then(|value| value.split(';').next());
        if !media_type.is_some_and(|media_type| media_type.trim().eq_ignore_ascii_case("application/json")) {
            return Err(Refusal::new(
                StatusCode::UNSUPPORTED_MEDIA_TYPE,
                "an action needs Content-Type: application/json",
            ));
        }
    }
    Ok(next.run(request).await)
}

/// Browsers send `Sec-Fetch-Site` to secure origins, and `Origin` to all. Other programs send neither.
fn is_same_origin(request: &Request) -> bool {
    let headers = request.headers();
    let host = request.uri().authority().map(|authority| authority.as_str()).or_else(|| header(headers, "host"));
    match (header(headers, "sec-fetch-site"), header(headers, "origin")) {
        (Some(site), _) => site == "same-origin",
        (None, Some(origin)) => origin.split_once("://").is_some_and(|(_, authority)| Some(authority) == host),
        (None, None) => true,
    }
}

/// Reads the body of a request.
///
/// # Errors
/// Refuses one that is too large or too slow.
pub async fn read_body(body: Body) -> Result<Bytes, Refusal> {
    let read = tokio::time::timeout(BODY_TIMEOUT, axum::body::to_bytes(body, MAX_BODY)).await;
    read.map_err(|_| {
        Refusal::new(StatusCode::REQUEST_TIMEOUT, format!("the body did not arrive within {BODY_TIMEOUT:?}"))
    })?
    .map_err(|_| Refusal::new(StatusCode::PAYLOAD_TOO_LARGE, format!("the body may have {MAX_BODY} bytes")))
}
