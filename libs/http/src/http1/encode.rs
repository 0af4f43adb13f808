//! Writes the head and the body of a message.

use std::{
    cell::RefCell,
    io::{self, Write as _},
    task::{Context, Poll, ready},
};

use bytes::{BufMut, BytesMut};
use http::{Method, StatusCode};

use super::connection::Buffered;
use crate::{
    Body, BodyError, Headers, RequestHead, Response, Version,
    batching::{Turn, yield_turn},
    body::{Frame, Length},
    headers::is_named,
};

/// How the peer knows where a body ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Framing {
    /// After this many bytes, which the head says.
    Length(u64),
    Chunked,
    /// With the connection.
    UntilClose,
}

/// Writes the head of a request, with additional fields.
pub(super) fn write_request(
    output: &mut BytesMut,
    head: &RequestHead,
    body: &Body,
    additional: &[(&str, &[u8])],
) -> Framing {
    output.reserve(1024);
    let parts: [&[u8]; 5] = [head.method.as_str().as_bytes(), b" ", head.target.as_bytes(), b" HTTP/1.1", b"\r\n"];
    parts.into_iter().for_each(|part| output.extend_from_slice(part));
    write_fields(output, &head.headers);
    additional.iter().for_each(|(name, value)| write_field(output, name.as_bytes(), value));
    if head.is_upgrade {
        write_field(output, b"Connection", b"Upgrade");
    }
    let framing = match body.length() {
        _ if head.method == Method::CONNECT => Framing::Length(0),
        Length::Exact(length) => Framing::Length(length),
        Length::Unknown => Framing::Chunked,
    };
    match framing {
        Framing::Chunked => write_field(output, b"Transfer-Encoding", b"chunked"),
        // HTTP/2 needs no length for an empty body, but HTTP/1.1 servers may want one with these methods.
        Framing::Length(length)
            if head.version == Version::Http2
                && (length > 0 || [Method::POST, Method::PUT, Method::PATCH].contains(&head.method))
                && !head.headers.contains("content-length") =>
        {
            write_number(output, "Content-Length", length);
        }
        _ => {}
    }
    output.extend_from_slice(b"\r\n");
    framing
}

/// Writes the head of a response. `persists` says whether the client's connection can be used again; it becomes false if
/// only the end of the connection can end the body.
pub(super) fn write_response(
    output: &mut BytesMut,
    response: &Response,
    (method, version): (&Method, Version),
    persists: &mut bool,
) -> Framing {
    output.reserve(1024);
    write_status_line(output, response.status, response.reason.as_deref());
    write_fields(output, &response.headers);
    let is_switched = Response::switches(response.status, method);
    let framing = if is_switched {
        Framing::UntilClose
    } else if Response::is_bodiless(response.status, method) {
        Framing::Length(0)
    } else {
        match response.body.length() {
            Length::Exact(length) => {
                if !response.headers.contains("content-length") {
                    write_number(output, "Content-Length", length);
                }
                Framing::Length(length)
            }
            // HTTP/1.0 has no chunks.
            Length::Unknown if version == Version::Http10 => Framing::UntilClose,
            Length::Unknown => Framing::Chunked,
        }
    };
    *persists &= framing != Framing::UntilClose;
    if framing == Framing::Chunked {
        write_field(output, b"Transfer-Encoding", b"chunked");
    }
    if response.status == StatusCode::SWITCHING_PROTOCOLS {
        write_field(output, b"Connection", b"Upgrade");
    } else if !is_switched && !*persists {
        write_field(output, b"Connection", b"close");
    } else if !is_switched && version == Version::Http10 {
        write_field(output, b"Connection", b"keep-alive");
    }
    output.extend_from_slice(b"\r\n");
    framing
}

/// Writes an interim response.
pub(super) fn write_interim(output: &mut BytesMut, status: StatusCode, headers: &Headers) {
    write_status_line(output, status, None);
    write_fields(output, headers);
    output.extend_from_slice(b"\r\n");
}

fn write_status_line(output: &mut BytesMut, status: StatusCode, reason: Option<&[u8]>) {
    let usual = status.canonical_reason().unwrap_or_default().as_bytes();
    let parts: [&[u8]; 5] = [b"HTTP/1.1 ", status.as_str().as_bytes(), b" ", reason.unwrap_or(usual), b"\r\n"];
    parts.into_iter().for_each(|part| output.extend_from_slice(part));
}

