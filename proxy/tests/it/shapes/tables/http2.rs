//! Calls over HTTP/2 with prior knowledge, as gRPC makes them.

use crate::shapes::{
    http2::{Answer, Call},
    shape::{Shape, bulk},
};

type Headers = Vec<(&'static str, Vec<u8>)>;

pub fn rows() -> Vec<Shape> {
    let mut rows = vec![];
    for method in ["GET", "HEAD", "POST", "PUT", "DELETE", "PATCH", "OPTIONS", "PROPFIND", "M-SEARCH"] {
        for (name, body) in [("without body", vec![]), ("with body", vec![b"hello".to_vec(), b"mesh".to_vec()])] {
            let answer = if method == "HEAD" { Answer { body: vec![], ..answer(200) } } else { answer(200) };
            rows.push(Shape::http2(format!("{method} {name}"), Call { method, body, ..call() }, answer));
        }
    }
    for status in [200, 201, 204, 206, 301, 304, 400, 401, 404, 409, 418, 429, 500, 502, 504, 599] {
        let body = if [204, 304].contains(&status) { vec![] } else { vec![b"text".to_vec()] };
        rows.push(Shape::http2(format!("status {status}"), call(), Answer { body, ..answer(status) }));
    }
    rows.extend(headers());
    rows.extend(targets());
    rows.extend(streams());
    rows
}

fn call() -> Call {
    Call { method: "GET", target: "http://app/path?query=1".into(), ..Call::default() }
}

fn answer(status: u16) -> Answer {
    let headers = list(&[("date", "Thu, 01 Jan 2026 00:00:00 GMT"), ("content-type", "text/plain")]);
    Answer { status, headers, body: vec![b"hello".to_vec()], ..Answer::default() }
}

fn list(headers: &[(&'static str, &str)]) -> Headers {
    headers.iter().map(|(name, value)| (*name, value.as_bytes().to_vec())).collect()
}

fn headers() -> Vec<Shape> {
    let long = "x".repeat(50 << 10);
    let many: Vec<_> = (0..150).map(|index| ("x-line", format!("{index}").into_bytes())).collect();
    let cases: [(&str, Headers); 11] = [
        ("the same name twice", list(&[("x-twice", "a"), ("x-between", "b"), ("x-twice", "a")])),
        ("empty values", list(&[("x-empty", ""), ("x-last", "1")])),
        ("a value in Latin-1", vec![("x-latin", b"caf\xe9".to_vec())]),
        ("a value in UTF-8", list(&[("x-utf", "caf\u{e9} \u{20ac}")])),
        ("150 lines", many),
        ("50 KiB in one line", list(&[("x-long", &long)])),
        (
            "names of proxies",
            list(&[("via", "1.1 old"), ("x-forwarded-for", "10.0.0.1"), ("forwarded", "for=10.0.0.1")]),
        ),
        ("binary metadata", list(&[("x-data-bin", "AAEC/w"), ("x-data-bin", "AQ==")])),
        ("a length", list(&[("content-length", "5")])),
        ("an encoding", list(&[("content-encoding", "gzip"), ("vary", "accept"), ("vary", "origin")])),
        ("json", list(&[("x-json", "{\"a\": [1, 2]}"), ("x-back", "a\\b")])),
    ];
    let mut rows = vec![];
    for (name, headers) in cases {
        let body = vec![b"hello".to_vec()];
        let request = Call { method: "POST", headers: headers.clone(), body, ..call() };
        rows.push(Shape::http2(format!("request with {name}"), request, answer(200)));
        let headers = [list(&[("date", "Thu, 01 Jan 2026 00:00:00 GMT")]), headers].concat();
        rows.push(Shape::http2(format!("response with {name}"), call(), Answer { headers, ..answer(200) }));
    }
    let cookies = list(&[("cookie", "a=1"), ("cookie", "b=2"), ("cookie", "c=3; d=4")]);
    rows.push(Shape::http2("request with three cookies", Call { headers: cookies, ..call() }, answer(200)));
    let cookies = list(&[("set-cookie", "a=1; Path=/"), ("set-cookie", "b=2")]);
    rows.push(Shape::http2("response with two cookies", call(), Answer { headers: cookies, ..answer(200) }));
    rows.push(Shape::http2(
        "request with te: trailers",
        Call { headers: list(&[("te", "trailers")]), ..call() },
        answer(200),
    ));
    rows.push(Shape::http2("response without date", call(), Answer { headers: vec![], ..answer(200) }));
    rows
}

fn targets() -> Vec<Shape> {
    let targets = [
        "http://app/",
        "http://app",
        "http://app/a%2Fb?x=R%26D",
        "http://app//double//slash",
        "http://app/a/../b",
        "http://app/?",
        "http://app/q?a=b?c",
        "http://SHOP.Example.com/x",
        "http://app:8080/x",
        "http://[::1]:80/x",
        "http://203.0.113.9/x",
        "https://app/x",
        "http://app/{id}|a^b",
        "http://app/caf\u{e9}",
        "http://details.bookinfo.svc.clusterset.local:9080/x",
    ];
    targets
        .map(|target| Shape::http2(format!("target {target}"), Call { target: target.into(), ..call() }, answer(200)))
        .into()
}

fn streams() -> Vec<Shape> {
    let grpc = Call {
        method: "POST",
        headers: list(&[("content-type", "application/grpc"), ("te", "trailers"), ("grpc-timeout", "20S")]),
        body: vec![b"\0\0\0\0\x02hi".to_vec()],
        ..call()
    };
    let of_grpc = |trailers: &[(&'static str, &str)], body| {
        let headers = list(&[("date", "Thu, 01 Jan 2026 00:00:00 GMT"), ("content-type", "application/grpc")]);
        Answer { status: 200, headers, body, trailers: list(trailers), ..Answer::default() }
    };
    let details = "d".repeat(16 << 10);
    let failed = [("grpc-status", "9"), ("grpc-message", "caf%C3%A9"), ("grpc-status-details-bin", &details)];
    let in_head = Answer {
        headers: list(&[("content-type", "application/grpc"), ("grpc-status", "5"), ("grpc-message", "no")]),
        body: vec![],
        ..answer(200)
    };
    let (big, post) = (vec![bulk(2_000_000)], Call { method: "POST", ..call() });
    let with_trailers =
        Call { body: vec![b"hello".to_vec()], trailers: list(&[("x-sum", "1"), ("x-sum", "2")]), ..post.clone() };
    vec![
        Shape::http2("gRPC", grpc.clone(), of_grpc(&[("grpc-status", "0")], vec![b"\0\0\0\0\x02ok".to_vec()])),
        Shape::http2("gRPC that fails with 16 KiB of details", grpc.clone(), of_grpc(&failed, vec![])),
        Shape::http2("gRPC that fails in its head", grpc, in_head),
        Shape::http2("request with trailers", with_trailers, answer(200)),
        Shape::http2("response with trailers", call(), Answer { trailers: list(&[("x-sum", "1")]), ..answer(200) }),
        Shape::http2("upload of 2 MB", Call { body: big.clone(), ..post.clone() }, answer(200)),
        Shape::http2("response of 2 MB", call(), Answer { body: big.clone(), ..answer(200) }),
        Shape::http2(
            "upload refused by its head",
            Call { body: big, ..post.clone() },
            Answer { early: true, ..answer(413) },
        ),
        Shape::http2("103 before 200", call(), Answer { informational: vec![103], ..answer(200) }),
        Shape::http2("stream that is cancelled", post.clone(), Answer { reset: Some(8), ..answer(200) }),
        Shape::http2("stream that fails", post, Answer { reset: Some(2), ..answer(200) }),
    ]
}
