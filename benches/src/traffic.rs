//! The kinds of traffic that `protocols` sends: a protocol, a size, and how the client behaves.

/// The body of a small message, in bytes.
pub const SMALL: usize = 300;

/// The largest body, in bytes.
pub const LARGE: usize = 1_000_000;

/// The sizes of downloads and uploads, in bytes.
pub const TRANSFER_SIZES: [usize; 3] = [16_000, 100_000, LARGE];

/// The protocol that the port of the service declares.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// HTTP/1.1.
    Http1,
    /// HTTP/2 with prior knowledge.
    Http2,
    /// gRPC: a unary call if the body is small, and otherwise a stream of messages.
    Grpc,
    /// Opaque bytes. Client and backend speak HTTP/1.1, which the proxies do not parse.
    Tcp,
}

/// What the client does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pattern {
    /// It has 32 requests for small responses in flight.
    Concurrent,
    /// It sends one request after the other on one connection.
    OneConnection,
    /// It opens a connection for each request, eight at a time.
    NewConnections,
    /// It has eight downloads in flight.
    Download,
    /// It has eight uploads in flight, each of which gets a small response.
    Upload,
}

/// One kind of traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Traffic {
    /// The protocol.
    pub protocol: Protocol,
    /// The size of the request's body in an upload, and otherwise of the response's.
    pub bytes: usize,
    /// What the client does.
    pub pattern: Pattern,
}

impl Protocol {
    /// All protocols, in the order of a table.
    pub const ALL: [Self; 4] = [Self::Http1, Self::Http2, Self::Grpc, Self::Tcp];

    /// The word in the name of a row.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Http1 => "http1",
            Self::Http2 => "http2",
            Self::Grpc => "grpc",
            Self::Tcp => "tcp",
        }
    }

    /// The name in prose.
    #[must_use]
    pub const fn title(self) -> &'static str {
        match self {
            Self::Http1 => "HTTP/1.1",
            Self::Http2 => "HTTP/2",
            Self::Grpc => "gRPC",
            Self::Tcp => "TCP",
        }
    }

    /// The port of the backend, of the service and of each proxy.
    #[must_use]
    pub const fn port(self) -> u16 {
        match self {
            Self::Http1 => 9080,
            Self::Http2 => 9081,
            Self::Grpc => 9082,
            Self::Tcp => 9083,
        }
    }

    /// Returns true if requests are streams of HTTP/2.
    #[must_use]
    pub const fn is_http2(self) -> bool {
        matches!(self, Self::Http2 | Self::Grpc)
    }
}

impl Traffic {
    /// All kinds, in the order of a table.
    #[must_use]
    pub fn all() -> Vec<Self> {
        let mut all = vec![
            Self::small(Protocol::Http1, Pattern::Concurrent),
            Self::small(Protocol::Http1, Pattern::OneConnection),
            Self::small(Protocol::Http2, Pattern::Concurrent),
            Self::small(Protocol::Grpc, Pattern::Concurrent),
            Self::small(Protocol::Tcp, Pattern::Concurrent),
            Self::small(Protocol::Tcp, Pattern::NewConnections),
        ];
        for bytes in TRANSFER_SIZES {
            for protocol in Protocol::ALL {
                all.extend([Pattern::Download, Pattern::Upload].map(|pattern| Self { protocol, bytes, pattern }));
            }
        }
        all
    }

    /// Traffic with small responses.
    #[must_use]
    pub const fn small(protocol: Protocol, pattern: Pattern) -> Self {
        Self { protocol, bytes: SMALL, pattern }
    }

    /// A name such as `http2/1MB/upload`.
    #[must_use]
    pub fn name(self) -> String {
        let pattern = match self.pattern {
            Pattern::Concurrent => "concurrent",
            Pattern::OneConnection => "one-connection",
            Pattern::NewConnections => "new-connections",
            Pattern::Download => "download",
            Pattern::Upload => "upload",
        };
        format!("{}/{}/{pattern}", self.protocol.name(), size_text(self.bytes).replace(' ', ""))
    }

    /// The connections that the client has open at a time.
    #[must_use]
    pub const fn connections(self) -> u64 {
        let in_flight = match self.pattern {
            Pattern::Concurrent => 32,
            Pattern::OneConnection => 1,
            Pattern::NewConnections | Pattern::Download | Pattern::Upload => 8,
        };
        in_flight / self.streams()
    }

    /// The requests that are in flight on each connection.
    #[must_use]
    pub const fn streams(self) -> u64 {
        match self.pattern {
            Pattern::Concurrent if self.protocol.is_http2() => 8,
            Pattern::Download | Pattern::Upload if self.protocol.is_http2() => 4,
            _ => 1,
        }
    }

    /// The size of the request's body; `None` for a GET request.
    #[must_use]
    pub fn request_bytes(self) -> Option<usize> {
        match self.pattern {
            Pattern::Upload => Some(self.bytes),
            // Every gRPC call has a request message.
            _ => (self.protocol == Protocol::Grpc).then_some(SMALL),
        }
    }

    /// The size of the response's body.
    #[must_use]
    pub fn response_bytes(self) -> usize {
        if self.pattern == Pattern::Upload { SMALL } else { self.bytes }
    }

    /// The lines that a sidecar logs for `requests`: TCP has one for each connection.
    #[must_use]
    pub fn log_lines(self, requests: u64) -> u64 {
        let keeps_connections = self.protocol == Protocol::Tcp && self.pattern != Pattern::NewConnections;
        if keeps_connections { self.connections() } else { requests }
    }
}

/// A size in decimal units, such as `16 kB`.
#[must_use]
pub fn size_text(bytes: usize) -> String {
    match bytes {
        1_000_000.. => format!("{} MB", bytes / 1_000_000),
        1_000.. => format!("{} kB", bytes / 1_000),
        _ => format!("{bytes} B"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_protocol_has_as_many_requests_in_flight() {
        for traffic in Traffic::all() {
            let in_flight = traffic.connections() * traffic.streams();
            let over_tcp = Traffic { protocol: Protocol::Tcp, ..traffic };
            assert_eq!(in_flight, over_tcp.connections(), "{}", traffic.name());
        }
    }

    #[test]
    fn an_upload_has_a_large_request_and_a_small_response() {
        let upload = Traffic { protocol: Protocol::Http2, bytes: LARGE, pattern: Pattern::Upload };
        assert_eq!(upload.name(), "http2/1MB/upload");
        assert_eq!(upload.request_bytes(), Some(LARGE));
        assert_eq!(upload.response_bytes(), SMALL);
        let download = Traffic { pattern: Pattern::Download, ..upload };
        assert_eq!(download.request_bytes(), None);
        assert_eq!(download.response_bytes(), LARGE);
    }
}
