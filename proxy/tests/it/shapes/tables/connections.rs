//! What client and application say about their connections, and what they do with them.

use crate::shapes::{
    application::Act,
    client::Step,
    shape::{Shape, get, message, ok, respond},
};

pub fn rows() -> Vec<Shape> {
    let requests: [(&str, &[&str]); 10] = [
        ("Connection: close", &["Connection: close"]),
        ("Connection: Close", &["Connection: Close"]),
        ("Connection: keep-alive", &["Connection: keep-alive", "Keep-Alive: timeout=5"]),
        ("a header named by Connection", &["Connection: X-Hop, close", "X-Hop: 1", "X-End: 2"]),
        ("an empty Connection", &["Connection:", "X-End: 2"]),
        ("Connection in two lines", &["Connection: X-Hop", "X-Hop: 1", "Connection: keep-alive"]),
        ("Proxy-Connection", &["Proxy-Connection: keep-alive"]),
        ("TE: trailers", &["TE: trailers"]),
        ("TE: trailers, named", &["TE: trailers", "Connection: TE"]),
        ("Keep-Alive alone", &["Keep-Alive: 300"]),
    ];
    let mut rows: Vec<_> = requests
        .into_iter()
        .map(|(name, lines)| Shape::new(format!("request with {name}"), get(lines), ok()))
        .collect();
    let responses: [(&str, &[&str]); 5] = [
        ("Connection: close", &["Connection: close"]),
        ("Connection: keep-alive", &["Connection: keep-alive", "Keep-Alive: timeout=5, max=100"]),
        ("a header named by Connection", &["Connection: X-Hop", "X-Hop: 1", "X-End: 2"]),
        ("an offered upgrade", &["Connection: Upgrade", "Upgrade: h2,h2c"]),
        ("Proxy-Connection", &["Proxy-Connection: keep-alive"]),
    ];
    rows.extend(responses.map(|(name, lines)| {
        Shape::new(format!("response with {name}"), get(&[""; 0]), respond("200 OK", lines, "hello"))
    }));
    rows.extend(conversations());
    rows
}

fn conversations() -> Vec<Shape> {
    let request = |index: usize| message(format!("GET /{index} HTTP/1.1"), &["Host: app"], "");
    let post = |index: usize| message(format!("POST /{index} HTTP/1.1"), &["Host: app", "Content-Length: 3"], "a=1");
    let answer =
        |index: usize| vec![Act::Read, Act::Write(respond("200 OK", &[format!("X-Number: {index}")], "hello"))];
    let answers = |count| (0..count).map(answer).collect::<Vec<_>>();
    let in_turn = (0..5).flat_map(|index| [Step::Request(request(index)), Step::Response]).collect();
    let pipelined = (0..5).map(|index| Step::Request(request(index))).chain((0..5).map(|_| Step::Response)).collect();
    let mixed = [request(0), post(1), request(2), post(3)].map(Step::Request);
    let mixed = mixed.into_iter().chain((0..4).map(|_| Step::Response)).collect();
    let in_pieces = |bytes: Vec<u8>| {
        let (first, rest) = bytes.split_at(20);
        vec![Step::Request(bytes[..first.len()].to_vec()), Step::Write(rest.to_vec()), Step::Response]
    };
    let half = |request| vec![Step::Request(request), Step::EndHalf, Step::Response];
    let line_feeds = |message: Vec<u8>| message.into_iter().filter(|byte| *byte != b'\r').collect::<Vec<_>>();
    vec![
        Shape::new("request whose lines end with line feeds alone", line_feeds(request(0)), ok()),
        Shape::new("response whose lines end with line feeds alone", request(0), line_feeds(ok())),
        Shape::conversation("five requests in turn", in_turn, answers(5)),
        Shape::conversation("five requests at once", pipelined, answers(5)),
        Shape::conversation("GET and POST at once", mixed, answers(4)),
        Shape::conversation("a request in two pieces", in_pieces(post(0)), answers(1)),
        Shape::conversation("a client that ends its half after GET", half(request(0)), answers(1)),
        Shape::conversation("a client that ends its half after POST", half(post(0)), answers(1)),
        Shape::conversation(
            "a client that leaves",
            vec![Step::Request(request(0)), Step::Leave],
            vec![vec![Act::Read, Act::AwaitEnd]],
        ),
        Shape::conversation(
            "an empty line before the request",
            vec![Step::Write(b"\r\n".to_vec()), Step::Request(request(0)), Step::Response],
            answers(1),
        ),
    ]
}