fn write_fields(output: &mut BytesMut, headers: &Headers) {
    headers.iter().for_each(|(name, value)| write_field(output, name, value));
}

fn write_field(output: &mut BytesMut, name: &[u8], value: &[u8]) {
    output.extend_from_slice(name);
    output.extend_from_slice(b": ");
    output.extend_from_slice(value);
    output.extend_from_slice(b"\r\n");
}

fn write_number(output: &mut BytesMut, name: &str, number: u64) {
    let _ = write!(output.writer(), "{name}: {number}\r\n");
}

/// Why a body was not written.
pub(super) enum WriteError {
    /// The connection it is written to has failed.
    Connection(io::Error),
    /// Its own source has failed.
    Body(BodyError),
}

/// The state of a body that is being written.
pub(super) struct BodyWriter {
    framing: Framing,
    is_complete: bool,
}

impl BodyWriter {
    pub(super) fn new(framing: Framing) -> Self {
        Self { framing, is_complete: framing == Framing::Length(0) }
    }

    /// Writes the body as fast as both its source and the connection allow. Completes when all is written.
    pub(super) fn poll_write(
        &mut self,
        context: &mut Context<'_>,
        connection: &RefCell<Buffered>,
        body: &mut Body,
    ) -> Poll<Result<(), WriteError>> {
        let mut turn = Turn::default();
        let mut is_turn_over = false;
        while !self.is_complete {
            if !connection.borrow().has_room() {
                ready!(connection.borrow_mut().poll_flush(context)).map_err(WriteError::Connection)?;
                if is_turn_over {
                    yield_turn(context);
                    return Poll::Pending;
                }
            }
            let Poll::Ready(frame) = body.poll_frame(context) else {
                // What has come so far must not wait for the rest.
                if let Poll::Ready(Err(error)) = connection.borrow_mut().poll_flush(context) {
                    return Poll::Ready(Err(WriteError::Connection(error)));
                }
                return Poll::Pending;
            };
            if let Some(Ok(Frame::Data(data))) = &frame {
                is_turn_over |= turn.is_over_after(data.len());
            }
            self.write(&mut connection.borrow_mut(), frame.transpose().map_err(WriteError::Body)?)
                .map_err(WriteError::Body)?;
        }
        connection.borrow_mut().poll_flush(context).map_err(WriteError::Connection)
    }

    fn write(&mut self, connection: &mut Buffered, frame: Option<Frame>) -> Result<(), BodyError> {
        match (frame, &mut self.framing) {
            (Some(Frame::Data(data)), _) if data.is_empty() => {}
            (Some(Frame::Data(data)), Framing::Length(remaining)) => {
                *remaining = remaining
                    .checked_sub(data.len() as u64)
                    .ok_or_else(|| BodyError::new("the body is longer than its Content-Length"))?;
                self.is_complete = *remaining == 0;
                connection.push(data);
            }
            (Some(Frame::Data(data)), Framing::Chunked) => {
                let _ = write!(connection.output().writer(), "{:x}\r\n", data.len());
                connection.push_chunk(data);
            }
            (Some(Frame::Data(data)), Framing::UntilClose) => connection.push(data),
            (None, Framing::Length(remaining)) if *remaining > 0 => {
                return Err(BodyError::new("the body is shorter than its Content-Length"));
            }
            (end, Framing::Chunked) => {
                let output = connection.output();
                output.extend_from_slice(b"0\r\n");
                if let Some(Frame::Trailers(trailers)) = end {
                    write_fields(output, &trailers);
                }
                output.extend_from_slice(b"\r\n");
                self.is_complete = true;
            }
            // Without chunks there is no place for trailers.
            _ => self.is_complete = true,
        }
        Ok(())
    }
}

/// Returns true if the fields ask the server to answer before the body is sent (RFC 9110, 10.1.1).
pub(super) fn expects_continue(headers: &Headers) -> bool {
    headers.iter().any(|(name, value)| is_named(name, "expect") && value.eq_ignore_ascii_case(b"100-continue"))
}
