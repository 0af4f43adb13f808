//! A client that sends any bytes as a request of HTTP/1.1 or HTTP/2, and an application that accepts them.

use std::{net::SocketAddr, sync::Arc};

use bytes::Bytes;
use isthmus_wire::{
    frame::{Kind, encode},
    tunnel::Metadata,
};
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use crate::support::{TIMEOUT, wire::Reader};

/// What became of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The application got this method, host and target.
    Passed(String),
    Denied,
    /// It counted as malformed.
    Refused,
}

/// A request in the notation of `spellings.txt`.
pub struct RawRequest<'a> {
    method: &'a str,
    target: &'a str,
    lines: Vec<&'a str>,
    body: Vec<u8>,
}

impl<'a> RawRequest<'a> {
    pub fn parse(text: &'a str) -> Self {
        let (head, body) = text.split_once(" || ").unwrap_or((text, ""));
        let mut lines: Vec<_> = head.split(" | ").collect();
        let first = lines.remove(0);
        let (method, target) = first.split_once(' ').unwrap_or(("GET", first));
        if !lines.iter().any(|line| line.starts_with("Host:") || *line == "no Host") {
            lines.insert(0, "Host: app.example");
        }
        lines.retain(|line| *line != "no Host");
        Self { method, target, lines, body: unescape(body) }
    }

    pub fn to_bytes(&self, is_http2: bool) -> Vec<u8> {
        let Self { method, target, lines, body } = self;
        if !is_http2 {
            let lines: String = lines.iter().flat_map(|line| [*line, "\r\n"]).collect();
            return [unescape(&format!("{method} {target} HTTP/1.1\r\n{lines}\r\n")), body.clone()].concat();
        }
        let mut fields = vec![(":method", *method), (":scheme", "http"), (":path", *target)];
        fields.extend(lines.iter().map(|line| line.split_once(": ").unwrap_or((line.trim_end_matches(':'), ""))));
        let mut block = vec![];
        for (name, value) in fields {
            // A literal without indexing (RFC 7541, 6.2.2).
            block.push(0);
            for text in [if name == "Host" { ":authority" } else { name }, value].map(unescape) {
                assert!(text.len() < 127);
                block.push(text.len() as u8);
                block.extend(text);
            }
        }
        let (end, data) = if body.is_empty() { (END_STREAM, vec![]) } else { (0, frame(DATA, END_STREAM, 1, body)) };
        [PREFACE.to_vec(), frame(SETTINGS, 0, 0, &[]), frame(HEADERS, END_HEADERS | end, 1, &block), data].concat()
    }
}

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags, 0, 0, 0, stream], payload].concat()
}

fn unescape(text: &str) -> Vec<u8> {
    let text = text.replace("<crlf>", "\r\n");
    let mut parts = text.split('<');
    let mut bytes = parts.next().unwrap().as_bytes().to_vec();
    for (hex, rest) in parts.map(|part| part.split_once('>').unwrap()) {
        bytes.push(u8::from_str_radix(hex, 16).unwrap());
        bytes.extend(rest.bytes());
    }
    bytes
}

/// Sends the bytes of a request. Between sidecars, each side begins with a frame of metadata.
pub async fn send(mut stream: impl AsyncRead + AsyncWrite + Unpin, request: &[u8], has_metadata: bool) -> Outcome {
    if has_metadata {
        stream.write_all(&encode(Kind::Metadata, &Metadata::default()).unwrap()).await.unwrap();
    }
    stream.write_all(request).await.unwrap();
    stream.flush().await.unwrap();
    let reading = async {
        if has_metadata {
            let length = stream.read_u32().await.ok()? & 0xffff;
            stream.read_exact(&mut vec![0; length as usize]).await.ok()?;
        }
        if request.starts_with(PREFACE) { http2_body(stream).await } else { http1_body(stream).await }
    };
    let body = tokio::time::timeout(TIMEOUT, reading).await;
    let body = body.unwrap_or_else(|_| panic!("no answer to {}", request.escape_ascii())).unwrap_or_default();
    match body.strip_prefix(b"saw ") {
        Some(seen) => Outcome::Passed(String::from_utf8_lossy(seen).into()),
        None if body.starts_with(b"RBAC: access denied") => Outcome::Denied,
        None => Outcome::Refused,
    }
}

