//! Our HTTP/1.1 parser and hyper's agree on where each message ends. A disagreement between two parsers on one way is what
//! request smuggling uses.
//!
//! Either parser may refuse what the other accepts, because a refusal ends the connection. An input that begins with `HTTP/`
//! is a response to a GET, and any other input is a sequence of requests.

mod hyper_parser;
mod our_parser;
mod peer;

use bytes::Bytes;

use self::peer::Message;
use crate::target::Target;

const SEEDS: [&str; 8] = [
    "GET /a?b HTTP/1.1\r\nHost: c\r\n\r\nHEAD http://d/e HTTP/1.0\r\nConnection: keep-alive\r\n\r\nOPTIONS * HTTP/1.1\n\n",
    "POST / HTTP/1.1\r\nContent-Length: 3\r\nExpect: 100-continue\r\n\r\nabc\r\nPUT / HTTP/1.1\r\nContent-Length: 1\r\n\r\nd",
    "POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n2;a=\"b\"\r\ncd\r\nA \r\n0123456789\r\n0\r\nE: f\r\n\r\nGET / HTTP/1.1\r\n\r\n",
    "POST / HTTP/1.1\r\nTransfer-Encoding: identity, chunked\r\nConnection: close, te\r\nTE: trailers\r\n\r\n0\r\n\r\n",
    "GET / HTTP/1.1\r\n\r\nGET / HTTP/1.1\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\nCONNECT a:1 HTTP/1.1\r\n\r\n",
    "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 2\r\nContent-Length: 2\r\n\r\nabc",
    "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nContent-Length: 1\r\n\r\n2\r\nab\r\n0\r\nC: d\r\n\r\n",
    "HTTP/1.0 404 Not Found\r\nA: b\r\n\r\nuntil the end",
];

pub(crate) fn target() -> Target {
    // The parsers set timers, which need a runtime. It never runs, so they never expire.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    Target::new(SEEDS.map(Vec::from).into(), move |input| {
        let _entered = runtime.enter();
        // After a switch of protocols our client starts a task for its upload, which need not run either.
        let tasks = tokio::task::LocalSet::new();
        let _in_tasks = tasks.enter();
        let input = Bytes::copy_from_slice(input);
        let small_piece = 1 + input.len() % 7;
        let ours = our_parser::parse(&input, usize::MAX);
        assert_eq!(ours, our_parser::parse(&input, small_piece), "in pieces of {small_piece} bytes");
        let theirs: Vec<Message> = hyper_parser::parse(&input);
        for (our_message, their_message) in ours.iter().zip(&theirs) {
            assert_eq!(our_message, their_message, "ours, and hyper's");
        }
        !ours.is_empty() && !theirs.is_empty()
    })
}
