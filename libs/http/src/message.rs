//! Requests and responses, whichever version of HTTP carries them.

use std::rc::Rc;

use http::{Method, StatusCode, uri::Scheme};

use crate::{Body, Exchange, Headers, Reset};

/// The version that a message came by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    /// HTTP/1.0.
    Http10,
    /// HTTP/1.1.
    Http11,
    /// HTTP/2.
    Http2,
}

impl Version {
    /// Returns the name as logs have it.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Http10 => "HTTP/1.0",
            Self::Http11 => "HTTP/1.1",
            Self::Http2 => "HTTP/2",
        }
    }
}

/// The target of a request, byte by byte as the client sent it (RFC 9112, 3.2): a path with its query, `*`, a whole URL,
/// or `host:port` after CONNECT.
#[derive(Clone, PartialEq, Eq)]
pub struct Target(Box<[u8]>);

impl Target {
    /// Returns a target of these bytes. They have no space and no control character.
    #[must_use]
    pub fn new(bytes: &[u8]) -> Self {
        Self(bytes.into())
    }

    /// Returns the bytes.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns the authority and the rest of a whole URL. `None`: it is no URL.
    fn split_url(&self) -> Option<(&[u8], &[u8])> {
        if self.0.first() == Some(&b'/') {
            return None;
        }
        let scheme = self.0.windows(3).position(|window| window == b"://")?;
        let rest = self.0.get(scheme + 3..)?;
        let end = rest.iter().position(|byte| matches!(byte, b'/' | b'?' | b'#')).unwrap_or(rest.len());
        Some(rest.split_at(end))
    }

    /// Returns the authority of a whole URL, without user information.
    #[must_use]
    pub fn authority(&self) -> Option<&str> {
        let (authority, _) = self.split_url()?;
        let text = str::from_utf8(authority).ok()?;
        Some(text.rsplit_once('@').map_or(text, |(_, host)| host))
    }

    /// Returns the path with its query.
    #[must_use]
    pub fn path_and_query(&self) -> &[u8] {
        match self.split_url() {
            Some((_, [])) => b"/",
            Some((_, path)) => path,
            None => &self.0,
        }
    }
}

impl std::fmt::Debug for Target {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{:?}", String::from_utf8_lossy(&self.0))
    }
}

/// The head of a request. Fields that belong to the client's connection are removed.
#[derive(Clone, Debug)]
pub struct RequestHead {
    /// The method.
    pub method: Method,
    /// The target. HTTP/2 requests have the path, and the authority as the field `host`.
    pub target: Target,
    /// The version that the client spoke.
    pub version: Version,
    /// The scheme that an HTTP/2 client named.
    pub scheme: Option<Scheme>,
    /// The fields.
    pub headers: Headers,
    /// True if the client asks to switch to the protocols of the field `upgrade` (RFC 9110, 7.8).
    pub is_upgrade: bool,
}

impl RequestHead {
    /// Returns true if the connection may carry another protocol after the response: the client asks for an upgrade or,
    /// with CONNECT, for a tunnel.
    #[must_use]
    pub fn may_switch(&self) -> bool {
        self.is_upgrade || self.method == Method::CONNECT
    }
}

/// A request.
pub struct Request {
    /// The head, which logs and retries share.
    pub head: Rc<RequestHead>,
    /// The body. If the server switches protocols, it goes on with the bytes of the client.
    pub body: Body,
    /// What else passes between the client and the next hop.
    pub exchange: Exchange,
}

/// A response.
pub struct Response {
    /// The status.
    pub status: StatusCode,
    /// The reason phrase of an HTTP/1.1 server. `None`: the usual one.
    pub reason: Option<Box<[u8]>>,
    /// The fields, without those that belong to the server's connection.
    pub headers: Headers,
    /// The body. If the server switched protocols, it has the bytes of the server.
    pub body: Body,
    /// True if the client should not use its connection again, because the server closed its own while the client was
    /// still sending.
    pub is_last: bool,
    /// The server reset the stream of the request. An HTTP/2 client gets the same, and others get this response.
    pub reset: Option<Reset>,
}

impl Response {
    /// Returns a response without a body.
    #[must_use]
    pub fn new(status: StatusCode) -> Self {
        Self { status, reason: None, headers: Headers::new(), body: Body::empty(), is_last: false, reset: None }
    }

    /// Returns true if a response with this status to this method switches protocols.
    #[must_use]
    pub fn switches(status: StatusCode, method: &Method) -> bool {
        status == StatusCode::SWITCHING_PROTOCOLS || method == Method::CONNECT && status.is_success()
    }

    /// Returns true if a response with this status to this method has no body, whatever its fields say (RFC 9112, 6.3).
    #[must_use]
    pub(crate) fn is_bodiless(status: StatusCode, method: &Method) -> bool {
        method == Method::HEAD
            || status.is_informational()
            || status == StatusCode::NO_CONTENT
            || status == StatusCode::NOT_MODIFIED
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_keeps_its_bytes_and_tells_its_authority_only_if_it_is_a_url() {
        let parts = |text: &str| {
            let target = Target::new(text.as_bytes());
            let path = String::from_utf8_lossy(target.path_and_query()).into_owned();
            (target.authority().map(ToOwned::to_owned), path)
        };
        let some = |authority: &str, path: &str| (Some(authority.to_owned()), path.to_owned());
        assert_eq!(parts("/a?to=http://b/c"), (None, "/a?to=http://b/c".into()));
        assert_eq!(parts("http://a:80/b?\"<>"), some("a:80", "/b?\"<>"));
        assert_eq!(parts("http://user:secret@a"), some("a", "/"));
        assert_eq!(parts("*"), (None, "*".into()));
        assert_eq!(parts("files.example:443"), (None, "files.example:443".into()));
    }
}
