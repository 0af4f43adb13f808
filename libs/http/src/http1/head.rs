//! Reads the head of a message: its first line and its fields.

use bytes::{Buf, BytesMut};
use http::{Method, StatusCode};
use httparse::{EMPTY_HEADER, Header, ParserConfig, Status};

use super::{
    decode::Decoder,
    fields::{ConnectionFields, drop_tls_offer, take_connection_fields},
};
use crate::{
    Headers, RequestHead, Response, Target, Version,
    headers::{CLIENT_CERTIFICATE, Field},
    limits::{self, MAX_FIELDS, MAX_HEAD_BYTES},
};

/// Fields of an ordinary message. More need a second attempt.
const USUAL_FIELDS: usize = 48;

/// A head cannot be read.
#[derive(Debug)]
pub(crate) struct HeadError {
    /// The status for the client, if it is the head of a request.
    pub(crate) status: StatusCode,
    /// The reason, such as "its Content-Length is not a number".
    pub(crate) detail: String,
    /// False if the first line is none of HTTP, so that the client would not understand a response either.
    pub(crate) is_http: bool,
}

impl HeadError {
    pub(super) fn bad(detail: impl ToString) -> Self {
        Self { status: StatusCode::BAD_REQUEST, detail: detail.to_string(), is_http: true }
    }

    fn too_large(what: &str) -> Self {
        let detail = format!("its head has {what}; {}", limits::describe());
        Self { status: StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, detail, is_http: true }
    }
}

/// A request whose body follows.
pub(super) struct ReceivedRequest {
    pub(super) head: RequestHead,
    pub(super) body: Decoder,
    pub(super) persists: bool,
}

/// A response whose body follows.
pub(super) struct ReceivedResponse {
    pub(super) status: StatusCode,
    pub(super) reason: Option<Box<[u8]>>,
    pub(super) headers: Headers,
    pub(super) body: Decoder,
    pub(super) persists: bool,
}

/// Remembers how far the end of a head was looked for, so that slow heads are not read again with each byte.
#[derive(Default)]
pub(super) struct EndFinder {
    searched: usize,
}

impl EndFinder {
    /// Returns true if the input has an empty line, which ends a head.
    fn has_end(&mut self, input: &[u8]) -> Result<bool, HeadError> {
        let fresh = input.get(self.searched.saturating_sub(3)..).unwrap_or_default();
        let is_end = |at: usize| {
            let rest = fresh.get(at + 1..).unwrap_or_default();
            rest.starts_with(b"\r\n") || rest.starts_with(b"\n")
        };
        if memchr::memchr_iter(b'\n', fresh).any(is_end) {
            self.searched = 0;
            return Ok(true);
        }
        self.searched = input.len();
        if input.len() > MAX_HEAD_BYTES { Err(HeadError::too_large("too many bytes")) } else { Ok(false) }
    }
}

/// Takes the head of a request off the input. `None`: more bytes are needed.
pub(super) fn read_request(input: &mut BytesMut, end: &mut EndFinder) -> Result<Option<ReceivedRequest>, HeadError> {
    // Empty lines before a request are no part of it (RFC 9112, 2.2), and must not pile up.
    let empty = input.iter().take_while(|byte| matches!(byte, b'\r' | b'\n')).count();
    if empty > 0 {
        input.advance(empty);
        *end = EndFinder::default();
    }
    let read = parse_request(input, end);
    read.map_err(|error| HeadError { is_http: begins_like_http(input), ..error })
}

/// Returns the first line that is not empty, without its end.
fn first_line(input: &[u8]) -> &[u8] {
    let start = input.iter().position(|byte| !matches!(byte, b'\r' | b'\n')).unwrap_or(0);
    let line = input.get(start..).unwrap_or_default().split(|byte| *byte == b'\n').next().unwrap_or_default();
    line.strip_suffix(b"\r").unwrap_or(line)
}

/// Returns a copy in which the first line has only ASCII.
fn ascii_first_line(input: &[u8]) -> Vec<u8> {
    let end = first_line(input).as_ptr() as usize - input.as_ptr() as usize + first_line(input).len();
    let replace = |(at, byte): (usize, &u8)| if at < end && !byte.is_ascii() { b'x' } else { *byte };
    input.iter().enumerate().map(replace).collect()
}

