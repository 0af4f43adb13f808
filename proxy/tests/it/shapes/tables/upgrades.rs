//! Switched protocols: WebSocket, CONNECT, and offers that an application passes over.

use crate::shapes::{
    application::Act,
    client::Step,
    shape::{DATE, Shape, message, ok, respond},
};

const H2C: [&str; 4] =
    ["Host: app", "Connection: Upgrade, HTTP2-Settings", "Upgrade: h2c", "HTTP2-Settings: AAMAAABkAAQAoAAAAAIAAAAA"];

pub fn rows() -> Vec<Shape> {
    let lines = [
        "Host: app",
        "Origin: http://app",
        "Connection: keep-alive, Upgrade",
        "Upgrade: websocket",
        "Sec-WebSocket-Version: 13",
        "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==",
        "Sec-WebSocket-Protocol: chat, superchat",
    ];
    let request = message("GET /chat HTTP/1.1", &lines, "");
    let accepted = |first: &str| {
        let lines = [
            "Upgrade: websocket",
            "Connection: Upgrade",
            "Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=",
            "Sec-WebSocket-Protocol: chat",
        ];
        Act::Write(message("HTTP/1.1 101 Switching Protocols", &lines, first))
    };
    let switch = |acts: Vec<Act>, count| {
        let steps = vec![
            Step::Request(request.clone()),
            Step::Response,
            Step::Write(b"\x81\x05hello".to_vec()),
            Step::Bytes(count),
        ];
        (steps, vec![acts])
    };
    let (steps, script) = switch(vec![accepted(""), Act::Echo], 7);
    let (steps_first, script_first) = switch(vec![accepted("\x01\x02hi"), Act::Echo], 11);
    let at_once = [&request[..], b"\x81\x05hello"].concat();
    let h2c = |method: &str, body: &str| {
        let length = format!("Content-Length: {}", body.len());
        message(format!("{method} /x HTTP/1.1"), &[&H2C[..], &[&length]].concat(), body)
    };
    let tls = message("GET /x HTTP/1.1", &["Host: app", "Connection: Upgrade", "Upgrade: TLS/1.2"], "");
    let mut rows = vec![
        Shape::conversation("WebSocket", steps, script),
        Shape::conversation("WebSocket whose server speaks at once", steps_first, script_first),
        Shape::conversation(
            "WebSocket whose client speaks at once",
            vec![Step::Request(at_once), Step::Response, Step::Bytes(7)],
            vec![vec![accepted(""), Act::Echo]],
        ),
        Shape::new("WebSocket refused with 403", request.clone(), respond("403 Forbidden", &["X-Why: no"], "no")),
        Shape::new("WebSocket answered with 200", request, ok()),
        Shape::new("offer of h2c with GET", h2c("GET", ""), ok()),
        Shape::new("offer of h2c with POST", h2c("POST", "a=1"), ok()),
        Shape::new("offer of TLS", tls, ok()),
    ];
    rows.extend(tunnels());
    rows
}

/// The application is a forward proxy.
fn tunnels() -> Vec<Shape> {
    let request = message("CONNECT files.example:443 HTTP/1.1", &["Host: files.example:443"], "");
    let accepted = Act::Write(message("HTTP/1.1 200 Connection established", &[DATE], ""));
    let steps = vec![
        Step::Request(request.clone()),
        Step::Response,
        Step::Write(b"\x16\x03\x01hello".to_vec()),
        Step::Bytes(8),
    ];
    vec![
        Shape::conversation("CONNECT accepted", steps, vec![vec![accepted, Act::Echo]]),
        Shape::new("CONNECT refused with 403", request.clone(), respond("403 Forbidden", &[""; 0], "no")),
        Shape::new("CONNECT refused with 407", request, respond("407 Who", &["Proxy-Authenticate: Basic"], "no")),
    ]
}
