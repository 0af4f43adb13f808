//! Statuses, reasons, informational responses, and framings of the response's body.

use crate::shapes::{
    application::Act,
    shape::{DATE, Shape, bulk, chunked, get, message, respond},
};

const STATUSES: [&str; 30] = [
    "200 OK",
    "200 Alles gut",
    "200 ",
    "200 caf\u{e9}",
    "201 Created",
    "202 Accepted",
    "203 Changed",
    "206 Partial Content",
    "207 Multi-Status",
    "226 IM Used",
    "299 Own",
    "300 Multiple Choices",
    "301 Moved Permanently",
    "302 Found",
    "307 Temporary Redirect",
    "308 Permanent Redirect",
    "400 Bad Request",
    "401 Unauthorized",
    "403 Forbidden",
    "404 Not Found",
    "405 Method Not Allowed",
    "409 Conflict",
    "418 I'm a teapot",
    "422 Unprocessable Entity",
    "429 Too Many Requests",
    "500 Broken",
    "501 Not Implemented",
    "502 Bad Gateway",
    "504 Gateway Timeout",
    "599 Own",
];

pub fn rows() -> Vec<Shape> {
    let none = [""; 0];
    let mut rows: Vec<_> = STATUSES
        .into_iter()
        .map(|status| Shape::new(format!("status {status}"), get(&none), respond(status, &["Location: /x"], "text")))
        .collect();
    // The mesh may repeat a safe request that is answered with 503.
    let post = message("POST /x HTTP/1.1", &["Host: app", "Content-Length: 0"], "");
    rows.push(Shape::new("status 503", post, respond("503 Busy", &["Retry-After: 1"], "busy")));
    rows.push(Shape::new("status without reason", get(&none), message("HTTP/1.1 200", &["Content-Length: 0"], "")));
    rows.push(Shape::new("response without date", get(&none), message("HTTP/1.1 200 OK", &["Content-Length: 0"], "")));
    rows.extend(without_body());
    rows.extend(framings());
    rows.extend(informational());
    rows
}

/// Responses that end with their head.
fn without_body() -> Vec<Shape> {
    let head = message("HEAD /x HTTP/1.1", &["Host: app"], "");
    let response = |status: &str, line: &str| message(format!("HTTP/1.1 {status}"), &[DATE, line], "");
    vec![
        Shape::new("HEAD with a length", head.clone(), response("200 OK", "Content-Length: 12345")),
        Shape::new("HEAD with length 0", head.clone(), response("200 OK", "Content-Length: 0")),
        Shape::new("HEAD without length", head.clone(), response("200 OK", "X-A: b")),
        Shape::new("HEAD with chunks", head.clone(), response("200 OK", "Transfer-Encoding: chunked")),
        Shape::new("HEAD with 404", head.clone(), response("404 Not Found", "Content-Length: 9")),
        Shape::new("HEAD with 204", head.clone(), response("204 No Content", "X-A: b")),
        Shape::new("HEAD with 304", head, response("304 Not Modified", "Content-Length: 99")),
        Shape::new("status 204", get(&[""; 0]), response("204 No Content", "X-A: b")),
        Shape::new("status 304", get(&["If-None-Match: \"a\""]), response("304 Not Modified", "ETag: \"a\"")),
        Shape::new(
            "status 304 with a length",
            get(&["If-None-Match: \"a\""]),
            response("304 Not Modified", "Content-Length: 99"),
        ),
        Shape::new("status 205", get(&[""; 0]), response("205 Reset Content", "Content-Length: 0")),
    ]
}

fn framings() -> Vec<Shape> {
    let (none, body) = ([""; 0], bulk(3_000_000));
    let in_chunks = |lines: &[&str], body| message("HTTP/1.1 200 OK", &[&[DATE][..], lines].concat(), body);
    let chunks = |size| chunked(b"hello, mesh", size, "", "");
    let until_close = |version: &str, body: &[u8]| {
        vec![Act::Read, Act::Write(message(format!("HTTP/{version} 200 OK"), &[DATE], body)), Act::Close]
    };
    let cut = |response: Vec<u8>| vec![Act::Read, Act::Write(response), Act::Close];
    let te = "Transfer-Encoding: chunked";
    vec![
        Shape::new("response with length 0", get(&none), respond("200 OK", &none, "")),
        Shape::new("response in chunks", get(&none), in_chunks(&[te], chunks(4))),
        Shape::new("response in no chunk", get(&none), in_chunks(&[te], chunked(b"", 4, "", ""))),
        Shape::new(
            "response in chunks with extensions",
            get(&none),
            in_chunks(&[te], chunked(b"hello", 2, ";a=b", "")),
        ),
        Shape::new("response with chunked said twice", get(&none), in_chunks(&[te, te], chunks(4))),
        Shape::new(
            "response with trailers",
            get(&["TE: trailers", "Connection: TE"]),
            in_chunks(&[te, "Trailer: X-Sum"], chunked(b"hello", 2, "", "X-Sum: 1\r\nX-sum: 2\r\n")),
        ),
        Shape::new("response of 3 MB", get(&none), respond("200 OK", &none, &body)),
        Shape::new("response of 3 MB in chunks", get(&none), in_chunks(&[te], chunked(&body, 70_001, "", ""))),
        Shape::with_acts("response until the end of the connection", get(&none), until_close("1.1", &body)),
        Shape::with_acts("response of HTTP/1.0 until the end", get(&none), until_close("1.0", b"hello")),
        Shape::with_acts("response of HTTP/1.0 without body", get(&none), until_close("1.0", b"")),
        Shape::with_acts(
            "response of HTTP/1.0 with a length",
            get(&none),
            vec![Act::Read, Act::Write(message("HTTP/1.0 200 OK", &["Content-Length: 5"], "hello")), Act::Close],
        ),
        Shape::with_acts(
            "response cut within its length",
            get(&none),
            cut(message("HTTP/1.1 200 OK", &["Content-Length: 9"], "hell")),
        ),
        Shape::with_acts(
            "response cut within its chunks",
            get(&none),
            cut(in_chunks(&[te], b"5\r\nhello\r\n".to_vec())),
        ),
    ]
}

fn informational() -> Vec<Shape> {
    let hints = message("HTTP/1.1 103 Early Hints", &["Link: </a.css>; rel=preload", "Link: </b.css>"], "");
    let processing = message("HTTP/1.1 102 Processing", &[""; 0], "");
    let go_on = message("HTTP/1.1 100 Continue", &[""; 0], "");
    let then = |parts: &[&Vec<u8>]| {
        let last = respond("200 OK", &["X-Last: 1"], "hello");
        vec![Act::Read, Act::Write([parts.iter().flat_map(|part| part.iter().copied()).collect(), last].concat())]
    };
    let post = message("POST /x HTTP/1.1", &["Host: app", "Content-Length: 3"], "a=1");
    vec![
        Shape::with_acts("103 before 200", get(&[""; 0]), then(&[&hints])),
        Shape::with_acts("100 before 200, unasked", post.clone(), then(&[&go_on])),
        Shape::with_acts("102 before 200", post.clone(), then(&[&processing])),
        Shape::with_acts("102, 103 and 103 before 200", post, then(&[&processing, &hints, &hints])),
    ]
}