/// Returns true if the first line names a version of HTTP/1, or a path or URL.
fn begins_like_http(input: &[u8]) -> bool {
    let line = first_line(input);
    let target = line.split(|byte| *byte == b' ').nth(1).unwrap_or_default();
    target.starts_with(b"/") || target.starts_with(b"http") || line.windows(7).any(|window| window == b"HTTP/1.")
}

fn parse_request(input: &mut BytesMut, end: &mut EndFinder) -> Result<Option<ReceivedRequest>, HeadError> {
    if !end.has_end(input)? {
        return Ok(None);
    }
    // httparse takes only UTF-8 for a target. Its place is the same in a copy without other bytes.
    let copy = if first_line(input).is_ascii() { None } else { Some(ascii_first_line(input)) };
    let text = copy.as_deref().unwrap_or(input);
    with_fields(|fields| {
        let mut parsed = httparse::Request::new(fields);
        let Status::Complete(length) = parsed.parse(text)? else { return Ok(None) };
        let (Some(method), Some(target)) = (parsed.method, parsed.path) else { return Ok(None) };
        let start = (target.as_ptr() as usize).wrapping_sub(text.as_ptr() as usize);
        let target = input.get(start..start + target.len()).unwrap_or_default();
        let version = if parsed.version == Some(0) { Version::Http10 } else { Version::Http11 };
        let method = Method::from_bytes(method.as_bytes()).map_err(|_| httparse::Error::Token)?;
        let (target, headers) = (Target::new(target), collect(text, parsed.headers));
        Ok(Some((length, method, target, version, headers)))
    })?
    .map(|(length, method, target, version, mut headers)| {
        check_length(length)?;
        let fields = take_connection_fields(&mut headers, version)?;
        input.advance(length);
        let body = match fields.content_length {
            // A proxy before this one may have believed the other one (RFC 9112, 6.1).
            Some(_) if fields.is_chunked => return Err(HeadError::bad("it has Content-Length and Transfer-Encoding")),
            None if fields.is_chunked => Decoder::chunked(),
            length => Decoder::length(length.unwrap_or(0)),
        };
        // With `OPTIONS *` a client demands TLS, and would not go on without it (RFC 2817, 3.2).
        let is_upgrade = fields.is_upgrade && (target.as_bytes() == b"*" || drop_tls_offer(&mut headers));
        let head = RequestHead { method, target, version, scheme: None, headers, is_upgrade };
        Ok(ReceivedRequest { head, body, persists: fields.persists })
    })
    .transpose()
}

/// Takes the head of a response to `method` off the input. `None`: more bytes are needed.
pub(super) fn read_response(
    input: &mut BytesMut,
    end: &mut EndFinder,
    method: &Method,
) -> Result<Option<ReceivedResponse>, HeadError> {
    if !end.has_end(input)? {
        return Ok(None);
    }
    with_fields(|fields| {
        let mut parsed = httparse::Response::new(fields);
        let mut config = ParserConfig::default();
        config.allow_spaces_after_header_name_in_responses(true);
        config.allow_obsolete_multiline_headers_in_responses(true);
        let Status::Complete(length) = config.parse_response(&mut parsed, input)? else { return Ok(None) };
        let version = if parsed.version == Some(0) { Version::Http10 } else { Version::Http11 };
        let status = parsed.code.and_then(|code| StatusCode::from_u16(code).ok()).ok_or(httparse::Error::Status)?;
        let usual = status.canonical_reason().unwrap_or_default();
        // The phrase begins behind "HTTP/1.1 200 ", and may have any bytes.
        let reason = first_line(input).get(13..).unwrap_or_default();
        let reason = (reason != usual.as_bytes()).then(|| reason.into());
        Ok(Some((length, status, reason, version, collect(input, parsed.headers))))
    })?
    .map(|(length, status, reason, version, mut headers)| {
        check_length(length)?;
        input.advance(length);
        let fields = take_connection_fields(&mut headers, version)?;
        let persists = fields.persists;
        let body = response_body(status, method, &fields);
        // Servers name the protocols that they would accept with any response. That concerns their connection alone,
        // except where the response is about it.
        if status != StatusCode::SWITCHING_PROTOCOLS && status != StatusCode::UPGRADE_REQUIRED {
            headers.remove("upgrade");
        }
        Ok(ReceivedResponse { status, reason, headers, body, persists })
    })
    .transpose()
}

