//! Finds the end of a section of fields, and parses it. Heads and trailers are such sections.

use bytes::{Buf, BytesMut};
use http::StatusCode;
use httparse::{EMPTY_HEADER, Header, Status};

use crate::{
    Headers,
    headers::{CLIENT_CERTIFICATE, Field},
    limits::HeadLimits,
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

    pub(super) fn late() -> Self {
        Self { status: StatusCode::REQUEST_TIMEOUT, ..Self::bad("its head did not arrive in time") }
    }

    fn too_large(what: &str, limits: HeadLimits) -> Self {
        let detail = format!("its head has {what}; {}", limits.describe());
        Self { status: StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, detail, is_http: true }
    }
}

/// Remembers how far the end of a head was looked for, so that slow heads are not read again with each byte.
#[derive(Default)]
pub(super) struct EndFinder {
    searched: usize,
    pub(super) limits: HeadLimits,
}

impl EndFinder {
    pub(super) fn new(limits: HeadLimits) -> Self {
        Self { searched: 0, limits }
    }

    /// Returns true if the input has an empty line, which ends a head.
    pub(super) fn has_end(&mut self, input: &[u8]) -> Result<bool, HeadError> {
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
        if input.len() > self.limits.bytes as usize {
            Err(HeadError::too_large("too many bytes", self.limits))
        } else {
            Ok(false)
        }
    }
}

pub(super) fn check_length(length: usize, limits: HeadLimits) -> Result<(), HeadError> {
    if length > limits.bytes as usize { Err(HeadError::too_large(&format!("{length} bytes"), limits)) } else { Ok(()) }
}

/// Parses with room for the usual number of fields, and then with room for all that are allowed.
pub(super) fn with_fields<'input, T>(
    limits: HeadLimits,
    mut parse: impl FnMut(&mut [Header<'input>]) -> Result<T, httparse::Error>,
) -> Result<T, HeadError> {
    match parse(&mut [EMPTY_HEADER; USUAL_FIELDS]) {
        Err(httparse::Error::TooManyHeaders) => parse(&mut vec![EMPTY_HEADER; limits.fields as usize]),
        parsed => parsed,
    }
    .map_err(|error| match error {
        httparse::Error::TooManyHeaders => HeadError::too_large("too many lines", limits),
        httparse::Error::HeaderName => HeadError::bad("it has an invalid field name"),
        httparse::Error::HeaderValue => HeadError::bad("it has an invalid field value"),
        httparse::Error::Token => HeadError::bad("its first line has an invalid method or target"),
        httparse::Error::Version => HeadError::bad("its head is invalid: its first line names no version of HTTP/1"),
        httparse::Error::Status => HeadError::bad("its head is invalid: its first line has no status code"),
        httparse::Error::NewLine => HeadError::bad("its head is invalid: a line does not end where it should"),
    })
}

/// Copies the fields, with their order and letter case.
pub(super) fn collect(input: &[u8], parsed: &[Header<'_>]) -> Headers {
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
    let parsed = with_fields(end.limits, |fields| match httparse::parse_headers(input, fields)? {
        Status::Complete((length, fields)) => Ok(Some((length, collect(input, fields)))),
        Status::Partial => Ok(None),
    })?;
    Ok(parsed.map(|(length, mut trailers)| {
        input.advance(length);
        trailers.remove_spellings(CLIENT_CERTIFICATE);
        trailers
    }))
}
