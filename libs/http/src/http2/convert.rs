//! Translates heads between HTTP/2 and the messages of this crate.

use http::{HeaderValue, Method, Request, Response as MapResponse, StatusCode, Uri, header, uri};

use super::header_map;
use crate::{Headers, RequestHead, Response, Target, Version, headers::is_named};

/// Returns the head of a received request.
pub(super) fn request_head<B>(request: &Request<B>) -> RequestHead {
    let uri = request.uri();
    let mut headers = Headers::with_capacity(request.headers().len());
    // The authority has the place and the meaning of the field `Host` (RFC 9113, 8.3.1).
    if let Some(authority) = uri.authority() {
        headers.append("host", authority.as_str().as_bytes());
    }
    for (name, value) in request.headers() {
        if *name != header::COOKIE && (*name != header::HOST || uri.authority().is_none()) {
            headers.append(name.as_str(), value.as_bytes());
        }
    }
    // HTTP/2 may divide the cookies, which other versions have in one field (RFC 9113, 8.2.3).
    let cookies: Vec<_> = request.headers().get_all(header::COOKIE).iter().map(HeaderValue::as_bytes).collect();
    if !cookies.is_empty() {
        headers.append("cookie", &cookies.join(&b"; "[..]));
    }
    let target = match (request.method(), uri.authority()) {
        (&Method::CONNECT, Some(authority)) => Target::new(authority.as_str().as_bytes()),
        _ => Target::new(uri.path_and_query().map_or("/", uri::PathAndQuery::as_str).as_bytes()),
    };
    RequestHead {
        method: request.method().clone(),
        target,
        version: Version::Http2,
        scheme: uri.scheme().cloned(),
        headers,
        is_upgrade: false,
    }
}

/// Returns a request with these additional fields for HTTP/2. `None`: its target has bytes that the crate `http` does not
/// take, or it asks to switch protocols.
pub(super) fn to_request(head: &RequestHead, additional: &[(&str, &[u8])]) -> Option<Request<()>> {
    if head.is_upgrade {
        return None;
    }
    let mut parts = uri::Parts::default();
    if head.method == Method::CONNECT {
        parts.authority = Some(uri::Authority::try_from(head.target.as_bytes()).ok()?);
    } else {
        parts.path_and_query = Some(to_path(head)?);
        parts.authority = to_authority(head);
    }
    let mut request = Request::new(());
    let has_authority = parts.authority.is_some();
    if has_authority {
        if head.method != Method::CONNECT {
            parts.scheme = Some(head.scheme.clone().unwrap_or(uri::Scheme::HTTP));
        }
        *request.version_mut() = http::Version::HTTP_2;
    }
    // Without an authority, h2 takes the request only as one of HTTP/1.1, and sends the field `host` as it is.
    *request.method_mut() = head.method.clone();
    *request.uri_mut() = Uri::from_parts(parts).ok()?;
    let own = head.headers.iter().filter(|(name, _)| !(has_authority && is_named(name, "host")));
    let additional = additional.iter().map(|(name, value)| (name.as_bytes(), *value));
    *request.headers_mut() = header_map::to_map(own.chain(additional));
    Some(request)
}

/// Returns true if a request can travel over HTTP/2 as it is.
#[must_use]
pub fn can_carry(head: &RequestHead) -> bool {
    !head.may_switch() && to_path(head).is_some()
}

/// Returns the field `Host` as an authority. `None`: it is missing or doubled, or it is none.
fn to_authority(head: &RequestHead) -> Option<uri::Authority> {
    let mut hosts = head.headers.values_of("host");
    uri::Authority::try_from(hosts.next()?).ok().filter(|_| hosts.next().is_none())
}

/// Returns the path for HTTP/2. `None`: the target is no path, or it has bytes that the crate `http` does not take.
fn to_path(head: &RequestHead) -> Option<uri::PathAndQuery> {
    let target = head.target.as_bytes();
    // A fragment would be cut off.
    let is_path = head.target.authority().is_none() && !target.contains(&b'#');
    is_path.then(|| uri::PathAndQuery::try_from(target).ok()).flatten()
}

/// Returns the head of a response for HTTP/2.
pub(super) fn to_response(status: StatusCode, headers: &Headers) -> MapResponse<()> {
    let mut response = MapResponse::new(());
    *response.status_mut() = status;
    *response.version_mut() = http::Version::HTTP_2;
    *response.headers_mut() = header_map::to_map(headers.iter());
    response
}

/// Returns a received response without its body.
pub(super) fn response<B>(received: &MapResponse<B>) -> Response {
    Response { headers: header_map::from_map(received.headers()), ..Response::new(received.status()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_carried(target: &[u8]) -> bool {
        let target = Target::new(target);
        let headers = Headers::new();
        let version = Version::Http11;
        can_carry(&RequestHead { method: Method::GET, target, version, scheme: None, headers, is_upgrade: false })
    }

    #[test]
    fn the_host_becomes_the_authority_and_the_other_fields_keep_their_order() {
        let mut headers = Headers::new();
        for name in ["Host", "first", "second"] {
            headers.append(name, b"shop");
        }
        let target = Target::new(b"/");
        let version = Version::Http11;
        let head = RequestHead { method: Method::GET, target, version, scheme: None, headers, is_upgrade: false };
        let request = to_request(&head, &[("third", b"1")]).unwrap();
        assert_eq!(request.uri(), "http://shop/");
        assert_eq!(Vec::from_iter(request.headers().keys()), ["first", "second", "third"]);
    }

    /// `h2` reads `:path` with the same parser. The HTTP reference lists these limits, so it changes with this test.
    #[test]
    fn a_target_may_have_all_but_three_characters_in_its_path_and_three_in_its_query() {
        let refused = |start: &[u8]| -> String {
            (b'!'..=b'~').filter(|byte| !is_carried(&[start, &[*byte]].concat())).map(char::from).collect()
        };
        assert_eq!(refused(b"/a"), "#<>`");
        assert_eq!(refused(b"/a?b"), "\"#<>");
        assert!(is_carried("/caf\u{e9}?caf\u{e9}".as_bytes()));
        assert!(!is_carried(b"/caf\xe9") && !is_carried(b"/?caf\xe9"));
        assert!(is_carried(&[b'/'; 65_534]) && !is_carried(&[b'/'; 65_535]));
    }
}
