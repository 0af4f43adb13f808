//! What a server needs of the program: who answers requests, and with which limits.

use std::time::Duration;

use http::StatusCode;

use crate::{Request, Response, limits::HeadLimits};

/// Answers requests.
pub trait Service {
    /// Answers a request. The future is dropped if the client gives up.
    fn call(&self, request: Request) -> impl Future<Output = Response> + 'static;

    /// Answers a request that cannot be read. An HTTP/1 connection is closed after it.
    fn refuse(&self, refusal: Refusal) -> Response;

    /// Returns for how long an idle HTTP/1.1 connection stays open after its shutdown has begun. A response in that time ends it
    /// with `Connection: close`, so the close cannot meet a request that is on its way.
    fn idle_grace(&self) -> Duration {
        Duration::ZERO
    }

    /// Returns true if the client speaks HTTP/1.1 over TLS, and takes an orderly close as the promise that no further request
    /// has been read. The server then ends an idle connection in that way, so a request that crosses the close can be sent
    /// again.
    fn closes_idle_in_order(&self) -> bool {
        false
    }

    /// Returns the limits for the heads of its requests.
    fn head_limits(&self) -> HeadLimits {
        HeadLimits::DEFAULT
    }

    /// Returns what replaces the defaults if the client speaks HTTP/2.
    fn http2_options(&self) -> Http2Options {
        Http2Options::default()
    }
}

/// Why a request cannot be read.
#[derive(Debug)]
pub struct Refusal {
    /// The status that the response should have.
    pub status: StatusCode,
    /// The reason, such as "its Content-Length is not a number".
    pub detail: String,
}

/// Limits of a client's connection.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// Time without a request after which an HTTP/1.1 connection is closed.
    pub idle_timeout: Duration,
    /// Time in which the head of a request must arrive once it has begun.
    pub head_timeout: Duration,
    /// Open requests of an HTTP/2 connection.
    pub max_streams: u32,
}

/// What a server tells a client of HTTP/2, and how it watches the client. `None` stands for the default.
#[derive(Clone, Copy, Debug, Default)]
pub struct Http2Options {
    /// Bytes that the client may send of one body before the next hop takes them.
    pub stream_window: Option<u32>,
    /// The same for all bodies together. With a small window, streams that are not read can stop the others.
    pub connection_window: Option<u32>,
    /// Bytes of the table with which the client compresses headers.
    pub header_table_size: Option<u32>,
    /// The time between pings, and the time without an answer after which the connection is closed.
    pub pings: Option<(Duration, Duration)>,
}
