//! Compresses responses as Envoy's filter `compressor` does (`docs/traffic/compression.md`).

mod body;
mod encoder;

use std::rc::Rc;

use isthmus_http::{Body, Headers, Method, Request, Response, StatusCode, body::Length};
use isthmus_mesh::{
    model::filter::{Compressor, EtagHandling},
    request::compression::{Representation, negotiate},
};

use self::encoder::Encoder;
use crate::{protocol::mesh_headers::RESPONSE_FLAGS, telemetry::head::is_grpc};

pub(super) const ACCEPT_ENCODING: &str = "accept-encoding";

/// What is kept of a request to compress its response.
pub(super) struct Compression<'a> {
    compressors: Vec<&'a Compressor>,
    accept_encoding: String,
    is_head: bool,
}

impl<'a> Compression<'a> {
    /// Notes what the client accepts. `None`: there is no compressor, or the request may become a tunnel.
    /// `accepted` is the client's `accept-encoding`, if a decompressor has changed that header.
    pub(super) fn begin(
        compressors: Vec<&'a Compressor>,
        accepted: Option<&str>,
        request: &mut Request,
    ) -> Option<Self> {
        if compressors.is_empty() || request.head.method == Method::CONNECT {
            return None;
        }
        let accept_encoding = accepted.map_or_else(|| joined(&request.head.headers, ACCEPT_ENCODING), str::to_owned);
        if compressors.iter().any(|compressor| compressor.removes_accept_encoding) {
            Rc::make_mut(&mut request.head).headers.remove(ACCEPT_ENCODING);
        }
        Some(Self { compressors, accept_encoding, is_head: request.head.method == Method::HEAD })
    }

    /// Compresses a response if it suits a compressor that the client accepts.
    pub(super) fn apply(&self, response: &mut Response) {
        if !may_transform(response) {
            return;
        }
        let representation = self.representation(response);
        let suited: Vec<_> = self.compressors.iter().copied().filter(|it| representation.suits(it)).collect();
        if suited.is_empty() {
            return;
        }
        // A cache must know that the response depends on the header, even if this client gets it unchanged.
        if !has_item(&response.headers, "vary", ACCEPT_ENCODING) && !has_item(&response.headers, "vary", "*") {
            let earlier: Vec<_> = response.headers.values_of("vary").chain([&b"Accept-Encoding"[..]]).collect();
            let vary = earlier.join(&b", "[..]);
            response.headers.set("vary", &vary);
        }
        let has_no_content = [StatusCode::NO_CONTENT, StatusCode::NOT_MODIFIED].contains(&response.status);
        // The offsets of a range count the bytes of the uncompressed content.
        let is_range = response.status == StatusCode::PARTIAL_CONTENT || response.headers.contains("content-range");
        if self.is_head || has_no_content || is_range || response.body.is_ended() {
            return;
        }
        let Some(compressor) = negotiate(&self.accept_encoding, &suited) else { return };
        // Without memory for another encoder, the client gets the response uncompressed.
        let Some(encoder) = Encoder::new(compressor.coding, compressor.level) else { return };
        describe_coding(&mut response.headers, compressor);
        response.body = body::compressed(std::mem::replace(&mut response.body, Body::empty()), encoder);
    }

    fn representation<'r>(&self, response: &'r Response) -> Representation<'r> {
        let headers = &response.headers;
        // The response to HEAD has the length only in its header, and one of this proxy only in its body.
        let of_body = match response.body.length() {
            Length::Exact(length) if !self.is_head && response.status != StatusCode::NOT_MODIFIED => Some(length),
            _ => None,
        };
        Representation {
            status: response.status.as_u16(),
            content_type: headers.text_of("content-type"),
            length: headers.text_of("content-length").parse().ok().or(of_body),
            has_etag: headers.contains("etag"),
        }
    }
}

fn may_transform(response: &Response) -> bool {
    let headers = &response.headers;
    !response.status.is_informational()
        && !headers.contains("content-encoding")
        && !has_item(headers, "cache-control", "no-transform")
        // gRPC compresses each message by itself, and its clients read no content coding.
        && !is_grpc(headers)
        // An ingress replaces the text of the mesh's errors later.
        && !headers.contains(RESPONSE_FLAGS)
}

