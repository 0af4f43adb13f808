//! One way to talk HTTP: what a client writes, and what its application does.

use super::{
    application::Act,
    client::Step,
    http2::{Answer, Call},
};

/// A row of the tables.
#[derive(Clone, Debug)]
pub struct Shape {
    pub name: String,
    pub talk: Talk,
}

#[derive(Clone, Debug)]
pub enum Talk {
    /// What the client does, and what the application does for each request.
    Http1(Vec<Step>, Vec<Vec<Act>>),
    Http2(Call, Answer),
}

impl Shape {
    /// A request with a response.
    pub fn new(name: impl Into<String>, request: Vec<u8>, response: Vec<u8>) -> Self {
        Self::with_acts(name, request, vec![Act::Read, Act::Write(response)])
    }

    /// A request that the application serves in its own way.
    pub fn with_acts(name: impl Into<String>, request: Vec<u8>, acts: Vec<Act>) -> Self {
        Self::conversation(name, vec![Step::Request(request), Step::Response], vec![acts])
    }

    pub fn conversation(name: impl Into<String>, steps: Vec<Step>, script: Vec<Vec<Act>>) -> Self {
        Self { name: name.into(), talk: Talk::Http1(steps, script) }
    }

    pub fn http2(name: impl Into<String>, call: Call, answer: Answer) -> Self {
        Self { name: name.into(), talk: Talk::Http2(call, answer) }
    }
}

/// Returns a message with these lines. Nothing is added.
pub fn message<L: AsRef<[u8]>>(start: impl AsRef<[u8]>, lines: &[L], body: impl AsRef<[u8]>) -> Vec<u8> {
    let mut message = [start.as_ref(), b"\r\n"].concat();
    for line in lines {
        message.extend_from_slice(line.as_ref());
        message.extend_from_slice(b"\r\n");
    }
    [&message, &b"\r\n"[..], body.as_ref()].concat()
}

/// Returns a GET request with these lines behind its Host.
pub fn get<L: AsRef<[u8]>>(lines: &[L]) -> Vec<u8> {
    let lines: Vec<_> = [&b"Host: app"[..]].into_iter().chain(lines.iter().map(AsRef::as_ref)).collect();
    message("GET /path?query=1 HTTP/1.1", &lines, "")
}

/// Returns a response with these lines, a date and a length.
pub fn respond<L: AsRef<[u8]>>(status: &str, lines: &[L], body: impl AsRef<[u8]>) -> Vec<u8> {
    let length = format!("Content-Length: {}", body.as_ref().len());
    let common = [DATE.as_bytes(), length.as_bytes()];
    let lines: Vec<_> = common.into_iter().chain(lines.iter().map(AsRef::as_ref)).collect();
    message(format!("HTTP/1.1 {status}"), &lines, body)
}

/// Returns a response with status 200.
pub fn ok() -> Vec<u8> {
    respond("200 OK", &["Content-Type: text/plain"], "hello")
}

/// Returns the head of a response, as HEAD gets it.
pub fn head_of(response: &[u8]) -> Vec<u8> {
    let end = response.windows(4).position(|part| part == b"\r\n\r\n").unwrap();
    response[..end + 4].to_vec()
}

pub const DATE: &str = "Date: Thu, 01 Jan 2026 00:00:00 GMT";

/// Returns bytes that differ from each other, so that a lost or doubled part shows.
pub fn bulk(length: usize) -> Vec<u8> {
    (0..length).map(|index| b'a' + (index * 7 / 5 % 23) as u8).collect()
}

/// Returns a body in chunks of this size, with the last lines.
pub fn chunked(body: &[u8], size: usize, extension: &str, trailers: &str) -> Vec<u8> {
    let chunks = body
        .chunks(size)
        .flat_map(|chunk| [format!("{:x}{extension}\r\n", chunk.len()).as_bytes(), chunk, b"\r\n"].concat());
    chunks.chain(format!("0{extension}\r\n{trailers}\r\n").into_bytes()).collect()
}
