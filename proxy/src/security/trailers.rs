//! Some servers merge the trailers of a request into its headers. The checks have seen only the head, so a field that they
//! rely on or vouch for must not arrive behind the body.

use std::task::{Context, Poll};

use isthmus_http::{
    Body, Headers,
    body::{Frame, Polled, Stream},
    headers::is_spelling,
};
use isthmus_mesh::request::ingress::ForwardedClient;

use super::{arrival::Arrival, checks::Passed};
use crate::protocol::mesh_headers;

/// The beginnings of the names of the fields in which proxies describe a request and its client.
const PROXY_PREFIXES: [&str; 3] = ["x-forwarded-", "x-envoy-", mesh_headers::PREFIX];

/// Removes those fields. A sidecar without policies leaves the trailers of the mesh's own workloads as they are.
pub(super) fn remove_unchecked(trailers: &mut Headers, arrival: &Arrival, passed: &Passed) {
    let policies = &passed.policies;
    if policies.passes_all() && arrival.original_client == ForwardedClient::Peer {
        return;
    }
    trailers.retain(|bytes, _| {
        let name = String::from_utf8_lossy(bytes);
        let has_prefix = |prefix: &&str| bytes.get(..prefix.len()).is_some_and(|start| is_spelling(start, prefix));
        let is_protected = name.eq_ignore_ascii_case("host")
            || PROXY_PREFIXES.iter().any(has_prefix)
            || is_among(bytes, &passed.decided_headers)
            || policies.engines().any(|engine| engine.tests_header(&name))
            || policies.authenticators().any(|rules| rules.vouches_for(&name));
        !is_protected
    });
}

/// Returns a body whose trailers lack the fields with these names, in every spelling.
pub(crate) fn without_fields(body: Body, names: Vec<String>) -> Body {
    if names.is_empty() {
        return body;
    }
    body.map_stream(|stream| Box::new(WithoutFields { stream, names }))
}

fn is_among(name: &[u8], names: &[String]) -> bool {
    names.iter().any(|own| is_spelling(name, &own.replace(|one: char| !one.is_ascii_alphanumeric(), "-")))
}

struct WithoutFields {
    stream: Box<dyn Stream>,
    names: Vec<String>,
}

impl Stream for WithoutFields {
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Polled {
        let mut polled = self.stream.poll_frame(context);
        if let Poll::Ready(Some(Ok(Frame::Trailers(fields)))) = &mut polled {
            fields.retain(|name, _| !is_among(name, &self.names));
        }
        polled
    }

    fn is_ended(&self) -> bool {
        self.stream.is_ended()
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use isthmus_http::body::Length;

    use super::*;

    struct OnlyTrailers(Option<Headers>);

    impl Stream for OnlyTrailers {
        fn poll_frame(&mut self, _: &mut Context<'_>) -> Polled {
            Poll::Ready(self.0.take().map(|fields| Ok(Frame::Trailers(fields))))
        }
    }

    #[test]
    fn a_field_that_an_authorizer_has_decided_leaves_the_trailers_in_every_spelling() {
        let mut fields = Headers::new();
        for name in ["x-user", "X_User", "x-checksum"] {
            fields.append(name, b"1");
        }
        let body = Body::from_stream(Length::Unknown, Box::new(OnlyTrailers(Some(fields))));
        let mut body = without_fields(body, vec!["x-user".into()]);
        let polled = body.poll_frame(&mut Context::from_waker(Waker::noop()));
        let Poll::Ready(Some(Ok(Frame::Trailers(left)))) = polled else { panic!("the trailers are lost") };
        assert!(left.len() == 1 && left.contains("x-checksum"));
    }
}