async fn http1_body(stream: impl AsyncRead + Unpin) -> Option<Vec<u8>> {
    let mut reader = Reader::new(stream, None);
    let head = reader.head().await.ok()?;
    Some(reader.body(head.response_framing("GET")).await.bytes)
}

async fn http2_body(mut stream: impl AsyncRead + Unpin) -> Option<Vec<u8>> {
    loop {
        let mut header = [0; 9];
        stream.read_exact(&mut header).await.ok()?;
        let mut payload = vec![0; u16::from_be_bytes([header[1], header[2]]).into()];
        stream.read_exact(&mut payload).await.ok()?;
        match (header[3], header[4] & END_STREAM) {
            (DATA, _) => return Some(payload),
            (HEADERS, END_STREAM) | (RST_STREAM | GOAWAY, _) => return None,
            _ => {}
        }
    }
}

/// Answers every complete request with what it saw, and remembers that.
#[derive(Clone, Default)]
pub struct Application(pub Arc<Mutex<Vec<String>>>);

impl Application {
    pub async fn start(address: SocketAddr) -> Self {
        let (application, listener) = (Self::default(), TcpListener::bind(address).await.unwrap());
        let serving = application.clone();
        tokio::spawn(async move {
            while let Ok((tcp, _)) = listener.accept().await {
                tokio::spawn(serving.clone().serve(tcp));
            }
        });
        application
    }

    async fn serve(self, mut tcp: TcpStream) -> Option<()> {
        let mut start = [0; 3];
        tcp.set_nodelay(true).and(tcp.peek(&mut start).await).ok()?;
        if PREFACE.starts_with(&start) {
            let mut connection = h2::server::handshake(tcp).await.ok()?;
            loop {
                let (request, respond) = connection.accept().await?.ok()?;
                tokio::spawn(self.clone().answer_http2(request, respond));
            }
        }
        let (reader, mut writer) = tcp.split();
        let mut reader = Reader::new(reader, None);
        loop {
            let head = reader.head().await.ok()?;
            let body =
                self.note([&head.word(0), &head.elements("host").join(","), &head.word(1)], &head.elements("x-role"));
            reader.body(head.request_framing()).await.cut.is_none().then_some(())?;
            let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
            writer.write_all(response.as_bytes()).await.ok()?;
        }
    }

    async fn answer_http2(
        self,
        request: http::Request<h2::RecvStream>,
        mut respond: h2::server::SendResponse<Bytes>,
    ) -> Option<()> {
        let (head, mut body) = request.into_parts();
        let values = |name| {
            head.headers.get_all(name).iter().map(|value| String::from_utf8_lossy(value.as_bytes()).to_lowercase())
        };
        let hosts: Vec<_> =
            head.uri.authority().map(|host| host.as_str().to_lowercase()).into_iter().chain(values("host")).collect();
        let target = head.uri.path_and_query().map_or("", |path| path.as_str());
        let seen = self.note([head.method.as_str(), &hosts.join(","), target], &values("x-role").collect::<Vec<_>>());
        while let Some(data) = body.data().await {
            data.ok()?;
        }
        respond.send_response(http::Response::new(()), false).ok()?.send_data(seen.into(), true).ok()
    }

    fn note(&self, parts: [&str; 3], roles: &[String]) -> String {
        let seen = format!("{} {}", parts.join(" "), roles.join(",")).trim_end().to_owned();
        self.0.lock().push(seen.clone());
        format!("saw {seen}")
    }
}