/// Tells how the body of a response ends (RFC 9112, 6.3).
fn response_body(status: StatusCode, method: &Method, fields: &ConnectionFields) -> Decoder {
    if Response::switches(status, method) {
        Decoder::until_close()
    } else if Response::is_bodiless(status, method) {
        Decoder::length(0)
    } else if fields.is_chunked {
        Decoder::chunked()
    } else {
        fields.content_length.map_or_else(Decoder::until_close, Decoder::length)
    }
}

fn check_length(length: usize) -> Result<(), HeadError> {
    if length > MAX_HEAD_BYTES { Err(HeadError::too_large(&format!("{length} bytes"))) } else { Ok(()) }
}

/// Parses with room for the usual number of fields, and then with room for all that are allowed.
fn with_fields<'input, T>(
    mut parse: impl FnMut(&mut [Header<'input>]) -> Result<T, httparse::Error>,
) -> Result<T, HeadError> {
    match parse(&mut [EMPTY_HEADER; USUAL_FIELDS]) {
        Err(httparse::Error::TooManyHeaders) => parse(&mut vec![EMPTY_HEADER; MAX_FIELDS]),
        parsed => parsed,
    }
    .map_err(|error| match error {
        httparse::Error::TooManyHeaders => HeadError::too_large("too many lines"),
        httparse::Error::HeaderName => HeadError::bad("it has an invalid field name"),
        httparse::Error::HeaderValue => HeadError::bad("it has an invalid field value"),
        httparse::Error::Token => HeadError::bad("its first line has an invalid method or target"),
        error => HeadError::bad(format!("its head is invalid ({error})")),
    })
}

/// Copies the fields, with their order and letter case.
fn collect(input: &[u8], parsed: &[Header<'_>]) -> Headers {
    let base = input.as_ptr() as usize;
    let place = |part: &[u8]| (part.as_ptr() as usize).wrapping_sub(base);
    let Some(first) = parsed.first() else { return Headers::new() };
    let start = place(first.name.as_bytes());
    let end_of = |field: &Header<'_>| match field.value {
        [] => place(field.name.as_bytes()) + field.name.len(),
        value => place(value) + value.len(),
    };
    let mut text = input.get(start..parsed.last().map_or(start, end_of)).unwrap_or_default().to_vec();
    let position = |index: usize| u32::try_from(index.saturating_sub(start)).unwrap_or(u32::MAX);
    let mut fields = Vec::with_capacity(parsed.len() + 4);
    for field in parsed {
        let value = if field.value.is_empty() { start } else { place(field.value) };
        if field.value.contains(&b'\n') {
            // A value in several lines (RFC 9112, 5.2) is one line with spaces.
            let lines = text.get_mut(value - start..value - start + field.value.len()).unwrap_or_default();
            lines.iter_mut().filter(|byte| matches!(byte, b'\r' | b'\n')).for_each(|byte| *byte = b' ');
        }
        fields.push(Field {
            name: position(place(field.name.as_bytes())),
            name_length: field.name.len() as u32,
            value: position(value),
            value_length: field.value.len() as u32,
        });
    }
    Headers::from_text(text, fields)
}

/// Takes the fields behind a chunked body off the input. `None`: more bytes are needed.
pub(super) fn read_trailers(input: &mut BytesMut, end: &mut EndFinder) -> Result<Option<Headers>, HeadError> {
    if input.starts_with(b"\r\n") {
        input.advance(2);
        return Ok(Some(Headers::new()));
    }
    if !end.has_end(input)? {
        return Ok(None);
    }
    let parsed = with_fields(|fields| match httparse::parse_headers(input, fields)? {
        Status::Complete((length, fields)) => Ok(Some((length, collect(input, fields)))),
        Status::Partial => Ok(None),
    })?;
    Ok(parsed.map(|(length, mut trailers)| {
        input.advance(length);
        trailers.remove_spellings(CLIENT_CERTIFICATE);
        trailers
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_lines_before_a_request_do_not_pile_up() {
        let (mut input, mut end) = (BytesMut::new(), EndFinder::default());
        for _ in 0..3 {
            input.extend_from_slice(b"\r\n\n\r\n");
            assert!(read_request(&mut input, &mut end).unwrap().is_none() && input.is_empty());
        }
        input.extend_from_slice(b"\r\nGET / HTTP/1.1\r\n\r\n");
        assert_eq!(read_request(&mut input, &mut end).unwrap().unwrap().head.target.as_bytes(), b"/");
    }
}
