//! Lines of headers that clients and applications send, each once in a request and once in a response.

use crate::shapes::shape::{Shape, get, respond};

pub fn rows() -> Vec<Shape> {
    let cases: Vec<(&str, Vec<Vec<u8>>)> = vec![
        ("letter case", lines(&["X-MiXeD-Case: A", "SOAPAction: \"x\"", "x-lower: b", "ETAG: \"1\""])),
        ("the same name twice", lines(&["X-Twice: a", "X-Between: b", "X-Twice: a"])),
        ("the same name in other letters", lines(&["X-Twice: a", "x-twice: b", "X-TWICE: c"])),
        ("order", lines(&["Z: 1", "A: 2", "M: 3", "B: 4", "Y: 5"])),
        ("empty values", lines(&["X-Empty:", "X-Empty-Too: ", "X-Last: 1"])),
        ("no space behind the colon", lines(&["X-Tight:a", "X-Tight-Too:b c"])),
        ("spaces around values", lines(&["X-Many:    a", "X-Behind: a  ", "X-Tab:\ta\t", "X-Within: a  b"])),
        ("a value in Latin-1", vec![b"X-Latin: caf\xe9 \xa4".to_vec()]),
        ("a value in UTF-8", lines(&["X-Utf: caf\u{e9} \u{20ac} \u{1f600}"])),
        ("names with all letters that are allowed", lines(&["under_score: 1", "x!#$%&'*+-.^_`|~9: 2", "1: 3"])),
        ("150 lines", (0..150).map(|index| format!("X-Line-{index}: {index}").into_bytes()).collect()),
        ("50 KiB in one line", vec![format!("X-Long: {}", "x".repeat(50 << 10)).into_bytes()]),
        (
            "50 KiB in 25 lines",
            (0..25).map(|index| format!("X-{index}: {}", "y".repeat(2 << 10)).into_bytes()).collect(),
        ),
        (
            "names of proxies",
            lines(&[
                "Via: 1.1 old",
                "X-Forwarded-For: 10.0.0.1",
                "X-Forwarded-Proto: https",
                "Forwarded: for=10.0.0.1",
            ]),
        ),
        (
            "names of the mesh's own",
            lines(&["x-request-id: 7", "x-envoy-attempt-count: 1", "Server: own/1.0", "X-B3-TraceId: 1"]),
        ),
        (
            "quotes, commas and semicolons",
            lines(&["Accept: text/*;q=0.3, \"a,b\"", "X-Json: {\"a\": [1, 2]}", "X-Back: a\\b"]),
        ),
    ];
    let mut rows = vec![];
    for (name, lines) in &cases {
        let plain = respond("200 OK", &[""; 0], "hello");
        rows.push(Shape::new(format!("request with {name}"), get(lines), plain));
        rows.push(Shape::new(format!("response with {name}"), get(&[""; 0]), respond("200 OK", lines, "hello")));
    }
    let plain = || respond("200 OK", &[""; 0], "hello");
    let of_requests: [(&str, &[&str]); 7] = [
        ("cookies in one line", &["Cookie: a=1; b=\"2\"; c="]),
        ("cookies in three lines", &["Cookie: a=1", "X-Between: 1", "Cookie: b=2; c=3", "cookie: d=4"]),
        ("authorization", &["Authorization: Basic YTpi", "Proxy-Authorization: Basic YTpi"]),
        ("ranges", &["Range: bytes=0-99,200-", "If-Range: \"a\""]),
        ("encodings", &["Accept-Encoding: gzip;q=1.0, *;q=0", "Accept-Language: de, en;q=0.5"]),
        ("a length of its own name", &["X-Content-Length: 5", "Content-Length-X: 7"]),
        ("Max-Forwards", &["Max-Forwards: 0"]),
    ];
    rows.extend(of_requests.map(|(name, lines)| Shape::new(format!("request with {name}"), get(lines), plain())));
    let of_responses: [(&str, &[&str]); 4] = [
        (
            "three cookies",
            &["Set-Cookie: a=1; Path=/", "Set-Cookie: b=2, 3; Expires=Thu, 01 Jan 2026 00:00:00 GMT", "set-cookie: c"],
        ),
        ("two ways to authenticate", &["WWW-Authenticate: Basic realm=\"a, b\"", "WWW-Authenticate: Bearer"]),
        ("an encoding", &["Content-Encoding: gzip", "Vary: Accept-Encoding", "Vary: Origin"]),
        ("a date of its own", &["Last-Modified: yesterday", "Age: 7", "Expires: 0"]),
    ];
    rows.extend(of_responses.map(|(name, lines)| {
        Shape::new(format!("response with {name}"), get(&[""; 0]), respond("200 OK", lines, "hello"))
    }));
    rows
}

fn lines(lines: &[&str]) -> Vec<Vec<u8>> {
    lines.iter().map(|line| line.as_bytes().to_vec()).collect()
}
