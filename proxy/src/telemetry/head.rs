//! The head of a request for access log and labels. It is the head of the request itself, so nothing is copied for a log
//! that may be off.

use std::{borrow::Cow, rc::Rc};

use isthmus_http::{Headers, RequestHead};

/// The recorded parts of a request's head.
#[derive(Clone)]
pub(crate) struct Head(Rc<RequestHead>);

impl Head {
    pub(crate) fn new(head: &Rc<RequestHead>) -> Self {
        Self(Rc::clone(head))
    }

    pub(crate) fn method(&self) -> &str {
        self.0.method.as_str()
    }

    /// Returns the path with its query.
    pub(crate) fn path(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(self.0.target.path_and_query())
    }

    pub(crate) fn version(&self) -> &'static str {
        self.0.version.as_str()
    }

    /// Returns the authority of the request target, or else the `Host` header.
    pub(crate) fn authority(&self) -> &str {
        authority(&self.0)
    }

    pub(crate) fn scheme(&self) -> &str {
        self.0.scheme.as_ref().map_or("http", |scheme| scheme.as_str())
    }

    pub(crate) fn headers(&self) -> &Headers {
        &self.0.headers
    }
}

/// Returns the authority of the request target, or else the `Host` header.
pub(crate) fn authority(head: &RequestHead) -> &str {
    head.target.authority().unwrap_or_else(|| head.headers.text_of("host"))
}

/// Returns the value of the label `request_protocol`. The content type tells gRPC from other HTTP.
pub(crate) fn protocol(headers: &Headers) -> &'static str {
    if is_grpc(headers) { "grpc" } else { "http" }
}

/// Returns true if the content type of a message is that of gRPC.
pub(crate) fn is_grpc(headers: &Headers) -> bool {
    let content_type = headers.text_of("content-type");
    content_type.strip_prefix("application/grpc").is_some_and(|rest| rest.is_empty() || rest.starts_with(['+', ';']))
}

/// Returns the announced length of the body, or 0.
pub(crate) fn content_length(headers: &Headers) -> u64 {
    headers.text_of("content-length").parse().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use isthmus_http::{Method, Target, Version};

    use super::*;

    #[test]
    fn the_authority_comes_from_the_target_and_else_from_the_host_header() {
        let head = |target: &str| {
            let mut headers = Headers::new();
            headers.append("host", b"said:80");
            let (method, target) = (Method::GET, Target::new(target.as_bytes()));
            Head::new(&Rc::new(RequestHead {
                method,
                target,
                version: Version::Http11,
                scheme: None,
                headers,
                is_upgrade: false,
            }))
        };
        assert_eq!(head("http://meant:81/a?b=c").authority(), "meant:81");
        assert_eq!(head("http://meant:81/a?b=c").path(), "/a?b=c");
        assert_eq!(head("/a").authority(), "said:80");
    }

    #[test]
    fn grpc_web_is_not_grpc() {
        let protocol_of = |content_type: &str| {
            let mut headers = Headers::new();
            headers.append("Content-Type", content_type.as_bytes());
            protocol(&headers)
        };
        assert_eq!(
            ["application/grpc", "application/grpc+proto", "application/grpc-web"].map(protocol_of),
            ["grpc", "grpc", "http"]
        );
    }
}
