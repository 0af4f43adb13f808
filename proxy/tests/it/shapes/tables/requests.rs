//! Methods, framings of the request's body, and HTTP/1.0.

use crate::shapes::{
    application::Act,
    client::Step,
    shape::{DATE, Shape, bulk, chunked, head_of, message, ok, respond},
};

const METHODS: [&str; 13] = [
    "GET", "HEAD", "POST", "PUT", "DELETE", "PATCH", "OPTIONS", "TRACE", "PROPFIND", "QUERY", "M-SEARCH", "PURGE",
    "get",
];

pub fn rows() -> Vec<Shape> {
    let mut rows: Vec<_> = METHODS.into_iter().flat_map(framings).collect();
    rows.push(Shape::new("OPTIONS of the server", message("OPTIONS * HTTP/1.1", &["Host: app"], ""), ok()));
    for method in ["GET", "HEAD", "POST"] {
        rows.extend(http10(method));
    }
    rows.extend(expectations());
    rows.extend(bulky());
    rows
}

/// Returns a request for each way to frame a body. TRACE has none.
fn framings(method: &'static str) -> Vec<Shape> {
    let (json, trailers) = (b"{\"query\": 1}", "X-Checksum: abc\r\nx-second:  two \r\n");
    let framings = [
        ("without body", "", vec![]),
        ("with length 0", "Content-Length: 0", vec![]),
        ("with a length", "Content-Length: 12", json.to_vec()),
        ("in chunks", "Transfer-Encoding: chunked", chunked(json, 5, "", "")),
        ("in no chunk", "Transfer-Encoding: chunked", chunked(b"", 5, "", "")),
        ("in chunks with extensions", "Transfer-Encoding: Chunked", chunked(json, 5, ";sign=\"a;b\"", "")),
        ("in chunks with trailers", "Transfer-Encoding: chunked", chunked(json, 5, "", trailers)),
    ];
    let count = if method == "TRACE" { 1 } else { framings.len() };
    let row = |(name, line, body): (&str, &str, Vec<u8>)| {
        let lines: Vec<_> = ["Host: app", "Accept: */*", line].into_iter().filter(|line| !line.is_empty()).collect();
        let request = message(format!("{method} /items/1 HTTP/1.1"), &lines, body);
        let response = if method == "HEAD" { head_of(&ok()) } else { ok() };
        Shape::new(format!("{method} {name}"), request, response)
    };
    framings.into_iter().take(count).map(row).collect()
}

/// A server does not know whether a client of HTTP/1.0 reads chunks, so it sends it none.
fn http10(method: &'static str) -> Vec<Shape> {
    let unknown = Act::WriteByVersion(
        message("HTTP/1.0 200 OK", &[DATE], "hello"),
        message("HTTP/1.1 200 OK", &[DATE, "Transfer-Encoding: chunked"], chunked(b"hello", 2, "", "")),
    );
    let mut rows = vec![];
    for (name, lines) in [
        ("without Host", &[][..]),
        ("with Host", &["Host: app"]),
        ("that stays", &["Host: app", "Connection: keep-alive"]),
        ("that stays, without Host", &["Connection: Keep-Alive"]),
    ] {
        let body = if method == "POST" { "a=1" } else { "" };
        let length = ["Content-Length: 3"];
        let lines = [lines, if method == "POST" { &length } else { &[] }].concat();
        let request = message(format!("{method} /old HTTP/1.0"), &lines, body);
        let name = format!("{method} of HTTP/1.0 {name}");
        let response = respond("200 OK", &["Connection: keep-alive"], "hello");
        let is_head = method == "HEAD";
        let response = if is_head { head_of(&response) } else { response };
        rows.push(Shape::new(name.clone(), request.clone(), response));
        if !is_head {
            rows.push(Shape::with_acts(format!("{name}, unknown length"), request, vec![Act::Read, unknown.clone()]));
        }
    }
    rows
}

/// A client that asks first: the application decides whether the body comes.
fn expectations() -> Vec<Shape> {
    let head = message("PUT /upload HTTP/1.1", &["Host: app", "Content-Length: 5", "Expect: 100-continue"], "");
    let ask = || vec![Step::Request(head.clone()), Step::Continue(b"hello".to_vec())];
    let go_on = Act::Write(b"HTTP/1.1 100 Continue\r\n\r\n".to_vec());
    let refuse = |status| vec![Act::Write(respond(status, &["Connection: close"], "no"))];
    let impatient = vec![Step::Request(head.clone()), Step::Write(b"hello".to_vec()), Step::Response];
    vec![
        Shape::conversation("expectation met", ask(), vec![vec![go_on, Act::Read, Act::Write(ok())]]),
        Shape::conversation("expectation answered with 401", ask(), vec![refuse("401 Unauthorized")]),
        Shape::conversation("expectation answered with 417", ask(), vec![refuse("417 Expectation Failed")]),
        Shape::conversation("expectation answered with 200", ask(), vec![refuse("200 OK")]),
        Shape::conversation("expectation passed over in silence", impatient, vec![vec![Act::Read, Act::Write(ok())]]),
    ]
}

fn bulky() -> Vec<Shape> {
    let body = bulk(3_000_000);
    let length = format!("Content-Length: {}", body.len());
    let upload = message("PUT /big HTTP/1.1", &["Host: app", &length], &body);
    let in_chunks =
        message("PUT /big HTTP/1.1", &["Host: app", "Transfer-Encoding: chunked"], chunked(&body, 9_999, "", ""));
    let refusal = respond("413 Too Large", &["Connection: close"], "too large");
    vec![
        Shape::new("upload of 3 MB", upload.clone(), ok()),
        Shape::new("upload of 3 MB in chunks", in_chunks.clone(), respond("200 OK", &[""; 0], &body)),
        Shape::with_acts("upload refused by its head", upload.clone(), vec![Act::Write(refusal.clone())]),
        Shape::with_acts("upload in chunks refused by its head", in_chunks, vec![Act::Write(refusal)]),
        Shape::with_acts("response before the body is read", upload, vec![Act::Write(ok()), Act::Read]),
    ]
}