/// Returns all lines of a header as one list.
pub(super) fn joined(headers: &Headers, name: &str) -> String {
    let values: Vec<_> = headers.values_of(name).map(String::from_utf8_lossy).collect();
    values.join(",")
}

/// Returns true if a header with a list has this item, in any letter case.
pub(super) fn has_item(headers: &Headers, name: &str, item: &str) -> bool {
    let mut items = headers.values_of(name).flat_map(|value| value.split(|byte| *byte == b','));
    items.any(|own| own.trim_ascii().eq_ignore_ascii_case(item.as_bytes()))
}

/// Names the coding, and removes what holds only for the uncompressed bytes.
fn describe_coding(headers: &mut Headers, compressor: &Compressor) {
    headers.remove("content-length");
    headers.remove("accept-ranges");
    headers.append("content-encoding", compressor.coding.token().as_bytes());
    let is_weak = |tag: &[u8]| tag.get(..2).is_some_and(|start| start.eq_ignore_ascii_case(b"W/"));
    let Some(weakened) = headers.value_of("etag").filter(|tag| !is_weak(tag)).map(|tag| [b"W/", tag].concat()) else {
        return;
    };
    headers.remove("etag");
    if compressor.etag == EtagHandling::Weaken {
        headers.append("etag", &weakened);
    }
}

#[cfg(test)]
mod tests {
    use isthmus_mesh::model::filter::Coding;

    use super::*;

    type Fields<'a> = &'a [(&'a str, &'a str)];

    /// Returns the headers that a client which accepts gzip gets for a response of 100 bytes.
    fn headers_after(etag: EtagHandling, is_head: bool, status: u16, fields: Fields<'_>) -> String {
        let compressor = Compressor {
            name: String::new(),
            coding: Coding::Gzip,
            level: 1,
            min_length: 30,
            content_types: vec![],
            excluded_statuses: vec![],
            etag,
            removes_accept_encoding: false,
            is_preferred: false,
        };
        let mut response = Response::new(StatusCode::from_u16(status).unwrap());
        response.body = Body::from_bytes(vec![b'a'; 100].into());
        fields.iter().for_each(|(name, value)| response.headers.append(name, value.as_bytes()));
        Compression { compressors: vec![&compressor], accept_encoding: "gzip".into(), is_head }.apply(&mut response);
        let lines = response.headers.iter().map(|(name, value)| String::from_utf8([name, value].join(&b'=')).unwrap());
        lines.collect::<Vec<_>>().join(" | ")
    }

    #[test]
    fn a_compressed_response_loses_what_describes_its_old_bytes() {
        let fields = [("content-length", "100"), ("accept-ranges", "bytes"), ("vary", "Origin"), ("etag", "\"a\"")];
        let compressed = "vary=Origin, Accept-Encoding | content-encoding=gzip";
        assert_eq!(headers_after(EtagHandling::Remove, false, 200, &fields), compressed);
        assert_eq!(headers_after(EtagHandling::Weaken, false, 200, &fields), format!("{compressed} | etag=W/\"a\""));
        let kept = [("etag", "W/\"a\""), ("vary", "accept-encoding")];
        let headers = headers_after(EtagHandling::Remove, false, 200, &kept);
        assert_eq!(headers, "etag=W/\"a\" | vary=accept-encoding | content-encoding=gzip");
    }

    #[test]
    fn a_range_and_a_response_without_content_only_get_vary() {
        for (is_head, status) in [(true, 200), (false, 206), (false, 304)] {
            let headers = headers_after(EtagHandling::Remove, is_head, status, &[("content-length", "100")]);
            assert_eq!(headers, "content-length=100 | vary=Accept-Encoding", "{status}");
        }
    }

    #[test]
    fn a_response_that_must_not_be_transformed_stays_as_it_is() {
        for (name, value) in [
            ("cache-control", "public, No-Transform"),
            ("content-encoding", "br"),
            ("content-type", "image/png"),
            ("content-length", "29"),
            (RESPONSE_FLAGS, "UH"),
        ] {
            assert_eq!(headers_after(EtagHandling::Remove, false, 200, &[(name, value)]), format!("{name}={value}"));
        }
        assert_eq!(headers_after(EtagHandling::Remove, false, 101, &[]), "");
    }
}
